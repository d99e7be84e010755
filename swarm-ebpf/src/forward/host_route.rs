//! Packets between the host and the standalone containers of its local networks. The host has each
//! network's gateway address on `swlocal0`, as it has on a bridge with Docker. So these packets are
//! not translated and have no conntrack entry.
//!
//! The functions are global BPF functions, so that they have stack frames of their own.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::maps::{EndpointKey, GATEWAY_VNI, HOST_ROUTED, InterfaceValue};

use super::deliver;
use crate::ip::{Family, Ip};
use crate::packet::{Packet, Parsed};
use crate::socket::sk_lookup;
use crate::{conntrack, maps, policy};

/// Delivers a packet of the host to a container. Returns `false` if it is another packet.
#[inline(always)]
pub fn to_container(packet: Packet, interface: &InterfaceValue) -> bool {
    interface.vni == GATEWAY_VNI && route_to_container(packet.skb()) != 0
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn route_to_container(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Ok(parsed) = Ip::parse(packet) else {
        return 0;
    };
    // The host may be a router, but not for the networks of containers.
    if !maps::is_local_address(parsed.tuple.src) {
        return 0;
    }
    let (vni, addr) = (GATEWAY_VNI, parsed.tuple.dst);
    let container = maps::endpoint(&EndpointKey { vni, addr });
    container
        .is_some_and(|container| deliver::local(packet, &parsed, &container).is_ok())
        .into()
}

/// Delivers a container's packet to the host. Returns `false` if it is for another address or for a
/// published port, or if the host has no route back.
#[inline(always)]
pub fn to_host(packet: Packet, parsed: &Parsed, interface: &InterfaceValue) -> bool {
    interface.flags & HOST_ROUTED != 0
        && parsed.tuple.src == interface.addr
        && maps::is_own_node(parsed.tuple.dst)
        && route_to_host(packet.skb()) != 0
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn route_to_host(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Ok(parsed) = Ip::parse(packet) else {
        return 0;
    };
    if !maps::is_local_address(parsed.tuple.dst) || is_taken(packet, &parsed) {
        return 0;
    }
    maps::gateway_endpoint()
        .is_some_and(|host| deliver::local(packet, &parsed, &host).is_ok())
        .into()
}

/// Whether the destination port is not for the host's processes: it is the data path's, or it is
/// published and none of them has it.
#[inline(always)]
fn is_taken(packet: Packet, parsed: &Parsed) -> bool {
    let tuple = &parsed.tuple;
    if parsed.is_related() {
        return false;
    }
    if policy::is_data_path_port(tuple.proto, tuple.dport_be) {
        return true;
    }
    maps::published_at(tuple.dst, tuple.proto, tuple.dport_be).is_some()
        && conntrack::scratch().is_ok_and(|scratch| {
            scratch.sock_tuple =
                Ip::sock_tuple(tuple.src, tuple.dst, tuple.sport_be, tuple.dport_be);
            !sk_lookup::receives(packet.context(), tuple.proto, &mut scratch.sock_tuple)
        })
}
