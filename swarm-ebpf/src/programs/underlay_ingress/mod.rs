//! What arrives from outside of the overlay, through any interface.
//!
//! - a packet of a cached flow follows the one before it (`flow_cache`);
//! - VXLAN to this node's data path address: from peers only, through an interface that leads to
//!   them, and from a peer only what an endpoint behind it may have sent; decapsulated and
//!   delivered, replies translated back to their VIP; forwarded and returned packets of published
//!   ports by their reserved network;
//! - to one of this node's addresses: replies in masqueraded flows, then published ports that no
//!   process of the node has;
//! - everything else is not ours and passes, unless the host would forward it into the overlay
//!   (`transit`) or to a port whose policy forbids it.
//!
//! What an IPsec policy of the host does not admit is left to the kernel (`route::ipsec`).

mod decap;

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_abi::allow_list::SUB_INTERFACES;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::MASQUERADE_VNI;
use swarm_abi::verdict::{DropReason, Program, Verdict};

use self::decap::decapsulate;
use crate::conntrack::fragments;
use crate::forward::fragment;
use crate::global::Outcome;
use crate::lb::Search;
use crate::nat::{masquerade, mesh, related_dispatch};
use crate::observe::{counters, ends, trace};
use crate::packet::{Packet, Parsed};
use crate::reply::reject;
use crate::{config, flow_cache, ip, maps, matrix, policy, route};

#[classifier]
#[inline(always)]
pub fn tc_underlay_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.skb.skb);
    maps::begin_packet();
    if let Some(action) = flow_cache::forward(packet, Program::UnderlayIngress) {
        return action;
    }
    let length = packet.len();
    trace::enter(packet, Program::UnderlayIngress);
    ends::clear();
    let outcome = handle(packet);
    matrix::count(packet, Program::UnderlayIngress, outcome);
    flow_cache::learn(packet, outcome);
    trace::leave(packet, Program::UnderlayIngress, length, outcome);
    counters::finish(packet, Program::UnderlayIngress, length, outcome)
}

#[inline(always)]
fn handle(packet: Packet) -> Outcome {
    Search::reset();
    let parsed = Parsed::current()?;
    if !packet.is_from_vxlan_device()
        && let Some(outcome) = unless_vxlan(packet, parsed).transpose()
    {
        return outcome;
    }
    decapsulate(packet, parsed)
}

/// Handles a packet of an interface of the host. `None` if it is VXLAN for this node.
#[inline(always)]
fn unless_vxlan(packet: Packet, parsed: &mut Parsed) -> Result<Option<Verdict>, DropReason> {
    if is_of_vlan(packet)? {
        return Ok(Some(Verdict::Pass));
    }
    fragment::strip_sent(packet)?;
    if let Err(reason) = ip::parse(packet, parsed) {
        policy::check_unparsed(parsed, reason)?;
        return policy::check_transit(packet, true).map(Some);
    }
    if policy::is_left_to_ipsec(packet, parsed) {
        return Ok(Some(Verdict::Pass));
    }
    let tuple = &parsed.tuple;
    if tuple.proto == ipproto::UDP
        && tuple.dport_be == config::data_path_port_be()
        && config::is_data_path_addr(0, &tuple.dst)
        && !parsed.fragment
    {
        // An interface on top of this one (macvlan) may have the frame's MAC address. Its own
        // program comes next.
        return Ok((!packet.is_for_host()).then_some(Verdict::Pass));
    }
    if parsed.tuple.proto == ipproto::UDP {
        policy::check_transit(packet, true)?;
    }
    to_address(packet, parsed).map(Some)
}

/// Handles a packet that is not VXLAN.
#[inline(always)]
fn to_address(packet: Packet, parsed: &mut Parsed) -> Outcome {
    if let Some(outcome) = mesh::follow_decision(packet, parsed) {
        return outcome;
    }
    ends::from_underlay(packet.len(), parsed, MASQUERADE_VNI);
    if maps::is_local_address(&parsed.tuple.dst) {
        if parsed.is_related() {
            return related_dispatch::from_outside(packet, parsed);
        }
        if let Some(outcome) = masquerade::reply(packet, parsed, MASQUERADE_VNI) {
            return outcome;
        }
    } else if !is_for_new_address(packet, parsed) {
        return match policy::check_forwarded(packet, parsed) {
            Ok(()) => Ok(Verdict::Pass),
            Err(reason) => reject::forbidden(packet, parsed, reason),
        };
    }
    let tuple = &parsed.tuple;
    let outcome = match maps::published_at(&tuple.dst, tuple.proto, tuple.dport_be) {
        Some(published) => mesh::from_client(packet, parsed, published),
        None => Ok(Verdict::Pass),
    };
    if parsed.fragment && outcome == Ok(Verdict::Pass) {
        fragments::forget(parsed);
    }
    outcome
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

/// Whether a packet is for a published port at an address that the node has got so lately that the
/// agent's table does not have it. The node's stack would refuse it. The loopback addresses are the
/// node's, too, but only for its own processes. The FIB lookup does not tell an own address from one
/// without a route, which that of an ipvlan container may be.
#[inline(always)]
fn is_for_new_address(packet: Packet, parsed: &Parsed) -> bool {
    maps::is_published(parsed.tuple.proto, parsed.tuple.dport_be)
        && !parsed.tuple.dst.is_loopback()
        && packet.is_for_host()
        && route::is_own(packet, &parsed.tuple.dst)
        && !maps::is_on_list(SUB_INTERFACES, &parsed.tuple.dst)
}
