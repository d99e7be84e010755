//! What arrives from outside of the overlay, through any interface.
//!
//! - a packet of a cached flow follows the one before it (`flow_cache`);
//! - VXLAN to this node's data path address: from peers only, through an interface that leads to
//!   them, and from a peer only what an endpoint behind it may have sent; decapsulated and
//!   delivered, replies translated back to their VIP; forwarded and returned packets of published
//!   ports by their reserved network; coalesced replies and bursts of datagrams by way of a VXLAN
//!   device (`coalesced`);
//! - to one of this node's addresses: packets for backends on other nodes (`mesh::relay`), replies
//!   in masqueraded flows, then published ports that no process of the node has;
//! - ARP and neighbour solicitations for an ingress address that this node holds get a reply;
//! - everything else is not ours and passes, unless the host would forward it into the overlay
//!   (`transit`) or to a port whose policy forbids it.
//!
//! What an IPsec policy of the host does not admit is left to the kernel (`route::ipsec`).

mod coalesced;
mod decap;

use aya_ebpf::EbpfContext as _;
use aya_ebpf::bindings::tcx_action_base::TCX_NEXT;
use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_abi::allow_list::SUB_INTERFACES;
use swarm_abi::hdr::{eth, ipproto};
use swarm_abi::maps::{INGRESS_FORWARD_VNI, MASQUERADE_VNI, PEER_PORT_SHIFT, PublishedValue};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use self::decap::decapsulate;
use crate::conntrack::{self, Kind, fragments};
use crate::forward::{encap, flow_notes, fragment};
use crate::global::Outcome;
use crate::lb::Search;
use crate::nat::{masquerade, mesh, related_dispatch};
use crate::observe::{counters, ends, trace};
use crate::packet::{L3, Packet};
use crate::reply::{ingress_address, neighbour, reject};
use crate::scratch::Context;
use crate::{config, flow_cache, ip, maps, policy, route};

#[classifier]
#[inline(always)]
pub fn tc_underlay_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.as_ptr().cast());
    // SAFETY: the only call of this packet program.
    let Some(cx) = (unsafe { maps::begin_packet() }) else {
        return TCX_NEXT;
    };
    let length = packet.len();
    trace::enter(cx, packet, Program::UnderlayIngress);
    flow_notes::clear(cx);
    ends::clear(cx);
    let outcome = handle(cx, packet);
    flow_cache::finish(cx, packet, Program::UnderlayIngress, outcome);
    trace::leave(cx, packet, Program::UnderlayIngress, length, outcome);
    counters::finish(cx, packet, Program::UnderlayIngress, length, outcome)
}

#[inline(always)]
fn handle(cx: &mut Context, packet: Packet) -> Outcome {
    if !packet.is_from_vxlan_device() {
        if is_of_vlan(packet)? {
            return Ok(Verdict::Pass);
        }
        fragment::strip_sent(packet)?;
        if !is_vxlan(cx, packet) {
            return from_outside(cx, packet);
        }
        // An interface on top of this one (macvlan) may have the frame's MAC address. Its own
        // program comes next.
        if !packet.is_for_host()
            || (cx.has_ipsec()
                && ip::parse(packet, &mut cx.parsed).is_ok()
                && policy::is_left_to_ipsec(cx, packet))
        {
            return Ok(Verdict::Pass);
        }
    }
    decapsulate(cx, packet)
}

#[inline(always)]
fn is_vxlan(cx: &mut Context, packet: Packet) -> bool {
    packet.make_linear(ip::encap_len() + L3);
    encap::is_for_this_node(packet, &mut cx.notes.outer.node)
}

/// Handles a packet that is not VXLAN.
#[inline(always)]
fn from_outside(cx: &mut Context, packet: Packet) -> Outcome {
    if let Err(reason) = ip::parse(packet, &mut cx.parsed) {
        return unparsed(cx, packet, reason);
    }
    if is_wireguard(cx) {
        return Ok(Verdict::Pass);
    }
    if let Some(outcome) = at_link_layer(cx, packet) {
        return outcome;
    }
    if let Some(outcome) = flow_cache::forward(cx, packet, false) {
        return outcome;
    }
    if policy::is_left_to_ipsec(cx, packet) {
        return Ok(Verdict::Pass);
    }
    if cx.tuple.proto == ipproto::UDP {
        policy::check_transit(cx, packet, true)?;
    }
    let port = mesh::port::of_packet(cx);
    if let Some(outcome) = port
        .as_ref()
        .and_then(|port| mesh::relay_packet(cx, packet, port))
    {
        return outcome;
    }
    Search::reset(cx);
    ends::from_underlay(cx, packet.len(), MASQUERADE_VNI);
    let outcome = if let Some(port) = port {
        to_port(cx, packet, &port.published)
    } else if maps::is_local_address(cx, &cx.tuple.dst) {
        if cx.is_related() {
            return related_dispatch::from_outside(cx, packet);
        }
        masquerade::reply(cx, packet, MASQUERADE_VNI).unwrap_or_else(|| to_closed_port(cx, packet))
    } else if let Some(published) = at_new_address(cx, packet) {
        conntrack::locate(cx, Kind::Port, INGRESS_FORWARD_VNI);
        mesh::from_client(cx, packet, published)
    } else {
        return match policy::check_forwarded(cx, packet) {
            Ok(()) => Ok(Verdict::Pass),
            Err(reason) => reject::forbidden(cx, packet, reason),
        };
    };
    if cx.fragment && outcome == Ok(Verdict::Pass) {
        fragments::forget(cx);
    }
    outcome
}

