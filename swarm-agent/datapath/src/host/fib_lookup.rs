//! Lets the programs ask the routing table of the host (`bpf_fib_lookup`).
//!
//! The kernel answers only for an interface with forwarding on. The programs ask for the loopback interface, on which forwarding changes nothing:
//! whatever arrives there is for this host. The host itself need not forward packets.

use std::fs;

const FORWARDING: &str = "/proc/sys/net/ipv4/conf/lo/forwarding";

/// Turns forwarding on for the loopback interface of this network namespace. Somebody who turns it off for all interfaces turns it off for this one
/// too, so this is to be done again when the kernel reports a change.
pub fn allow_questions() {
    let is_on = fs::read_to_string(FORWARDING).is_ok_and(|text| text.trim() == "1");
    if is_on {
        return;
    }
    if let Err(error) = fs::write(FORWARDING, "1") {
        tracing::warn!(%error, file = FORWARDING, "tasks reach the outside through one interface only");
    }
}
