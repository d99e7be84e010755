//! What a task sends (and the node itself, through `swhost1`).
//!
//! - a packet of a cached flow follows the one before it (`flow_cache`);
//! - ARP and neighbour solicitations: answered for every address that exists in the network;
//! - a checksum that the NIC would write over the headers is refused;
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

use aya_ebpf::EbpfContext as _;
use aya_ebpf::bindings::tcx_action_base::TCX_DROP;
use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;

use swarm_abi::hdr::{arp, eth, icmp, tcp};
use swarm_abi::mac;
use swarm_abi::maps::{
    ENDPOINT_HOST, HOST_ROUTED, InterfaceValue, MASQUERADE_VNI, ROUTER, ServiceValue,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use crate::forward::{encap, flow_notes, host_route};
use crate::global::Outcome;
use crate::lb::Search;
use crate::maps::Endpoint;
use crate::nat::{masquerade, mesh, moved, related_dispatch, vip};
use crate::observe::{counters, ends, trace};
use crate::packet::{Bytes, L3, Packet};
use crate::rate_limit::Sender;
use crate::reply::{echo, neighbour, reject};
use crate::scratch::Context;
use crate::{flow_cache, ip, maps, multicast, policy, socket_lb};

#[classifier]
#[inline(always)]
pub fn tc_task_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.as_ptr().cast());
    // SAFETY: the only call of this packet program.
    let Some(cx) = (unsafe { maps::begin_packet() }) else {
        return TCX_DROP;
    };
    let length = packet.len();
    trace::enter(cx, packet, Program::TaskIngress);
    flow_notes::clear(cx);
    ends::clear(cx);
    let outcome = handle(cx, packet);
    flow_cache::finish(cx, packet, Program::TaskIngress, outcome);
    trace::leave(cx, packet, Program::TaskIngress, length, outcome);
    counters::finish(cx, packet, Program::TaskIngress, length, outcome)
}

#[inline(always)]
fn handle(cx: &mut Context, packet: Packet) -> Outcome {
    if packet.is_tagged() {
        // The tag would go with the packet, and choose the VLAN in which it leaves the node.
        return Err(DropReason::Protocol);
    }
    if let Err(reason) = ip::parse(packet, &mut cx.parsed) {
        return without_headers(cx, packet, reason);
    }
    policy::check_csum_offload(cx, packet)?;
    if let Some(outcome) = flow_cache::forward(cx, packet, true) {
        return outcome;
    }
    if cx.is_converting() && cx.tcp_flags & tcp::RST != 0 {
        return Err(DropReason::NoFlow); // it may be about a reply that was not translated
    }
    Search::reset(cx);
    if neighbour::is_discovery(cx) {
        return neighbour::discovery(cx, packet, sender(cx, packet, true)?);
    }
    ends::from_task(cx, packet);
    policy::check_icmp_error(cx, packet)?;
    socket_lb::count_packet(cx, packet);
    let interface = sender(cx, packet, cx.is_v6)?;
    cx.parsed.peer = interface.identity;
    ends::source(cx, interface.party);
    if host_route::is_from_host(cx, interface) {
        if multicast::from_host(cx, packet) {
            return Ok(Verdict::MulticastLocal);
        }
        if host_route::to_container(cx, packet) {
            return Ok(Verdict::DeliverLocal);
        }
    }
    let source_vni = match policy::check_task_source(cx, packet.ifindex(), interface) {
        Err(_) if policy::is_forwarded_by_task(cx, interface) => {
            return from_router(cx, packet, interface);
        }
        checked => checked?,
    };
    if multicast::is_for_group(cx, interface) {
        policy::check_source_network(true, source_vni, interface.vni)?;
        return multicast::from_task(cx, packet, interface);
    }
    if policy::is_forwarded_by_host(packet, interface) {
        // Only replies pass: the host may have forwarded a task's connection to their sender.
        let reply = masquerade::reply(cx, packet, interface.vni);
        return reply.unwrap_or(Err(DropReason::NotAllowed));
    }
    route(cx, packet, interface, source_vni)
}

#[inline(always)]
fn sender(
    cx: &Context,
    packet: Packet,
    is_v6: bool,
) -> Result<&'static InterfaceValue, DropReason> {
    let unknown = if is_v6 {
        DropReason::Protocol
    } else {
        DropReason::UnknownInterface
    };
    maps::interface(cx, packet.ifindex(), is_v6).ok_or(unknown)
}