/// Whether a datagram is one of the encrypted tunnel from another node, which has the same port at both
/// ends. A download has one for each segment.
#[inline(always)]
fn is_wireguard(cx: &Context) -> bool {
    let tuple = &cx.tuple;
    tuple.proto == ipproto::UDP
        && tuple.sport_be == tuple.dport_be
        && tuple.dport_be != 0
        && !cx.fragment
        && config::is_data_path_addr(0, &tuple.dst)
        && maps::peer_flags(cx, &tuple.src) >> PEER_PORT_SHIFT
            == u16::from_be(tuple.dport_be).into()
}

#[inline(always)]
fn unparsed(cx: &mut Context, packet: Packet, reason: DropReason) -> Outcome {
    if cx.has_ingress_address() && packet.protocol_be() == eth::ARP_BE {
        return ingress_address::arp(cx, packet);
    }
    policy::check_unparsed(cx, reason)?;
    policy::check_transit(cx, packet, true)
}

/// Neighbour discovery for an ingress address, and its frames that a switch floods to all nodes.
#[inline(always)]
fn at_link_layer(cx: &mut Context, packet: Packet) -> Option<Outcome> {
    if !cx.has_ingress_address() {
        return None;
    }
    if neighbour::is_discovery(cx) {
        return ingress_address::discovery(cx, packet);
    }
    (!packet.is_for_host() && ingress_address::is_destination(cx)).then_some(Ok(Verdict::Pass))
}

/// Handles a packet to one of the node's addresses that is for no published port and no flow.
#[inline(always)]
fn to_closed_port(cx: &mut Context, packet: Packet) -> Outcome {
    if cx.has_ingress_address() && ingress_address::is_destination(cx) {
        policy::check_bans(cx)?;
        return ingress_address::unpublished(cx, packet);
    }
    to_host(cx, packet)
}

/// Handles a packet for a published port, whose flow [`mesh::relay_packet`] has looked for. A task may
/// have sent from that port, and this may be its reply.
#[inline(always)]
fn to_port(cx: &mut Context, packet: Packet, published: &PublishedValue) -> Outcome {
    let is_connection = cx.tuple.proto == ipproto::TCP && conntrack::found(cx).is_some();
    if !is_connection && masquerade::may_be_reply(cx, true) {
        if let Some(outcome) = masquerade::reply(cx, packet, MASQUERADE_VNI) {
            return outcome;
        }
        conntrack::locate(cx, Kind::Port, INGRESS_FORWARD_VNI);
    }
    if !is_connection {
        to_host(cx, packet)?;
    }
    mesh::from_client(cx, packet, published)
}

/// Lets a packet without a flow pass. During an upgrade its flow may not have been copied yet, and a
/// reset would end its connection.
#[inline(always)]
fn to_host(cx: &mut Context, packet: Packet) -> Outcome {
    if cx.is_converting()
        && mesh::probe::is_mid_connection(cx)
        && !conntrack::has_host_socket(cx, packet)
    {
        return Err(DropReason::NoFlow);
    }
    Ok(Verdict::Pass)
}

/// Whether the interface of a VLAN gets the frame next. A tag that only gives a priority is
/// removed.
#[inline(always)]
fn is_of_vlan(packet: Packet) -> Result<bool, DropReason> {
    if packet.is_tagged() && packet.vlan() == 0 {
        packet.remove_tag()?;
        if packet.is_tagged() && packet.vlan() == 0 {
            // The kernel would remove any number of such tags, and no program would have seen what
            // is behind them.
            return Err(DropReason::Protocol);
        }
    }
    Ok(packet.is_tagged())
}

/// The published port that a packet is for at an address that the node has got so lately that the
/// agent's table does not have it. The node's stack would refuse it. The loopback addresses are the
/// node's, too, but only for its own processes. The FIB lookup does not tell an own address from one
/// without a route, which that of an ipvlan container may be.
#[inline(always)]
fn at_new_address(cx: &Context, packet: Packet) -> Option<&'static PublishedValue> {
    let tuple = &cx.tuple;
    let is_own = maps::is_published(cx, tuple.proto, tuple.dport_be)
        && !tuple.dst.is_loopback()
        && packet.is_for_host()
        && route::is_own(cx, packet, &tuple.dst)
        && !maps::is_on_list(cx, SUB_INTERFACES, &tuple.dst);
    is_own.then(|| maps::published_at(cx, &tuple.dst, tuple.proto, tuple.dport_be))?
}
