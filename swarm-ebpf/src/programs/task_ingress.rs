//! What a task sends (and the node itself, through `swhost1`).
//!
//! - a packet of a cached flow follows the one before it (`flow_cache`);
//! - ARP and neighbour solicitations: answered for every address that exists in the network;
//! - a checksum that the NIC would write over the headers is refused;
//! - a pair of addresses that goes to another node and is cached takes the fast path
//!   (`endpoint_cache`);
//! - the source must be an address of the sender, and what a host forwards must be a reply
//!   (`transit`);
//! - multicast and broadcast: copied to the network's members (`multicast`);
//! - to the gateway: ping is answered, hairpinned replies go back, so do the node's replies to a
//!   task of its own, and the node's own connections continue to published ports;
//! - a socket's SYN may get another backend, and its connection then has a flow (`moved`);
//! - to a VIP: a backend is selected, and the flow is tracked and translated;
//! - to an endpoint: delivered here or encapsulated to its node; a reply is translated back first;
//! - in a frame for a task that is a router: delivered to that one, if the egress policy allows;
//! - between the host and a standalone container: delivered as it is (`host_route`);
//! - nothing else leaves an internal network;
//! - anything else: a published port's reply goes back to its client, the rest is masqueraded, to
//!   the node's own addresses and 172.17.0.1 too.

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_abi::endpoint_cache::Stamp;
use swarm_abi::hdr::{arp, eth, icmp};
use swarm_abi::mac;
use swarm_abi::maps::{
    ENDPOINT_HOST, HOST_ROUTED, InterfaceValue, MASQUERADE_VNI, ROUTER, ServiceValue, is_encrypted,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use crate::forward::{encap, endpoint_cache, flow_notes, host_route};
use crate::global::{Outcome, global};
use crate::lb::Search;
use crate::maps::Endpoint;
use crate::nat::{masquerade, mesh, moved, related_dispatch, vip};
use crate::observe::{counters, ends, trace};
use crate::packet::{Bytes, L3, Packet, Parsed};
use crate::rate_limit::Sender;
use crate::reply::{echo, neighbour, reject};
use crate::{flow_cache, ip, maps, matrix, multicast, policy, socket_lb};

#[classifier]
#[inline(always)]
pub fn tc_task_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.skb.skb);
    maps::begin_packet();
    if let Some(action) = flow_cache::forward(packet, Program::TaskIngress) {
        return action;
    }
    let length = packet.len();
    trace::enter(packet, Program::TaskIngress);
    ends::clear();
    let outcome = handle(packet);
    matrix::count(packet, Program::TaskIngress, outcome);
    flow_cache::learn(packet, outcome);
    trace::leave(packet, Program::TaskIngress, length, outcome);
    counters::finish(packet, Program::TaskIngress, length, outcome)
}

#[inline(always)]
fn handle(packet: Packet) -> Outcome {
    if packet.is_tagged() {
        // The tag would go with the packet, and choose the VLAN in which it leaves the node.
        return Err(DropReason::Protocol);
    }
    Search::reset();
    let parsed = Parsed::current()?;
    if let Err(reason) = ip::parse(packet, parsed) {
        return without_headers(packet, reason);
    }
    policy::check_csum_offload(packet, parsed)?;
    if neighbour::is_discovery(parsed) {
        return neighbour::discovery(packet, parsed, sender(packet, true)?);
    }
    ends::from_task(packet, parsed);
    policy::check_icmp_error(packet, parsed)?;
    socket_lb::count_packet(packet, parsed);
    let stamp = endpoint_cache::stamp();
    if !moved::concerns(packet, parsed)
        && let Some(outcome) = follow_cached_path(packet, parsed, &stamp)
    {
        return outcome;
    }
    let interface = sender(packet, parsed.is_v6)?;
    parsed.peer = interface.identity;
    ends::source(interface.party);
    if host_route::is_from_host(parsed, interface) {
        if multicast::from_host(packet, parsed) {
            return Ok(Verdict::MulticastLocal);
        }
        if host_route::to_container(packet, parsed) {
            return Ok(Verdict::DeliverLocal);
        }
    }
    let source_vni = match policy::check_task_source(parsed, packet.ifindex(), interface) {
        Err(_) if policy::is_forwarded_by_task(parsed, interface) => {
            return from_router(packet, parsed, interface);
        }
        checked => checked?,
    };
    if multicast::is_for_group(parsed, interface) {
        policy::check_source_network(true, source_vni, interface.vni)?;
        return multicast::from_task(packet, parsed, interface);
    }
    if policy::is_forwarded_by_host(packet, interface) {
        // Only replies pass: the host may have forwarded a task's connection to their sender.
        let reply = masquerade::reply(packet, parsed, interface.vni);
        return reply.unwrap_or(Err(DropReason::NotAllowed));
    }
    route(packet, parsed, &stamp, interface, source_vni)
}

