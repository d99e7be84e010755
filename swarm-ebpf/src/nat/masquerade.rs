//! Masquerading: packets from tasks to the outside get the node's address as source. Supported are
//! TCP, UDP and ICMP echo, and for tasks with `NET_ADMIN` protocols without ports, such as GRE
//! and ESP. Of those a node has one flow with each peer.
//!
//! The source address is the node's on the packet's route, unless the network names another. The
//! source port is from a range that Linux does not use for the node's own connections, unless UDP
//! keeps its own (`snat_preferred`). Packets to the node's own addresses are masqueraded as well
//! (see `host_access`).

use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::{icmp, ipproto, tcp};
use swarm_abi::maps::{
    ENDPOINT_HOST, FLOW_REPLY, GATEWAY_VNI, INGRESS_VNI, InterfaceValue, MASQUERADE_VNI, NET_ADMIN,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{host_access, unknown_connection};
use crate::conntrack::{self, Kind, related, rewrite, snat_ports, snat_preferred, table};
use crate::forward::{deliver, host_route, path_mtu};
use crate::global::{Outcome, global};
use crate::packet::Packet;
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::scratch::Context;
use crate::{maps, policy, route};

/// Whether a packet is masqueraded. Without ports it would take what the node's own tunnel to the
/// same peer receives, and to a node it would come from a trusted address.
#[inline(always)]
fn is_carried(cx: &Context, sender: &InterfaceValue) -> bool {
    let dst = &cx.tuple.dst;
    if cx.is_portless() {
        return sender.flags & NET_ADMIN != 0
            && !maps::is_peer(cx, dst)
            && maps::node(cx, dst).is_none()
            && !maps::is_own_node(cx, dst);
    }
    !ipproto::is_icmp(cx.tuple.proto) || cx.icmp_kind == icmp::ECHO_REQUEST
}

/// Handles a packet from a task to the outside, or from a process of this node to a published port.
#[global(masquerade_outgoing)]
pub fn outgoing(cx: &mut Context, packet: Packet, vni: u32, sender: &InterfaceValue) -> Outcome {
    if !is_carried(cx, sender) {
        return Err(DropReason::Protocol);
    }
    if cx.ttl <= 1 && !maps::is_own_node(cx, &cx.tuple.dst) {
        return Err(DropReason::TtlExpired); // before a flow is created
    }
    let is_own = sender.flags & ENDPOINT_HOST != 0;
    if !is_own && let Err(reason) = policy::check_outgoing(cx, sender) {
        return reject::forbidden(cx, packet, reason);
    }
    let opens = cx.tuple.proto != ipproto::TCP || tcp::is_syn(cx.tcp_flags);
    let is_remembered = conntrack::lookup_forward(cx, Kind::Nat, vni);
    let is_known = is_remembered
        && !is_outdated(cx, packet, opens)
        && !(opens && is_rerouted(cx, packet, sender));
    if !is_known {
        if !opens && (is_remembered || is_for_own_published_port(cx, is_own)) {
            return reject::send(cx, packet, Sender::Task);
        }
        if !opens {
            if unknown_connection::is_outbound(cx, packet, sender) {
                return reject::unknown_connection(cx, packet);
            }
            return Err(DropReason::NoFlow);
        }
        match prepare_flow(cx, packet, sender) {
            Err(DropReason::NoBackend) => {
                let woken = super::wake::by_own_node(cx, sender);
                return woken.unwrap_or_else(|| reject::send(cx, packet, Sender::Task));
            }
            // A task has a route for IPv6 whether or not its node has one.
            Err(DropReason::NoRoute) if cx.is_v6 => return reject::unreachable(cx, packet),
            Ok(false) => return reject::unreachable(cx, packet),
            chosen => drop(chosen?),
        }
        conntrack::create(cx, packet, Kind::Nat)?;
    }
    if cx.ct.this.value.vni != MASQUERADE_VNI {
        if is_known && !host_access::is_still_allowed(cx, packet) {
            return Err(DropReason::NotAllowed);
        }
        let to = host_access::destination(cx, &cx.ct.this.value)?;
        if !to.is_local() && path_mtu::is_too_long(cx, packet, INGRESS_VNI, &to.node)? {
            return path_mtu::reject(cx, packet, INGRESS_VNI, &to.node, Sender::Task);
        }
        rewrite::translate(cx, packet)?;
        return host_access::deliver(cx, packet, cx.ct.this.value.vni, to);
    }
    // The kernel reports a silent neighbour to the packet's source, which is the node by then.
    if is_known && conntrack::has_waited_for_reply(cx) && route::lacks_neighbour(cx, packet) {
        return reject::host_unreachable(cx, packet);
    }
    rewrite::translate(cx, packet)?;
    deliver::to_outside(cx, packet, Verdict::MasqueradeOut)
}

/// Whether a packet is for a published port of this node. Without a flow its connection has lost
/// its backend, or is from before an upgrade.
#[inline(always)]
fn is_for_own_published_port(cx: &Context, is_own: bool) -> bool {
    let tuple = &cx.tuple;
    if is_own {
        return !snat_ports::is_in_range(tuple.dport_be); // otherwise a process replies to a task
    }
    maps::is_own_node(cx, &tuple.dst) && maps::is_published(cx, tuple.proto, tuple.dport_be)
}

/// Whether the known flow in the scratch memory leads nowhere any more: its backend is gone, or an
/// address has moved to this node or away from it. `opens`: the packet may begin a new flow.
#[global]
fn is_outdated(cx: &mut Context, packet: Packet, opens: bool) -> bool {
    let FlowEntry { key, value } = &cx.ct.this;
    if value.vni != MASQUERADE_VNI {
        return host_access::is_outdated(cx, packet, opens);
    }
    // An address may come back to its interface at once, and connections outlive that.
    (opens && !maps::is_local_address(cx, &value.src)) || maps::is_local_address(cx, &key.dst)
}

/// Whether the node would send the packet from another address than the flow has, because the route
/// to its destination has changed. The next router may refuse the old address. A TCP connection
/// cannot change its address, so this is only for packets that may begin a flow.
#[inline(always)]
fn is_rerouted(cx: &mut Context, packet: Packet, sender: &InterfaceValue) -> bool {
    cx.ct.this.value.vni == MASQUERADE_VNI
        && sender.snat_addr.is_none()
        && route::with_source(cx, packet).is_ok()
        && cx.egress.src != cx.ct.this.value.src
}

/// Writes the translation of a new flow. Returns `false` if the node has no route.
#[inline(always)]
fn prepare_flow(
    cx: &mut Context,
    packet: Packet,
    sender: &InterfaceValue,
) -> Result<bool, DropReason> {
    if sender.flags & ENDPOINT_HOST != 0 || maps::is_own_node(cx, &cx.tuple.dst) {
        return host_access::prepare_flow(cx, packet).map(|()| true);
    }
    prepare_outbound(cx, packet, sender)
}

#[global]
fn prepare_outbound(
    cx: &mut Context,
    packet: Packet,
    sender: &InterfaceValue,
) -> Result<bool, DropReason> {
    policy::check_masquerade_destination(cx, &cx.tuple.dst)?;
    if route::with_source(cx, packet).is_err() {
        return Ok(false);
    }
    // A route of the host through a container serves only the containers that may reach that one.
    if host_route::router(cx, GATEWAY_VNI).is_some()
        && host_route::router(cx, sender.vni).is_none_or(|router| policy::is_restricted(router))
    {
        return Err(DropReason::NoRoute);
    }
    let mut src = &cx.egress.src;
    if !sender.snat_addr.is_none() {
        src = &sender.snat_addr;
        if !maps::is_local_address(cx, src) {
            return Err(DropReason::NoRoute);
        }
    }
    cx.ct.begin(MASQUERADE_VNI);
    cx.ct.this.value.src = *src;
    Ok(true)
}

/// Whether the packet has a destination port that a masqueraded flow may have.
#[inline(always)]
pub fn may_be_reply(cx: &Context, is_from_outside: bool) -> bool {
    let may_be_kept = is_from_outside && cx.tuple.proto == ipproto::UDP;
    (cx.has_ports() && (may_be_kept || snat_ports::may_be_allocated(cx.tuple.dport_be)))
        || (is_from_outside && cx.is_portless())
        || (cx.tcp_flags & (tcp::ACK | tcp::RST) != 0 && table::has_spilled())
}

/// Handles a reply in a masqueraded flow. Returns `None` if the packet is not one. `vni` is
/// [`MASQUERADE_VNI`] for packets from the outside; for others it is the network of the task or
/// node that replies.
#[global(masquerade_reply)]
pub fn reply(cx: &mut Context, packet: Packet, vni: u32) -> Option<Outcome> {
    if cx.is_related() {
        return related_reply(cx, packet, vni);
    }
    let is_from_outside = vni == MASQUERADE_VNI;
    let may_be_kept = is_from_outside && cx.tuple.proto == ipproto::UDP;
    if !may_be_reply(cx, is_from_outside) || !conntrack::lookup_reply(cx, Kind::Nat, vni) {
        return None;
    }
    if may_be_kept && snat_preferred::is_kept_port_superseded(cx, packet) {
        return None;
    }
    if may_be_kept && let Err(reason) = check_kept_port(cx) {
        return Some(Err(reason));
    }
    if !is_from_outside && !host_access::is_reply_allowed(cx) {
        return Some(Err(DropReason::NotAllowed));
    }
    let outcome = rewrite::translate(cx, packet)
        .and_then(|()| deliver::to_task(cx, packet, Verdict::MasqueradeIn));
    if outcome == Err(DropReason::EgressPolicy) && cx.tuple.proto != ipproto::TCP {
        // The server may also be a client of the task's published port, which the flow would hide.
        conntrack::remove(cx);
    }
    Some(outcome)
}

/// A flow that has kept its task's published port is no way around that port's bans and allow list.
#[global]
fn check_kept_port(cx: &Context) -> Result<(), DropReason> {
    let tuple = &cx.tuple;
    if tuple.dport_be != cx.ct.this.value.dport_be {
        return Ok(());
    }
    maps::published_at(cx, &tuple.dst, tuple.proto, tuple.dport_be).map_or(Ok(()), |port| {
        policy::check_bans(cx)?;
        policy::check_allow_list(cx, port)
    })
}

/// Translates an ICMP error or a later fragment that belongs to the replies of a masqueraded flow,
/// and delivers it to the task. Returns `None` if the flow is unknown.
#[inline(always)]
pub fn related_reply(cx: &mut Context, packet: Packet, vni: u32) -> Option<Outcome> {
    match related::translate(cx, packet, Kind::Nat, vni, FLOW_REPLY) {
        Ok(false) => None,
        Ok(true) => Some(deliver::to_task(cx, packet, Verdict::MasqueradeIn)),
        Err(reason) => Some(Err(reason)),
    }
}
