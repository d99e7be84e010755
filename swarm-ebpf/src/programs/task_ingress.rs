//! What a task sends (and the node itself, through `swhost1`).
//!
//! - ARP: answered for every address that exists in the network;
//! - a checksum that the network card would write over the headers is refused;
//! - a pair of addresses that goes to another node and was met before takes the short way (`paths`);
//! - the source must be an address of the sender, and what a host forwards must be an answer (`transit`);
//! - to the gateway: ping is answered, hairpinned replies go back, so do the node's answers to a task of its own, and the node's own
//!   connections go on to published ports;
//! - to a virtual address: backend chosen, remembered, translated;
//! - to an endpoint: delivered here or wrapped to its node; a reply is translated back first;
//! - nothing else leaves an internal network;
//! - anything else: a published port's reply goes back to its client, the rest is masqueraded, to the node's own addresses
//!   and 172.17.0.1 too.

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_common::Addr;
use swarm_common::config::HOST_GATEWAY;
use swarm_common::hdr::{EthHdr, eth, icmp, ipv4};
use swarm_common::maps::{
    ENDPOINT_GUARDED, ENDPOINT_HOST, EndpointKey, EndpointValue, INTERNAL, InterfaceKey,
    InterfaceValue, ServiceKey, SourceKey, is_encrypted,
};
use swarm_common::paths::Stamp;
use swarm_common::verdict::{DropReason, Program, Verdict};

use crate::packet::Packet;
use crate::packet::parsed::{self, Parsed};
use crate::rate_limit::Asker;
use crate::{
    conntrack::related,
    forward::{deliver, endpoint_cache, path_mtu},
    maps,
    nat::{masquerade, mesh, vip},
    observe::{counters, trace},
    policy::{csum_offload, transit},
    reply::{arp, echo, reject},
};

#[classifier]
#[inline(always)]
pub fn tc_task_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.skb.skb);
    let length = packet.len();
    trace::enter(packet, Program::TaskIngress);
    let outcome = handle(packet);
    trace::leave(packet, Program::TaskIngress, length, outcome);
    counters::finish(packet, Program::TaskIngress, length, outcome)
}

#[inline(always)]
fn handle(packet: Packet) -> Result<Verdict, DropReason> {
    if packet.is_tagged() {
        // The tag would go with the packet, and choose the VLAN in which it leaves the node.
        return Err(DropReason::Protocol);
    }
    let ifindex = packet.ifindex();
    packet.make_linear(parsed::HEADERS);
    let header: EthHdr = packet.load(0)?;
    if header.ether_type_be == eth::ARP_BE {
        return arp::answer(packet, interface(ifindex)?);
    }
    if header.ether_type_be != eth::IPV4_BE {
        return Err(DropReason::Protocol);
    }
    let parsed = parsed::ipv4(packet)?;
    csum_offload::check(packet, &parsed)?;
    if !related::is_own_error(packet, &parsed) && !is_node(ifindex) {
        return Err(DropReason::NoFlow);
    }
    let stamp = endpoint_cache::stamp();
    if let Some(path) = endpoint_cache::out(stamp, ifindex, parsed.tuple.src, parsed.tuple.dst) {
        return deliver::at_once(packet, &parsed, path.vni, path.node, path.mac);
    }
    let interface = interface(ifindex)?;
    let parsed = parsed.keep()?;
    let source_vni = check_source(parsed, ifindex, interface)?;
    if ipv4::is_multicast(parsed.tuple.dst.v4_octets()) {
        return Err(DropReason::Multicast);
    }
    if interface.flags & ENDPOINT_HOST != 0 && !packet.has_socket() {
        return transit::into_overlay(packet, parsed, interface.vni);
    }
    route(packet, parsed, stamp, interface, source_vni)
}

/// Whether the node itself sends through this interface. It may be a router for others, and report errors about their packets.
#[inline(always)]
fn is_node(ifindex: u32) -> bool {
    interface(ifindex).is_ok_and(|sender| sender.flags & ENDPOINT_HOST != 0)
}

#[inline(always)]
fn interface(ifindex: u32) -> Result<&'static InterfaceValue, DropReason> {
    maps::interface(&InterfaceKey { ifindex }).ok_or(DropReason::UnknownInterface)
}

/// The network the source address belongs to. The node may speak to the gateway of the ingress network from any of its addresses: it
/// answers a task there, and asks for published ports (`own_node`). It may not forward what its neighbours send there.
#[inline(always)]
fn check_source(
    parsed: &Parsed,
    ifindex: u32,
    interface: &InterfaceValue,
) -> Result<u32, DropReason> {
    let addr = parsed.tuple.src;
    let to_gateway = interface.flags & ENDPOINT_HOST != 0 && parsed.tuple.dst == interface.gateway;
    if addr == interface.addr || (to_gateway && is_of_the_node(addr)) {
        return Ok(interface.vni);
    }
    maps::source(&SourceKey { ifindex, addr })
        .map(|source| source.vni)
        .ok_or(DropReason::SourceSpoofed)
}

