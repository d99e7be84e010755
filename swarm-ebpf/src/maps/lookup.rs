//! Lookups in the agent's tables that return a number or a copy, for the packet programs.

use aya_ebpf::btf_maps::lpm_trie::Key;
use swarm_abi::Addr;
use swarm_abi::allow_list::{AllowedClient, CLIENT_BITS};
use swarm_abi::maps::{
    MemberKey, NIC_WIREGUARD, NicKey, NicValue, PeerKey, PeerValue, ServiceKey, ServiceValue,
    SourceKey,
};

use super::Side;
use crate::global::global;

/// The network on which the task behind an interface has this further address.
#[global(find_source)]
pub fn source(ifindex: u32, addr: &Addr) -> Option<u32> {
    let key = SourceKey {
        ifindex,
        addr: *addr,
    };
    Some(Side::PACKET.source(&key)?.vni)
}

/// Copies the service with this VIP. Returns whether there is one.
#[global]
pub fn service_at(vni: u32, addr: &Addr, place: &mut ServiceValue) -> bool {
    let key = ServiceKey {
        vni,
        addr: *addr,
        port_be: 0,
        proto: 0,
        pad: 0,
    };
    let found = Side::PACKET.service(&key);
    found.map(|found| *place = *found).is_some()
}

/// Copies an entry of a group's list. Returns whether there is one.
#[global(find_member)]
pub fn member(vni: u32, group: &Addr, position: u32, place: &mut Addr) -> bool {
    let key = MemberKey {
        vni,
        group: *group,
        position,
    };
    let found = Side::PACKET.member(&key);
    found.map(|found| *place = found.addr).is_some()
}

/// Whether a client is on a list of `allowed`.
#[global]
pub fn is_on_list(list: u32, client: &Addr) -> bool {
    let client = AllowedClient {
        list: AllowedClient::list_of(list, *client),
        addr: *client,
    };
    (Side::PACKET.allowed(&Key::new(CLIENT_BITS, client))).is_some()
}

/// An interface outside the overlay.
#[inline(always)]
pub fn nic(ifindex: u32) -> Option<&'static NicValue> {
    Side::PACKET.nic(&NicKey { ifindex })
}

/// Whether an interface belongs to an encrypted tunnel.
#[global]
pub fn is_wireguard(ifindex: u32) -> bool {
    nic(ifindex).is_some_and(|nic| nic.flags & NIC_WIREGUARD != 0)
}

/// How packets are sent to another node.
#[inline(always)]
pub fn peer(node: &Addr) -> Option<&'static PeerValue> {
    Side::PACKET.peer(&PeerKey { node: *node })
}

/// Whether another node has one of these [flags](PeerValue::flags).
#[global]
pub fn peer_has(node: &Addr, flags: u32) -> bool {
    peer(node).is_some_and(|peer| peer.flags & flags != 0)
}

/// Whether VXLAN packets from this address are accepted.
#[global]
pub fn is_peer(node: &Addr) -> bool {
    peer(node).is_some()
}
