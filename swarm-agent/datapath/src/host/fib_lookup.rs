//! Lets the programs look up the host's routes (`bpf_fib_lookup`).
//!
//! The lookup works only for an interface with forwarding on. The programs name the loopback
//! interface, on which forwarding changes nothing: whatever arrives there is for this host. The
//! host itself need not forward packets.

use std::fs;

const FORWARDING: &str = "/proc/sys/net/ipv4/conf/lo/forwarding";

/// Turns forwarding on for the loopback interface of this network namespace. Turning it off for all
/// interfaces includes this one, so this must be called again when the kernel reports a change.
pub fn enable_fib_lookup() {
    let is_on = fs::read_to_string(FORWARDING).is_ok_and(|text| text.trim() == "1");
    if is_on {
        return;
    }
    if let Err(error) = fs::write(FORWARDING, "1") {
        tracing::warn!(%error, file = FORWARDING, "cannot enable forwarding on lo; outbound traffic of tasks uses one interface only");
    }
}