#[inline(always)]
fn is_of_the_node(addr: Addr) -> bool {
    ipv4::is_loopback(addr.v4_octets()) || maps::is_local_address(addr)
}

#[inline(always)]
fn route(
    packet: Packet,
    parsed: &mut Parsed,
    stamp: Stamp,
    interface: &InterfaceValue,
    source_vni: u32,
) -> Result<Verdict, DropReason> {
    let (vni, addr) = (interface.vni, parsed.tuple.dst);
    let difference = addr.to_be32() ^ interface.addr.to_be32();
    let is_inside = difference & interface.netmask_be == 0;
    if is_inside && source_vni != vni {
        // The task's address on another network means nobody, or somebody else, on this one.
        return Err(DropReason::SourceSpoofed);
    }
    if let Some(endpoint) = maps::endpoint(&EndpointKey { vni, addr }) {
        return to_endpoint(packet, parsed, stamp, interface, &endpoint);
    }
    let key = ServiceKey {
        vni,
        addr,
        port_be: 0,
        proto: 0,
        pad: 0,
    };
    if let Some(service) = maps::service(&key) {
        return vip::to_backend(packet, parsed, interface, &service);
    }
    let is_own = interface.flags & ENDPOINT_HOST != 0;
    let is_to_gateway = addr == interface.gateway;
    if is_to_gateway {
        match to_gateway(packet, parsed, interface) {
            // A process of the node asks for a published port, or a task answers a client whose address it does not see.
            Err(DropReason::NoEndpoint) => {}
            outcome => return outcome,
        }
    } else if is_inside && is_own {
        // A process of the node is connected to a task that is gone.
        return reject::answer(packet, parsed, Asker::Task);
    } else if is_inside {
        return Err(DropReason::NoEndpoint);
    }
    if interface.flags & INTERNAL != 0 {
        return Err(DropReason::Internal);
    }
    if parsed.is_follower() {
        return related::outgoing(packet, parsed, source_vni);
    }
    if !(is_own && is_to_gateway) {
        if let Some(outcome) = masquerade::incoming(packet, parsed, source_vni) {
            return outcome;
        }
        if let Some(outcome) = mesh::reply(packet, parsed, source_vni) {
            return outcome;
        }
        if is_own || (is_to_gateway && addr != Addr::v4(HOST_GATEWAY)) {
            return Err(DropReason::NoEndpoint);
        }
    }
    masquerade::outgoing(packet, parsed, source_vni, is_own)
}

/// To a task of the same network, here or on another node.
#[inline(always)]
fn to_endpoint(
    packet: Packet,
    parsed: &mut Parsed,
    stamp: Stamp,
    interface: &InterfaceValue,
    endpoint: &EndpointValue,
) -> Result<Verdict, DropReason> {
    let vni = interface.vni;
    let is_own = interface.flags & ENDPOINT_HOST != 0;
    if is_own {
        vip::from_node(packet, parsed, vni)?;
    } else if endpoint.flags & ENDPOINT_GUARDED != 0 && !parsed.is_answer() {
        return Err(DropReason::NotAllowed);
    }
    if !endpoint.node.is_none() {
        // Not for the short way are the node's own packets, as it remembers nothing of a flow, those to guarded endpoints, each of which is
        // checked, and those of encrypted networks.
        if !is_own && endpoint.flags & ENDPOINT_GUARDED == 0 && !is_encrypted(vni) {
            endpoint_cache::remember_out(stamp, packet.ifindex(), &parsed.tuple, vni, endpoint);
        }
        if path_mtu::is_too_long(packet, parsed, vni, endpoint.node)? {
            return path_mtu::refuse(packet, parsed, vni, endpoint.node, Asker::Task);
        }
        deliver::remote(packet, parsed, vni, endpoint.node, endpoint.mac)?;
        return Ok(Verdict::Encapsulate);
    }
    vip::deliver(packet, parsed, vni, endpoint)
}

/// The gateway answers echo requests. Whatever else is sent to it is the reply to a connection of a task to itself, or of a task to its own
/// node.
#[inline(always)]
fn to_gateway(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
) -> Result<Verdict, DropReason> {
    if parsed.icmp_kind == icmp::ECHO_REQUEST && !parsed.fragment {
        return echo::answer(packet, parsed, interface);
    }
    if interface.flags & ENDPOINT_HOST == 0 {
        return vip::hairpin_reply(packet, parsed, interface);
    }
    masquerade::incoming(packet, parsed, interface.vni).unwrap_or(Err(DropReason::NoEndpoint))
}