#[global]
fn follow_cached_path(packet: Packet, parsed: &Parsed, stamp: &Stamp) -> Option<Outcome> {
    let path = endpoint_cache::find_out(stamp, packet.ifindex(), &parsed.tuple)?;
    flow_notes::untracked();
    ends::source(path.parties[0]);
    ends::destination(path.parties[1], 0);
    if path.has_policy != 0 {
        policy::note_outgoing(parsed, path.vni);
    }
    Some(encap::from_task(
        packet, parsed, path.vni, &path.node, &path.mac,
    ))
}

#[inline(always)]
fn sender(packet: Packet, is_v6: bool) -> Result<&'static InterfaceValue, DropReason> {
    let unknown = if is_v6 {
        DropReason::Protocol
    } else {
        DropReason::UnknownInterface
    };
    maps::sender(packet.ifindex(), is_v6).ok_or(unknown)
}

/// Handles a frame that was not parsed for this reason.
#[inline(always)]
fn without_headers(packet: Packet, reason: DropReason) -> Outcome {
    if packet.load(L3 - 2) == Ok(eth::ARP_BE) {
        packet.make_linear(L3 + arp::LEN);
        return neighbour::arp(packet, sender(packet, false)?);
    }
    if neighbour::is_group_report(packet, reason) {
        return neighbour::announce(packet);
    }
    Err(reason)
}

#[inline(always)]
fn route(
    packet: Packet,
    parsed: &mut Parsed,
    stamp: &Stamp,
    interface: &InterfaceValue,
    source_vni: u32,
) -> Outcome {
    let vni = interface.vni;
    let is_inside = maps::is_on_link(&parsed.tuple.dst, interface);
    policy::check_source_network(is_inside, source_vni, vni)?;
    if is_inside
        && moved::concerns(packet, parsed)
        && let Some(outcome) = moved::from_task(packet, parsed, interface)
    {
        return outcome;
    }
    if let Some(endpoint) = maps::endpoint(vni, &parsed.tuple.dst) {
        return to_endpoint(packet, parsed, stamp, interface, endpoint);
    }
    let mut service = ServiceValue::default();
    if maps::service_at(vni, &parsed.tuple.dst, &mut service) {
        return vip::to_backend(packet, parsed, interface, &service);
    }
    if !is_inside && let Some(router) = next_hop(packet, interface) {
        policy::check_source_network(true, source_vni, vni)?;
        return to_router(packet, parsed, interface, router);
    }
    let is_own = interface.flags & ENDPOINT_HOST != 0;
    let is_to_gateway = parsed.tuple.dst == interface.gateway;
    if is_to_gateway {
        match to_gateway(packet, parsed, interface) {
            // A host process connects to a published port, or a task replies to a client whose
            // address it does not see.
            Err(DropReason::NoEndpoint) => {}
            outcome => return outcome,
        }
    } else if is_inside && (is_own || socket_lb::is_balanced(packet, parsed)) {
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
        let is_gateway_the_node =
            parsed.tuple.dst == maps::HOST_GATEWAY || interface.flags & HOST_ROUTED != 0;
        if is_own || (is_to_gateway && !is_gateway_the_node) {
            return Err(DropReason::NoEndpoint);
        }
    }
    masquerade::outgoing(packet, parsed, source_vni, interface)
}

/// An ICMP error or a later fragment follows its flow. Packets to the host may have none.
#[inline(always)]
fn related(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
    source_vni: u32,
) -> Outcome {
    let outcome = related_dispatch::from_task(packet, parsed, source_vni);
    if !matches!(outcome, Err(DropReason::NoFlow | DropReason::Fragment)) {
        return outcome;
    }
    // The host may route masqueraded packets through the sender.
    if interface.flags & (ROUTER | HOST_ROUTED) == ROUTER | HOST_ROUTED
        && parsed.is_error()
        && let Some(outcome) = masquerade::reply(packet, parsed, MASQUERADE_VNI)
    {
        return outcome;
    }
    if host_route::to_host(packet, parsed, interface) {
        return Ok(Verdict::DeliverLocal);
    }
    outcome
}

