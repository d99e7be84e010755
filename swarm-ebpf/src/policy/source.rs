//! Anti-spoofing: whether the sender of a packet may use its source address.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::hdr::{icmp, ipproto};
use swarm_common::maps::{ENDPOINT_HOST, HOST_MODE, InterfaceKey, InterfaceValue, SourceKey};
use swarm_common::verdict::DropReason;

use crate::conntrack::snat_ports;
use crate::ip::{Family, Ip, RawAddr};
use crate::packet::{Packet, Parsed};
use crate::{maps, route};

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

/// Drops a task's ICMP error about a packet that was not addressed to that task.
#[inline(always)]
pub fn check_icmp_error(packet: Packet, parsed: &Parsed, ifindex: u32) -> Result<(), DropReason> {
    if !is_own_error(packet, parsed) && !is_host_interface(ifindex) {
        return Err(DropReason::NoFlow);
    }
    Ok(())
}

/// A reply that a backend node has returned without a conntrack entry here must at least come from
/// a published port of this node.
#[inline(always)]
pub fn check_untracked_reply(packet: Packet, parsed: &Parsed) -> Result<(), DropReason> {
    if !route::is_own(packet, parsed.tuple.src) {
        return Err(DropReason::NoFlow);
    }
    if parsed.is_related()
        || maps::published_port(parsed.tuple.proto, parsed.tuple.sport_be).is_none()
    {
        return Err(DropReason::NotPublished);
    }
    Ok(())
}

/// The result of a mesh probe must be about an address of this node. With the conntrack entry that
/// it creates, the other node could send anything from the packet's destination.
#[inline(always)]
pub fn check_probe_result(packet: Packet, parsed: &Parsed) -> Result<(), DropReason> {
    if !route::is_own(packet, parsed.tuple.dst) {
        return Err(DropReason::NoFlow);
    }
    Ok(())
}

/// Checks that the sender owns the source address, and returns that address's network. The node may
/// send to the gateway of the ingress network from any of its addresses: it replies to a task
/// there, and connects to published ports (`host_access`). It may not forward what its neighbours
/// send there.
#[inline(always)]
pub fn check_task_source(
    parsed: &Parsed,
    ifindex: u32,
    interface: &InterfaceValue,
) -> Result<u32, DropReason> {
    let addr = parsed.tuple.src;
    let to_gateway = interface.flags & ENDPOINT_HOST != 0 && parsed.tuple.dst == interface.gateway;
    if addr == interface.addr || (to_gateway && maps::is_host_address(addr)) {
        return Ok(interface.vni);
    }
    maps::source(&SourceKey { ifindex, addr })
        .map(|source| source.vni)
        .ok_or(DropReason::SourceSpoofed)
}

/// Whether the node itself sends through this interface. It may be a router for others, and report
/// errors about their packets.
#[inline(always)]
fn is_host_interface(ifindex: u32) -> bool {
    maps::interface(&InterfaceKey { ifindex })
        .is_some_and(|sender| sender.flags & ENDPOINT_HOST != 0)
}

/// Whether a task may send this packet: no ICMP error, or one about a packet that the task has
/// received. Anything else would end connections of others. Errors are too short to come in
/// fragments.
#[inline(always)]
fn is_own_error(packet: Packet, parsed: &Parsed) -> bool {
    !icmp::is_error(parsed.icmp_kind)
        || is_about_sender(packet.skb(), Ip::narrow(parsed.tuple.src)) != 0
}

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_about_sender(skb: *mut __sk_buff, sender_be: RawAddr) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Ok(parsed) = Ip::parse(packet) else {
        return 0;
    };
    let quoted = Ip::parse_quoted(packet, &parsed);
    quoted
        .is_some_and(|quoted| Ip::narrow(quoted.dst) == black_box(sender_be))
        .into()
}

/// A client is outside. One with a source address of the ingress network would impersonate an
/// endpoint, or make a service reply to itself.
#[inline(always)]
pub fn check_client_source(parsed: &Parsed) -> Result<(), DropReason> {
    let src_be = Ip::narrow(parsed.tuple.src);
    let is_datagram = parsed.tuple.proto == ipproto::UDP;
    if maps::is_on_ingress_network(src_be)
        || (is_datagram && is_service(src_be, parsed.tuple.sport_be))
    {
        return Err(DropReason::SourceSpoofed);
    }
    Ok(())
}

/// Whether a datagram has a published port of another node as its source. Two services that reply
/// to every datagram would loop for ever. Not inlined: the callers' stacks have no room for the
/// keys.
#[inline(never)]
fn is_service(src_be: RawAddr, sport_be: u16) -> bool {
    let port = maps::published_port(ipproto::UDP, sport_be);
    // Another node may have given a port of this node alone to a masqueraded flow.
    port.is_some_and(|port| port.flags & HOST_MODE == 0 || !snat_ports::is_in_range(sport_be))
        && maps::is_peer(Ip::widen(src_be))
}
