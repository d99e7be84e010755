//! The size of the kernel's neighbour table, which all network namespaces share. A task has an
//! entry for each backend that it talks to, and by default Linux drops packets beyond 1,024.

use std::fs;

/// The values that Docker's overlay driver sets, the hard limit first.
const LIMITS: [(&str, u32); 3] = [
    ("gc_thresh3", 65_536),
    ("gc_thresh2", 49_152),
    ("gc_thresh1", 8_192),
];

/// Raises the limits that are lower. Only the machine's first network namespace has them.
pub(crate) fn raise_limits() {
    let all = ["ipv4", "ipv6"]
        .into_iter()
        .flat_map(|family| LIMITS.map(|it| (family, it)));
    for (family, (name, wanted)) in all {
        let file = format!("/proc/sys/net/{family}/neigh/default/{name}");
        let now = fs::read_to_string(&file).map(|text| text.trim().parse::<u32>());
        if matches!(now, Ok(Ok(now)) if now < wanted)
            && let Err(error) = fs::write(&file, wanted.to_string())
        {
            tracing::warn!(%error, file, "cannot enlarge the neighbour table; tasks with many peers may lose packets");
        }
    }
}