/// Handles a frame that was not parsed for this reason.
#[inline(always)]
fn without_headers(cx: &Context, packet: Packet, reason: DropReason) -> Outcome {
    if packet.load(L3 - 2) == Ok(eth::ARP_BE) {
        packet.make_linear(L3 + arp::LEN);
        return neighbour::arp(cx, packet, sender(cx, packet, false)?);
    }
    if neighbour::is_group_report(packet, reason) {
        return neighbour::announce(cx, packet);
    }
    Err(reason)
}

#[inline(always)]
fn route(cx: &mut Context, packet: Packet, interface: &InterfaceValue, source_vni: u32) -> Outcome {
    let vni = interface.vni;
    let is_inside = maps::is_on_link(&cx.tuple.dst, interface);
    policy::check_source_network(is_inside, source_vni, vni)?;
    if is_inside
        && moved::concerns(cx, packet)
        && let Some(outcome) = moved::from_task(cx, packet, interface)
    {
        return outcome;
    }
    if let Some(endpoint) = maps::endpoint(cx, vni, &cx.tuple.dst) {
        return to_endpoint(cx, packet, interface, endpoint);
    }
    let mut service = ServiceValue::default();
    if maps::service_at(cx, vni, &cx.tuple.dst, &mut service) {
        return vip::to_backend(cx, packet, interface, &service);
    }
    if !is_inside && let Some(router) = next_hop(cx, packet, interface) {
        policy::check_source_network(true, source_vni, vni)?;
        return to_router(cx, packet, interface, router);
    }
    let is_own = interface.flags & ENDPOINT_HOST != 0;
    let is_to_gateway = cx.tuple.dst == interface.gateway;
    if is_to_gateway {
        match to_gateway(cx, packet, interface) {
            // A host process connects to a published port, or a task replies to a client whose
            // address it does not see.
            Err(DropReason::NoEndpoint) => {}
            outcome => return outcome,
        }
    } else if is_inside && (is_own || socket_lb::is_balanced(cx, packet)) {
        // A socket that was connected to a backend, which is gone.
        return reject::send(cx, packet, Sender::Task);
    } else if is_inside && maps::has_moved_sockets(packet.ifindex()) {
        return reject::unreachable(cx, packet); // see `neighbour::is_neighbour`
    } else if is_inside {
        return Err(DropReason::NoEndpoint);
    }
    if let Err(reason) = policy::check_leaving_network(interface) {
        let is_delivered = is_to_gateway && host_route::to_host(cx, packet, interface);
        return is_delivered.then_some(Verdict::DeliverLocal).ok_or(reason);
    }
    if cx.is_related() {
        return related(cx, packet, interface, source_vni);
    }
    if !(is_own && is_to_gateway) {
        if let Some(outcome) = masquerade::reply(cx, packet, source_vni) {
            return outcome;
        }
        if let Some(outcome) = mesh::from_task(cx, packet, source_vni, interface) {
            return outcome;
        }
        if host_route::to_host(cx, packet, interface) {
            return Ok(Verdict::DeliverLocal);
        }
        let is_gateway_the_node =
            cx.tuple.dst == maps::HOST_GATEWAY || interface.flags & HOST_ROUTED != 0;
        if is_own || (is_to_gateway && !is_gateway_the_node) {
            return Err(DropReason::NoEndpoint);
        }
    }
    masquerade::outgoing(cx, packet, source_vni, interface)
}

/// An ICMP error or a later fragment follows its flow. Packets to the host may have none.
#[inline(always)]
fn related(
    cx: &mut Context,
    packet: Packet,
    interface: &InterfaceValue,
    source_vni: u32,
) -> Outcome {
    let outcome = related_dispatch::from_task(cx, packet, source_vni);
    if !matches!(outcome, Err(DropReason::NoFlow | DropReason::Fragment)) {
        return outcome;
    }
    // The host may route masqueraded packets through the sender.
    if interface.flags & (ROUTER | HOST_ROUTED) == ROUTER | HOST_ROUTED
        && cx.is_error()
        && let Some(outcome) = masquerade::reply(cx, packet, MASQUERADE_VNI)
    {
        return outcome;
    }
    if host_route::to_host(cx, packet, interface) {
        return Ok(Verdict::DeliverLocal);
    }
    outcome
}

