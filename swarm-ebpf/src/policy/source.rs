//! Anti-spoofing: whether the sender of a packet may use its source address.

use swarm_abi::hdr::{icmp, ipproto};
use swarm_abi::maps::{ENDPOINT_HOST, HOST_MODE, InterfaceValue, ROUTER};
use swarm_abi::verdict::DropReason;
use swarm_abi::{Addr, mac};

use crate::conntrack::snat_ports;
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::{ip, maps, route};

/// Drops a packet to the network `vni` whose source is the task's address on another network: on
/// this one, that address is unused or belongs to another task. `is_on_link`: the destination is in
/// the subnet of `vni`.
#[inline(always)]
pub fn check_source_network(is_on_link: bool, source_vni: u32, vni: u32) -> Result<(), DropReason> {
    if is_on_link && source_vni != vni {
        return Err(DropReason::SourceSpoofed);
    }
    Ok(())
}

/// Drops a task's ICMP error about a packet that was not addressed to that task: it would end
/// connections of others. Errors are too short to come in fragments.
#[inline(always)]
pub fn check_icmp_error(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    if icmp::is_error(cx.icmp_kind) && !is_own_error(cx, packet) {
        return Err(DropReason::NoFlow);
    }
    Ok(())
}

/// The node may be a router for others and report errors about their packets. So may a task, about
/// those that leave its network.
#[global]
fn is_own_error(cx: &mut Context, packet: Packet) -> bool {
    let Some(sender) = maps::interface(cx, packet.ifindex(), cx.is_v6) else {
        return false;
    };
    sender.flags & ENDPOINT_HOST != 0
        || ip::parse_quoted(cx, packet)
            && (cx.other.tuple.dst == cx.tuple.src
                || (sender.flags & ROUTER != 0 && !maps::is_on_link(&cx.other.tuple.dst, sender)))
}

/// A reply that a backend node has returned without a conntrack entry here must at least come from
/// a published port of this node.
#[inline(always)]
pub fn check_untracked_reply(cx: &Context, packet: Packet) -> Result<(), DropReason> {
    if !route::is_own(cx, packet, &cx.tuple.src) {
        return Err(DropReason::NoFlow);
    }
    if cx.is_related() || !maps::is_published(cx, cx.tuple.proto, cx.tuple.sport_be) {
        return Err(DropReason::NotPublished);
    }
    Ok(())
}

/// The result of a mesh probe must be about an address of this node. With the conntrack entry that
/// it creates, the other node could send anything from the packet's destination.
#[inline(always)]
pub fn check_probe_result(cx: &Context, packet: Packet) -> Result<(), DropReason> {
    if !route::is_own(cx, packet, &cx.tuple.dst) {
        return Err(DropReason::NoFlow);
    }
    Ok(())
}

/// Checks that the sender owns the source address, and returns that address's network. The node may
/// send to the gateway of the ingress network from any of its addresses: it replies to a task
/// there, and connects to published ports (`host_access`). It may not forward what its neighbours
/// send there.
#[global]
pub fn check_task_source(
    cx: &Context,
    ifindex: u32,
    interface: &InterfaceValue,
) -> Result<u32, DropReason> {
    let addr = &cx.tuple.src;
    let to_gateway = interface.flags & ENDPOINT_HOST != 0 && cx.tuple.dst == interface.gateway;
    if *addr == interface.addr
        || mac::link_local_owner(addr) == Some(interface.name_be.to_ne_bytes())
        || (to_gateway && maps::is_host_address(cx, addr))
    {
        return Ok(interface.vni);
    }
    maps::source(cx, ifindex, addr).ok_or(DropReason::SourceSpoofed)
}

/// Whether a packet with a foreign source is one that a router forwards into its network. No
/// member of that network can be impersonated in this way.
#[inline(always)]
pub fn is_forwarded_by_task(cx: &Context, interface: &InterfaceValue) -> bool {
    interface.flags & ROUTER != 0 && !maps::is_on_link(&cx.tuple.src, interface)
}

/// A client is outside. One with a source address of the ingress network would impersonate an
/// endpoint, or make a service reply to itself.
#[global]
pub fn check_client_source(cx: &Context) -> Result<(), DropReason> {
    let src = &cx.tuple.src;
    if maps::is_on_ingress_network(cx, src)
        || is_no_unicast(cx)
        || (cx.tuple.proto == ipproto::UDP
            && is_service(cx, cx.tuple.sport_be)
            && maps::is_peer(cx, src))
    {
        return Err(DropReason::SourceSpoofed);
    }
    Ok(())
}

/// The part of [`check_client_source`] that TCP needs, with the address and the mask of the ingress
/// network.
#[inline(always)]
pub fn is_outside(cx: &Context, [addr, netmask]: &[Addr; 2]) -> bool {
    !cx.tuple.src.shares_prefix(addr, netmask) && !is_no_unicast(cx)
}

#[inline(always)]
fn is_no_unicast(cx: &Context) -> bool {
    let src = &cx.tuple.src;
    cx.is_v6 && (src.is_none() || src.is_link_local() || src.is_multicast())
}

/// Whether another node would send from this UDP port for a service. Two services that reply to
/// every datagram would loop for ever.
#[inline(always)]
fn is_service(cx: &Context, port_be: u16) -> bool {
    let port = maps::port_on(cx.side(), ipproto::UDP, port_be);
    // Another node may have given a port of this node alone to a masqueraded flow.
    port.is_some_and(|port| port.flags & HOST_MODE == 0 || !snat_ports::is_in_range(port_be))
}
