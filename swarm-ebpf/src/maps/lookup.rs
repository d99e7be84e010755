//! Further lookups in the agent's tables, for the packet programs.

use aya_ebpf::btf_maps::lpm_trie::Key;
use swarm_abi::Addr;
use swarm_abi::allow_list::{AllowedClient, CLIENT_BITS};
use swarm_abi::maps::{
    MemberKey, NIC_WIREGUARD, NicKey, NicValue, PEER_ENCRYPTED, PeerKey, PeerValue, ServiceKey,
    ServiceValue, SourceKey,
};

use crate::global::global;
use crate::scratch::Context;

/// The network on which the task behind an interface has this further address.
#[global(find_source)]
pub fn source(cx: &Context, ifindex: u32, addr: &Addr) -> Option<u32> {
    let key = SourceKey {
        ifindex,
        addr: *addr,
    };
    Some(cx.side().source(&key)?.vni)
}

/// Copies the service with this VIP. Returns whether there is one.
#[global]
pub fn service_at(cx: &Context, vni: u32, addr: &Addr, place: &mut ServiceValue) -> bool {
    let key = ServiceKey {
        vni,
        addr: *addr,
        port_be: 0,
        proto: 0,
        pad: 0,
    };
    let found = cx.side().service(&key);
    found.map(|found| *place = *found).is_some()
}

/// An entry of a group's list.
#[inline(never)]
pub fn member(cx: &Context, vni: u32, group: &Addr, position: u32) -> Option<&'static Addr> {
    let key = MemberKey {
        vni,
        group: *group,
        position,
    };
    Some(&cx.side().member(&key)?.addr)
}

/// Whether a client is on a list of `allowed`.
#[global]
pub fn is_on_list(cx: &Context, list: u32, client: &Addr) -> bool {
    let client = AllowedClient {
        list: AllowedClient::list_of(list, *client),
        addr: *client,
    };
    (cx.side().allowed(&Key::new(CLIENT_BITS, client))).is_some()
}

/// An interface outside the overlay.
#[inline(always)]
pub fn nic(cx: &Context, ifindex: u32) -> Option<&'static NicValue> {
    cx.side().nic(&NicKey { ifindex })
}

/// Whether an interface belongs to an encrypted tunnel.
#[global]
pub fn is_wireguard(cx: &Context, ifindex: u32) -> bool {
    nic(cx, ifindex).is_some_and(|nic| nic.flags & NIC_WIREGUARD != 0)
}

/// How packets are sent to another node.
#[inline(always)]
fn peer(cx: &Context, node: &Addr) -> Option<&'static PeerValue> {
    cx.side().peer(&PeerKey { node: *node })
}

/// [`PeerValue::secure_ifindex`] of another node.
#[global]
pub fn secure_interface(cx: &Context, node: &Addr) -> u32 {
    peer(cx, node).map_or(0, |peer| peer.secure_ifindex)
}

/// [`PeerValue::flags`] of another node. Nothing goes in clear text to one that has left the table.
#[global]
pub fn peer_flags(cx: &Context, node: &Addr) -> u32 {
    peer(cx, node).map_or(PEER_ENCRYPTED, |peer| peer.flags)
}

/// Whether VXLAN packets from this address are accepted.
#[global]
pub fn is_peer(cx: &Context, node: &Addr) -> bool {
    peer(cx, node).is_some()
}