/// To a task of the same network, here or on another node.
#[inline(always)]
fn to_endpoint(
    cx: &mut Context,
    packet: Packet,
    interface: &InterfaceValue,
    endpoint: &Endpoint,
) -> Outcome {
    let vni = interface.vni;
    let is_own = interface.flags & ENDPOINT_HOST != 0;
    if is_own {
        vip::from_node(cx, packet, vni)?;
    } else {
        policy::check_task_to_endpoint(cx, endpoint)?;
        if endpoint.flags & ENDPOINT_HOST == 0 {
            policy::check_isolation(cx, interface)?;
        }
    }
    // The flow cache skips conntrack and the checks above. So it is not for the node's own packets,
    // for restricted endpoints or for isolated senders.
    cx.notes.is_untracked =
        !is_own && !policy::is_restricted(endpoint) && !policy::is_isolated(interface);
    send(cx, packet, interface, endpoint)
}

#[inline(always)]
fn send(
    cx: &mut Context,
    packet: Packet,
    interface: &InterfaceValue,
    endpoint: &Endpoint,
) -> Outcome {
    if interface.policy != 0 {
        policy::note_outgoing(cx, interface.vni);
        ends::destination(cx, endpoint.party, endpoint.ifindex);
        if policy::is_peer_denied(cx, packet, interface, endpoint.identity) {
            reject::withhold(cx, packet, DropReason::Policy)?;
        }
    }
    if endpoint.is_local() {
        return vip::deliver(cx, packet, interface.vni, endpoint);
    }
    ends::destination(cx, endpoint.party, 0);
    encap::from_task(cx, packet, interface.vni, &endpoint.node, &endpoint.mac)
}

/// The task to which the frame is addressed, if that is a router and not the sender.
#[inline(never)]
fn next_hop(cx: &Context, packet: Packet, interface: &InterfaceValue) -> Option<&'static Endpoint> {
    let mac = packet
        .load(0)
        .ok()
        .filter(|mac| *mac != mac::of_addr(&interface.gateway));
    let router = mac.and_then(|mac| maps::endpoint_named(cx, interface.vni, mac));
    router.filter(|router| router.flags & ROUTER != 0 && router.ifindex != packet.ifindex())
}

/// Sends a packet to or from a router. No cache has it: the frame decides its way.
#[inline(always)]
fn to_router(
    cx: &mut Context,
    packet: Packet,
    interface: &InterfaceValue,
    to: &Endpoint,
) -> Outcome {
    policy::check_task_to_endpoint(cx, to)?;
    if interface.egress_policy != 0
        && !maps::is_on_link(&cx.tuple.dst, interface)
        && let Err(reason) = policy::check_routed(cx, packet, interface)
    {
        return reject::forbidden(cx, packet, reason);
    }
    let verdict = send(cx, packet, interface, to)?;
    let is_sent = matches!(verdict, Verdict::DeliverLocal | Verdict::Encapsulate);
    Ok(if is_sent { Verdict::Routed } else { verdict })
}

/// What a router forwards reaches the endpoints of its network, and a host that routes through it.
#[inline(always)]
fn from_router(cx: &mut Context, packet: Packet, interface: &InterfaceValue) -> Outcome {
    if host_route::is_from_behind(cx, packet, interface) {
        if let Some(outcome) = masquerade::reply(cx, packet, MASQUERADE_VNI) {
            return outcome;
        }
        let is_delivered = host_route::deliver_to_host(cx, packet);
        return (is_delivered.then_some(Verdict::DeliverLocal)).ok_or(DropReason::NotAllowed);
    }
    cx.parsed.src_mac = mac::of(interface.name_be.to_ne_bytes());
    let to = maps::endpoint(cx, interface.vni, &cx.tuple.dst)
        .or_else(|| next_hop(cx, packet, interface));
    to_router(cx, packet, interface, to.ok_or(DropReason::SourceSpoofed)?)
}

/// The gateway replies to echo requests. Whatever else is sent to it is the reply to a connection
/// of a task to itself, or of a task to its own node.
#[inline(always)]
fn to_gateway(cx: &mut Context, packet: Packet, interface: &InterfaceValue) -> Outcome {
    if cx.icmp_kind == icmp::ECHO_REQUEST && !cx.fragment {
        return echo::reply(cx, packet, interface);
    }
    if interface.flags & ENDPOINT_HOST == 0 {
        return vip::hairpin_reply(cx, packet, interface);
    }
    masquerade::reply(cx, packet, interface.vni).unwrap_or(Err(DropReason::NoEndpoint))
}
