//! Which tasks have flows in the conntrack maps of VIPs. Packets of all others need no lookup there.

use crate::shared::{SharedMap, load, store};
use swarm_abi::maps::{VipClient, vip_client};

use super::VIP_CLIENTS;

/// [`VipClient::used`] of the task behind an interface.
#[inline(always)]
pub fn vip_use(ifindex: u32) -> u32 {
    let client = VIP_CLIENTS.shared(vip_client(ifindex));
    client.map_or(0, |client| load!(client.used))
}

/// Whether a connection of one of its sockets was ever moved to another backend.
#[inline(always)]
pub fn has_moved_sockets(ifindex: u32) -> bool {
    vip_use(ifindex) >= VipClient::MOVE
}

/// Records that it has sent to a VIP.
#[inline(always)]
pub fn note_vip_client(ifindex: u32) {
    change(ifindex, |used| used | VipClient::TRANSLATES);
}

/// Records that a connection of one of its sockets was moved.
#[inline(always)]
pub fn note_moved_socket(ifindex: u32) {
    change(ifindex, |used| {
        used.wrapping_add(VipClient::MOVE).max(VipClient::MOVE)
    });
}

/// Two CPUs may lose one of their changes. The word then still says that a lookup is needed. The
/// store precedes the packet, which reaches another CPU only through a lock or a NIC's doorbell.
#[inline(always)]
fn change(ifindex: u32, new: impl FnOnce(u32) -> u32) {
    if let Some(client) = VIP_CLIENTS.shared(vip_client(ifindex)) {
        let before = load!(client.used);
        let after = new(before);
        // All CPUs read this cache line.
        if after != before {
            store!(client.used, after);
        }
    }
}
