//! What a task sends (and the node itself, through `swhost1`).
//!
//! - a packet of a cached flow follows the one before it (`flow_cache`);
//! - ARP: answered for every address that exists in the network;
//! - a checksum that the NIC would write over the headers is refused;
//! - a pair of addresses that goes to another node and is cached takes the fast path
//!   (`endpoint_cache`);
//! - the source must be an address of the sender, and what a host forwards must be a reply
//!   (`transit`);
//! - to the gateway: ping is answered, hairpinned replies go back, so do the node's replies to a
//!   task of its own, and the node's own connections continue to published ports;
//! - to a VIP: a backend is selected, and the flow is tracked and translated;
//! - to an endpoint: delivered here or encapsulated to its node; a reply is translated back first;
//! - between the host and a standalone container: delivered as it is (`host_route`);
//! - nothing else leaves an internal network;
//! - anything else: a published port's reply goes back to its client, the rest is masqueraded, to
//!   the node's own addresses and 172.17.0.1 too.

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_common::endpoint_cache::Stamp;
use swarm_common::hdr::{EthHdr, eth, icmp};
use swarm_common::maps::{
    ENDPOINT_HOST, EndpointKey, EndpointValue, HOST_ROUTED, InterfaceKey, InterfaceValue,
    ServiceKey, is_encrypted,
};
use swarm_common::verdict::{DropReason, Program, Verdict};

use crate::forward::{encap, endpoint_cache, flow_notes, host_route, path_mtu};
use crate::ip::{Family, Ip};
use crate::nat::{masquerade, mesh, related_dispatch, vip};
use crate::observe::{counters, trace};
use crate::packet::{Packet, Parsed};
use crate::rate_limit::Sender;
use crate::reply::{arp, echo, reject};
use crate::{flow_cache, maps, policy, socket_lb};

#[classifier]
#[inline(always)]
pub fn tc_task_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.skb.skb);
    if let Some(action) = flow_cache::forward(packet, Program::TaskIngress) {
        return action;
    }
    let length = packet.len();
    trace::enter(packet, Program::TaskIngress);
    let outcome = handle(packet);
    flow_cache::learn(packet, outcome);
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
    packet.make_linear(Ip::HEADERS_END);
    let header: EthHdr = packet.load(0)?;
    if header.ether_type_be == eth::ARP_BE {
        return arp::reply(packet, interface(ifindex)?);
    }
    if header.ether_type_be != Ip::ETHER_TYPE_BE {
        return Err(DropReason::Protocol);
    }
    let parsed = Ip::parse(packet)?;
    policy::check_csum_offload(packet, &parsed)?;
    policy::check_icmp_error(packet, &parsed, ifindex)?;
    socket_lb::count_packet(packet);
    let stamp = endpoint_cache::stamp();
    if let Some(path) = endpoint_cache::find_out(stamp, ifindex, parsed.tuple.src, parsed.tuple.dst)
    {
        flow_notes::untracked();
        return encap::fast_path(packet, &parsed, path.vni, path.node, path.mac);
    }
    let interface = interface(ifindex)?;
    let parsed = parsed.keep()?;
    if host_route::to_container(packet, interface) {
        return Ok(Verdict::DeliverLocal);
    }
    let source_vni = policy::check_task_source(parsed, ifindex, interface)?;
    policy::check_unicast(parsed)?;
    if policy::is_forwarded_by_host(packet, interface) {
        // Only replies pass: the host may have forwarded a task's connection to their sender.
        let reply = masquerade::reply(packet, parsed, interface.vni);
        return reply.unwrap_or(Err(DropReason::NotAllowed));
    }
    route(packet, parsed, stamp, interface, source_vni)
}

#[inline(always)]
fn interface(ifindex: u32) -> Result<&'static InterfaceValue, DropReason> {
    maps::interface(&InterfaceKey { ifindex }).ok_or(DropReason::UnknownInterface)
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
    let is_inside = Ip::is_on_link(Ip::narrow(addr), interface);
    policy::check_source_network(is_inside, source_vni, vni)?;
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
            // A host process connects to a published port, or a task replies to a client whose
            // address it does not see.
            Err(DropReason::NoEndpoint) => {}
            outcome => return outcome,
        }
    } else if is_inside && (is_own || socket_lb::is_balanced(packet)) {
        // A socket that was connected to a backend, which is gone.
        return reject::send(packet, parsed, Sender::Task);
    } else if is_inside {
        return Err(DropReason::NoEndpoint);
    }
    if let Err(reason) = policy::check_leaving_network(interface) {
        let is_delivered = is_to_gateway && host_route::to_host(packet, parsed, interface);
        return is_delivered.then_some(Verdict::DeliverLocal).ok_or(reason);
    }
    if parsed.is_related() {
        return related(packet, parsed, interface, source_vni);
    }
    if !(is_own && is_to_gateway) {
        if let Some(outcome) = masquerade::reply(packet, parsed, source_vni) {
            return outcome;
        }
        if let Some(outcome) = mesh::from_task(packet, parsed, source_vni) {
            return outcome;
        }
        if host_route::to_host(packet, parsed, interface) {
            return Ok(Verdict::DeliverLocal);
        }
        let is_gateway_the_node = addr == Ip::HOST_GATEWAY || interface.flags & HOST_ROUTED != 0;
        if is_own || (is_to_gateway && !is_gateway_the_node) {
            return Err(DropReason::NoEndpoint);
        }
    }
    masquerade::outgoing(packet, parsed, source_vni, is_own)
}

/// An ICMP error or a later fragment follows its flow. Packets to the host may have none.
#[inline(always)]
fn related(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
    source_vni: u32,
) -> Result<Verdict, DropReason> {
    match related_dispatch::from_task(packet, parsed, source_vni) {
        Err(DropReason::NoFlow | DropReason::Fragment)
            if host_route::to_host(packet, parsed, interface) =>
        {
            Ok(Verdict::DeliverLocal)
        }
        outcome => outcome,
    }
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
    } else {
        policy::check_task_to_endpoint(parsed, endpoint)?;
    }
    // The caches track no flows here and check nothing. So they are not for the node's own packets,
    // or for restricted endpoints.
    let is_untracked = !is_own && !policy::is_restricted(endpoint);
    if is_untracked {
        flow_notes::untracked();
    }
    if !endpoint.node.is_none() {
        if is_untracked && !is_encrypted(vni) {
            endpoint_cache::insert_out(stamp, packet.ifindex(), &parsed.tuple, vni, endpoint);
        }
        if path_mtu::is_too_long(packet, parsed, vni, endpoint.node)? {
            return path_mtu::reject(packet, parsed, vni, endpoint.node, Sender::Task);
        }
        encap::to_node(packet, parsed, vni, endpoint.node, endpoint.mac)?;
        return Ok(Verdict::Encapsulate);
    }
    vip::deliver(packet, parsed, vni, endpoint)
}

/// The gateway replies to echo requests. Whatever else is sent to it is the reply to a connection
/// of a task to itself, or of a task to its own node.
#[inline(always)]
fn to_gateway(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
) -> Result<Verdict, DropReason> {
    if parsed.icmp_kind == icmp::ECHO_REQUEST && !parsed.fragment {
        return echo::reply(packet, parsed, interface);
    }
    if interface.flags & ENDPOINT_HOST == 0 {
        return vip::hairpin_reply(packet, parsed, interface);
    }
    masquerade::reply(packet, parsed, interface.vni).unwrap_or(Err(DropReason::NoEndpoint))
}
