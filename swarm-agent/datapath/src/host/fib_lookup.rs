//! Lets the programs look up the host's routes (`bpf_fib_lookup`).
//!
//! The lookup works only for an interface with forwarding on. The programs name the loopback
//! interface, on which forwarding changes nothing: whatever arrives there is for this host. The
//! host itself need not forward packets.

use std::fs;
use std::io;
use std::path::Path;

const IPV4: &str = "/proc/sys/net/ipv4/conf";
const IPV6: &str = "/proc/sys/net/ipv6/conf";

/// Turns forwarding on for the loopback interface of this network namespace. Turning it off for all
/// interfaces includes this one, so this must be called again when the kernel reports a change.
pub fn enable_fib_lookup() {
    for family in [IPV4, IPV6] {
        let file = Path::new(family).join("lo/forwarding");
        let enable = || fs::write(&file, "1");
        let enabled = match family {
            _ if !has_value(&file, "0") => continue, // on, or the kernel lacks the family
            IPV6 => keeping_advertised_routes(enable),
            _ => enable(),
        };
        if let Err(error) = enabled {
            let file = file.display();
            tracing::warn!(finding = "retry", %error, %file, "cannot enable forwarding on lo; outbound traffic of tasks uses one interface only");
        }
    }
}

/// Whether the kernel has IPsec.
pub(crate) fn has_xfrm() -> bool {
    Path::new("/proc/sys/net/core/xfrm_acq_expires").exists()
}

/// Lets the kernel forward the packets that the programs hand it for IPsec. They arrive through the
/// loopback interface, with an address of the host as source. Before Linux 6.17, IPv6 cannot be
/// forwarded from one interface alone.
pub(crate) fn forward_from_loopback() {
    for (family, name) in [(IPV4, "lo/accept_local"), (IPV6, "lo/force_forwarding")] {
        let file = Path::new(family).join(name);
        if has_value(&file, "0")
            && let Err(error) = fs::write(&file, "1")
        {
            tracing::warn!(%error, "cannot set {}; containers do not reach the peers of IPsec policies", file.display());
        }
    }
}

fn has_value(file: &Path, value: &str) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text.trim() == value)
}

/// When IPv6 forwarding is turned on for any interface, the kernel removes the routes that router
/// advertisements have brought, except on interfaces with `accept_ra=2` (`rt6_purge_dflt_routers`).
fn keeping_advertised_routes(enable: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let files = fs::read_dir(IPV6)?
        .flatten()
        .map(|it| it.path().join("accept_ra"));
    let files: Vec<_> = files.filter(|file| has_value(file, "1")).collect();
    let set_all = |value| {
        for file in &files {
            let _interface_is_gone = fs::write(file, value);
        }
    };
    set_all("2");
    let enabled = enable();
    set_all("1");
    enabled
}
