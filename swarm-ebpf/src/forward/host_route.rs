//! Packets between the host and the standalone containers of its local networks. The host has each
//! network's gateway address on `swlocal0`, as it has on a bridge with Docker. So these packets are
//! not translated and have no conntrack entry.
//!
//! The host may have a route through a container that is a router. It then also takes packets from
//! behind that container, from the addresses that the route covers.

use swarm_abi::maps::{GATEWAY_VNI, HOST_ROUTED, InterfaceValue, ROUTER};
use swarm_abi::verdict::Verdict;

use super::deliver;
use crate::global::global;
use crate::maps::Endpoint;
use crate::packet::{Bytes, Packet};
use crate::scratch::Context;
use crate::{conntrack, maps, policy, route};

/// Whether the host itself has sent a packet to its local networks. It may be a router, but not
/// for the networks of containers.
#[inline(always)]
pub fn is_from_host(cx: &Context, interface: &InterfaceValue) -> bool {
    interface.vni == GATEWAY_VNI && maps::is_local_address(cx, &cx.tuple.src)
}

/// Delivers such a packet to a container: its destination, or else the router that the frame names.
/// Returns `false` if there is neither.
#[inline(always)]
pub fn to_container(cx: &mut Context, packet: Packet) -> bool {
    let container = maps::endpoint(cx, GATEWAY_VNI, &cx.tuple.dst).or_else(|| {
        let router = maps::endpoint_named(cx, GATEWAY_VNI, packet.load(0).ok()?);
        router.filter(|it| it.flags & ROUTER != 0)
    });
    container.is_some_and(|it| deliver::local(cx, packet, it, Verdict::DeliverLocal).is_ok())
}

/// Delivers a container's packet to the host. Returns `false` if it is for another address or for a
/// published port, or if the host has no route back.
#[global(route_to_host)]
pub fn to_host(cx: &mut Context, packet: Packet, interface: &InterfaceValue) -> bool {
    let src = &cx.tuple.src;
    let is_floating = || {
        !src.is_link_local()
            && maps::endpoint(cx, GATEWAY_VNI, src).is_some_and(|it| it.ifindex == packet.ifindex())
    };
    interface.flags & HOST_ROUTED != 0
        && maps::is_local_address(cx, &cx.tuple.dst)
        && (*src == interface.addr || is_floating())
        && deliver_to_host(cx, packet)
}

/// Delivers a packet whose source was checked. Returns `false` if it is for a published port.
#[inline(always)]
pub fn deliver_to_host(cx: &mut Context, packet: Packet) -> bool {
    !is_taken(cx, packet)
        && maps::gateway_endpoint(cx)
            .is_some_and(|host| deliver::local(cx, packet, host, Verdict::DeliverLocal).is_ok())
}

/// Whether a router forwards a packet to the host, and the host's route back leads through it.
#[global]
pub fn is_from_behind(cx: &mut Context, packet: Packet, interface: &InterfaceValue) -> bool {
    interface.flags & HOST_ROUTED != 0
        && maps::is_local_address(cx, &cx.tuple.dst)
        && route::back(cx, packet).is_ok()
        && router(cx, GATEWAY_VNI).is_some_and(|it| it.ifindex == packet.ifindex())
}

/// The container of a network that is the next hop of the route that was found last.
#[inline(always)]
pub fn router(cx: &mut Context, vni: u32) -> Option<&'static Endpoint> {
    cx.egress.read_next_hop(&mut cx.other.tuple.dst)?;
    maps::endpoint(cx, vni, &cx.other.tuple.dst).filter(|it| it.flags & ROUTER != 0)
}

/// Whether the destination port is not for the host's processes: it is the data path's, or it is
/// published and none of them has it.
#[global(is_taken_from_host)]
fn is_taken(cx: &mut Context, packet: Packet) -> bool {
    let tuple = &cx.tuple;
    if cx.is_related() {
        return false;
    }
    policy::is_data_path_port(tuple.proto, tuple.dport_be)
        || (maps::published_at(cx, &tuple.dst, tuple.proto, tuple.dport_be).is_some()
            && !conntrack::has_host_socket(cx, packet))
}