/// To a task of the same network, here or on another node.
#[inline(always)]
fn to_endpoint(
    packet: Packet,
    parsed: &mut Parsed,
    stamp: &Stamp,
    interface: &InterfaceValue,
    endpoint: &Endpoint,
) -> Outcome {
    let vni = interface.vni;
    let is_own = interface.flags & ENDPOINT_HOST != 0;
    if is_own {
        vip::from_node(packet, parsed, vni)?;
    } else {
        policy::check_task_to_endpoint(parsed, endpoint)?;
        policy::check_isolation(parsed, interface)?;
    }
    // The caches skip conntrack and the checks above. So they are not for the node's own packets, for
    // restricted endpoints or for isolated senders.
    let is_untracked =
        !is_own && !policy::is_restricted(endpoint) && !policy::is_isolated(interface);
    if is_untracked {
        flow_notes::untracked();
    }
    if is_untracked && !endpoint.is_local() && !is_encrypted(vni) {
        endpoint_cache::insert_out(stamp, packet.ifindex(), &parsed.tuple, interface, endpoint);
    }
    send(packet, parsed, interface, endpoint)
}

#[inline(always)]
fn send(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
    endpoint: &Endpoint,
) -> Outcome {
    if interface.policy != 0 {
        policy::note_outgoing(parsed, interface.vni);
    }
    if endpoint.is_local() {
        return vip::deliver(packet, parsed, interface.vni, endpoint);
    }
    ends::destination(endpoint.party, 0);
    encap::from_task(packet, parsed, interface.vni, &endpoint.node, &endpoint.mac)
}

/// The task to which the frame is addressed, if that is a router and not the sender.
#[inline(always)]
fn next_hop(packet: Packet, interface: &InterfaceValue) -> Option<&'static Endpoint> {
    find_router(packet, interface).then(maps::last_endpoint)?
}

#[global]
fn find_router(packet: Packet, interface: &InterfaceValue) -> bool {
    let mac = packet
        .load(0)
        .ok()
        .filter(|mac| *mac != mac::of_addr(&interface.gateway));
    let router = mac.and_then(|mac| maps::endpoint_named(interface.vni, mac));
    router.is_some_and(|router| router.flags & ROUTER != 0 && router.ifindex != packet.ifindex())
}

/// Sends a packet to or from a router. No cache has it: the frame decides its way.
#[inline(always)]
fn to_router(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
    to: &Endpoint,
) -> Outcome {
    policy::check_task_to_endpoint(parsed, to)?;
    if interface.egress_policy != 0
        && !maps::is_on_link(&parsed.tuple.dst, interface)
        && let Err(reason) = policy::check_routed(packet, parsed, interface)
    {
        return reject::forbidden(packet, parsed, reason);
    }
    let verdict = send(packet, parsed, interface, to)?;
    let is_sent = matches!(verdict, Verdict::DeliverLocal | Verdict::Encapsulate);
    Ok(if is_sent { Verdict::Routed } else { verdict })
}

/// What a router forwards reaches the endpoints of its network, and a host that routes through it.
#[inline(always)]
fn from_router(packet: Packet, parsed: &mut Parsed, interface: &InterfaceValue) -> Outcome {
    if host_route::is_from_behind(packet, parsed, interface) {
        if let Some(outcome) = masquerade::reply(packet, parsed, MASQUERADE_VNI) {
            return outcome;
        }
        let is_delivered = host_route::deliver_to_host(packet, parsed);
        return (is_delivered.then_some(Verdict::DeliverLocal)).ok_or(DropReason::NotAllowed);
    }
    parsed.src_mac = mac::of(interface.name_be.to_ne_bytes());
    let to =
        maps::endpoint(interface.vni, &parsed.tuple.dst).or_else(|| next_hop(packet, interface));
    to_router(
        packet,
        parsed,
        interface,
        to.ok_or(DropReason::SourceSpoofed)?,
    )
}

/// The gateway replies to echo requests. Whatever else is sent to it is the reply to a connection
/// of a task to itself, or of a task to its own node.
#[inline(always)]
fn to_gateway(packet: Packet, parsed: &mut Parsed, interface: &InterfaceValue) -> Outcome {
    if parsed.icmp_kind == icmp::ECHO_REQUEST && !parsed.fragment {
        return echo::reply(packet, parsed, interface);
    }
    if interface.flags & ENDPOINT_HOST == 0 {
        return vip::hairpin_reply(packet, parsed, interface);
    }
    masquerade::reply(packet, parsed, interface.vni).unwrap_or(Err(DropReason::NoEndpoint))
}
