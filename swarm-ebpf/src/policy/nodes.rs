//! The policy for what leaves a task's networks: to the outside, and to any address of a node.
//!
//! Another node sees such a packet come from this node's address, and cannot tell who has sent it.
//! So this node judges it by the policy of the published port there, and the other node admits what
//! comes from a node. Both go by the map `nodes`, which they fill from the same assignments.

use swarm_abi::Addr;
use swarm_abi::hdr::tcp;
use swarm_abi::maps::{
    InterfaceValue, NODE_JUDGES, NODE_PROTECTED, NodeValue, PEER_NODES, PEER_OUTSIDE,
};
use swarm_abi::verdict::DropReason;

use super::flows;
use super::rules::{count, find_rule, traffic};
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::{config, maps, route};

/// Judges a packet by the egress policy of its sender.
#[inline(always)]
fn check_destination(cx: &Context, policy: u32, is_to_node: bool) -> Result<(), DropReason> {
    let peer = if is_to_node { PEER_NODES } else { PEER_OUTSIDE };
    let traffic = traffic(cx, policy, peer, cx.tuple.dport_be);
    if !count(cx, &traffic, find_rule(cx, &traffic, &cx.tuple.dst), true) {
        return Err(DropReason::EgressPolicy);
    }
    Ok(())
}

/// Judges a packet of `peer` by the policy of the published port that it is for.
#[inline(always)]
fn check_port(cx: &Context, port: &NodeValue, peer: u32) -> Result<(), DropReason> {
    let traffic = traffic(cx, port.policy, peer, port.target_port_be);
    if !count(cx, &traffic, find_rule(cx, &traffic, &cx.tuple.src), false) {
        return Err(DropReason::Policy);
    }
    Ok(())
}

/// Writes the policy of a port of the packet's protocol. Returns whether the address is a node's.
#[global(find_port_policy)]
pub(super) fn find_port(cx: &Context, addr: &Addr, port_be: u16, place: &mut NodeValue) -> bool {
    if !maps::is_own_node(cx, addr) {
        return maps::node_port(cx, addr, cx.tuple.proto, port_be, place);
    }
    if let Some(port) = maps::published_port(cx, cx.tuple.proto, port_be) {
        (place.policy, place.target_port_be) = (port.policy, port.target_port_be);
    }
    true
}

/// Judges a task's packet to the outside or to a node.
#[global]
pub fn check_outgoing(cx: &Context, sender: &InterfaceValue) -> Result<(), DropReason> {
    let mut port = NodeValue::default();
    let is_to_node = find_port(cx, &cx.tuple.dst, cx.tuple.dport_be, &mut port);
    if sender.egress_policy != 0 {
        check_destination(cx, sender.egress_policy, is_to_node)?;
    }
    // A reset begins no flow, and may end a connection that is forbidden now.
    if port.policy != 0 && cx.tcp_flags & (tcp::SYN | tcp::RST) != tcp::RST {
        check_port(cx, &port, sender.identity)?;
    }
    Ok(())
}

/// Judges what a task with an egress policy sends out of its network through a router.
#[global]
pub fn check_routed(
    cx: &mut Context,
    packet: Packet,
    sender: &InterfaceValue,
) -> Result<(), DropReason> {
    if !flows::is_routed_reply(cx, packet, sender) {
        let is_to_node = find_port(
            cx,
            &cx.tuple.dst,
            cx.tuple.dport_be,
            &mut NodeValue::default(),
        );
        check_destination(cx, sender.egress_policy, is_to_node)?;
        flows::note_outgoing(cx, sender.vni);
    }
    if cx.fragment {
        flows::note_fragment(cx, sender.vni);
    }
    Ok(())
}

/// Judges a packet that the host would forward, such as one of a virtual machine or of a VPN's
/// client. The host may masquerade it, and the other node would then take it for this node's.
#[global]
pub fn check_forwarded(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    let (tuple, mut port) = (&cx.tuple, NodeValue::default());
    if !maps::node_port(cx, &tuple.dst, tuple.proto, tuple.dport_be, &mut port)
        || port.policy == 0
        || !packet.is_for_host()
    {
        return Ok(());
    }
    // This node may be the router between two others.
    let is_from_node = maps::node(cx, &tuple.src).is_some()
        && route::back(cx, packet).is_ok()
        && cx.egress.ifindex == packet.ifindex();
    if is_from_node {
        return Ok(());
    }
    check_port(cx, &port, PEER_OUTSIDE)
}

/// Drops a first fragment that is too short to be judged by [`check_forwarded`]. The host would
/// reassemble its packet. `reason`: why it was not parsed.
#[inline(always)]
pub fn check_unparsed(cx: &Context, reason: DropReason) -> Result<(), DropReason> {
    if reason == DropReason::Truncated && cx.fragment && has_protected_port(cx, &cx.tuple.dst) {
        return Err(reason);
    }
    Ok(())
}

/// Whether an address is that of another node, where a published port has a policy.
#[inline(always)]
pub fn has_protected_port(cx: &Context, addr: &Addr) -> bool {
    maps::node(cx, addr).is_some_and(|flags| flags & NODE_PROTECTED != 0)
}

/// Who a client of a published port is to a policy: a node, if that has judged the packet.
#[global]
pub fn client_peer(cx: &Context, is_host_mode: bool) -> u32 {
    let (tuple, mut port) = (&cx.tuple, NodeValue::default());
    let is_judged = maps::node(cx, &tuple.src).is_some_and(|flags| flags & NODE_JUDGES != 0)
        && maps::node_port(cx, &tuple.dst, tuple.proto, tuple.dport_be, &mut port)
        && port.policy != 0;
    if is_judged || (!is_host_mode && is_between_data_paths(cx, &tuple.src, &tuple.dst)) {
        PEER_NODES
    } else {
        PEER_OUTSIDE
    }
}

/// Whether a packet goes from one node's data path address to another's. A node judges what it sends
/// to the mesh there, also while the store has no other addresses of it.
#[inline(always)]
fn is_between_data_paths(cx: &Context, src: &Addr, dst: &Addr) -> bool {
    (*src == config::announced_addr() || maps::is_peer(cx, src))
        && (config::is_data_path_addr(0, dst) || maps::is_peer(cx, dst))
}
