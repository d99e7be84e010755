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
    ENDPOINT_HOST, FLOW_REPLY, FlowValue, GATEWAY_VNI, INGRESS_VNI, InterfaceValue, MASQUERADE_VNI,
    NET_ADMIN,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::host_access;
use crate::conntrack::{self, Nat, related, rewrite, snat_ports, snat_preferred};
use crate::forward::{deliver, host_route, path_mtu};
use crate::global::{Outcome, global};
use crate::packet::{Packet, Parsed};
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::{maps, policy, route};

/// Whether a packet is masqueraded. Without ports it would take what the node's own tunnel to the
/// same peer receives, and to a node it would come from a trusted address.
#[inline(always)]
fn is_carried(parsed: &Parsed, sender: &InterfaceValue) -> bool {
    let dst = &parsed.tuple.dst;
    if parsed.is_portless() {
        return sender.flags & NET_ADMIN != 0
            && !maps::is_peer(dst)
            && maps::node(dst).is_none()
            && !maps::is_own_node(dst);
    }
    !ipproto::is_icmp(parsed.tuple.proto) || parsed.icmp_kind == icmp::ECHO_REQUEST
}

/// Handles a packet from a task to the outside, or from a process of this node to a published port.
#[global(masquerade_outgoing)]
pub fn outgoing(packet: Packet, parsed: &mut Parsed, vni: u32, sender: &InterfaceValue) -> Outcome {
    if !is_carried(parsed, sender) {
        return Err(DropReason::Protocol);
    }
    if parsed.ttl <= 1 && !maps::is_own_node(&parsed.tuple.dst) {
        return Err(DropReason::TtlExpired); // before a flow is created
    }
    let is_own = sender.flags & ENDPOINT_HOST != 0;
    if !is_own && let Err(reason) = policy::check_outgoing(parsed, sender) {
        return reject::forbidden(packet, parsed, reason);
    }
    let scratch = conntrack::scratch()?;
    let opens = parsed.tuple.proto != ipproto::TCP || tcp::is_syn(parsed.tcp_flags);
    let is_remembered = conntrack::lookup_forward::<Nat>(scratch, parsed, vni);
    let is_known = is_remembered
        && !is_outdated(packet, opens)
        && !(opens && is_rerouted(packet, parsed, sender, &scratch.this.value));
    if !is_known {
        if !opens && (is_remembered || is_for_own_published_port(parsed, is_own)) {
            return reject::send(packet, parsed, Sender::Task);
        }
        if !opens {
            // The connection is unknown, so its former source port is unknown too. With another
            // port the server would reply with a reset.
            return Err(DropReason::NoFlow);
        }
        match prepare_flow(packet, parsed, sender) {
            Err(DropReason::NoBackend) => return reject::send(packet, parsed, Sender::Task),
            // A task has a route for IPv6 whether or not its node has one.
            Err(DropReason::NoRoute) if parsed.is_v6 => return reject::no_route(packet, parsed),
            chosen => chosen?,
        }
        conntrack::create::<Nat>(packet, scratch, parsed)?;
    }
    let value = &scratch.this.value;
    if value.vni != MASQUERADE_VNI {
        if is_known && !host_access::is_still_allowed(packet) {
            return Err(DropReason::NotAllowed);
        }
        let to = host_access::destination(value)?;
        if !to.is_local() && path_mtu::is_too_long(packet, parsed, INGRESS_VNI, &to.node)? {
            return path_mtu::reject(packet, parsed, INGRESS_VNI, &to.node, Sender::Task);
        }
        rewrite::translate(packet, parsed)?;
        return host_access::deliver(packet, parsed, value.vni, to);
    }
    rewrite::translate(packet, parsed)?;
    deliver::to_outside(packet, parsed, Verdict::MasqueradeOut)
}

/// Whether a packet is for a published port of this node. Without a flow its connection has lost
/// its backend, or is from before an upgrade.
#[inline(always)]
fn is_for_own_published_port(parsed: &Parsed, is_own: bool) -> bool {
    let tuple = &parsed.tuple;
    if is_own {
        return !snat_ports::is_in_range(tuple.dport_be); // otherwise a process replies to a task
    }
    maps::is_own_node(&tuple.dst) && maps::is_published(tuple.proto, tuple.dport_be)
}

/// Whether the known flow in the scratch memory leads nowhere any more: its backend is gone, or an
/// address has moved to this node or away from it. `opens`: the packet may begin a new flow.
#[global]
fn is_outdated(packet: Packet, opens: bool) -> bool {
    let Ok(scratch) = conntrack::scratch() else {
        return false;
    };
    let FlowEntry { key, value } = &scratch.this;
    if value.vni != MASQUERADE_VNI {
        return host_access::is_outdated(packet, scratch, opens);
    }
    // An address may come back to its interface at once, and connections outlive that.
    (opens && !maps::is_local_address(&value.src)) || maps::is_local_address(&key.dst)
}

/// Whether the node would send the packet from another address than the flow has, because the route
/// to its destination has changed. The next router may refuse the old address. A TCP connection
/// cannot change its address, so this is only for packets that may begin a flow.
#[inline(always)]
fn is_rerouted(
    packet: Packet,
    parsed: &Parsed,
    sender: &InterfaceValue,
    value: &FlowValue,
) -> bool {
    value.vni == MASQUERADE_VNI
        && sender.snat_addr.is_none()
        && route::source(packet, &parsed.tuple).is_ok_and(|src| *src != value.src)
}

/// Writes the translation of a new flow into the scratch memory.
#[inline(always)]
fn prepare_flow(
    packet: Packet,
    parsed: &Parsed,
    sender: &InterfaceValue,
) -> Result<(), DropReason> {
    if sender.flags & ENDPOINT_HOST != 0 || maps::is_own_node(&parsed.tuple.dst) {
        return host_access::prepare_flow(packet);
    }
    prepare_outbound(packet, parsed, sender)
}

#[global]
fn prepare_outbound(
    packet: Packet,
    parsed: &Parsed,
    sender: &InterfaceValue,
) -> Result<(), DropReason> {
    policy::check_masquerade_destination(&parsed.tuple.dst)?;
    let (mut src, scratch) = (route::source(packet, &parsed.tuple)?, conntrack::scratch()?);
    // A route of the host through a container serves only the containers that may reach that one.
    if host_route::router(GATEWAY_VNI).is_some()
        && host_route::router(sender.vni).is_none_or(|router| policy::is_restricted(router))
    {
        return Err(DropReason::NoRoute);
    }
    if !sender.snat_addr.is_none() {
        src = &sender.snat_addr;
        if !maps::is_local_address(src) {
            return Err(DropReason::NoRoute);
        }
    }
    scratch.begin(MASQUERADE_VNI);
    scratch.this.value.src = *src;
    Ok(())
}

/// Handles a reply in a masqueraded flow. Returns `None` if the packet is not one. `vni` is
/// [`MASQUERADE_VNI`] for packets from the outside; for others it is the network of the task or
/// node that replies.
#[global(masquerade_reply)]
pub fn reply(packet: Packet, parsed: &mut Parsed, vni: u32) -> Option<Outcome> {
    if parsed.is_related() {
        return related_reply(packet, parsed, vni);
    }
    let is_from_outside = vni == MASQUERADE_VNI;
    let may_be_kept = is_from_outside && parsed.tuple.proto == ipproto::UDP;
    let has_own_port =
        parsed.has_ports() && (may_be_kept || snat_ports::may_be_allocated(parsed.tuple.dport_be));
    if !(has_own_port || (is_from_outside && parsed.is_portless())) {
        return None;
    }
    if !conntrack::lookup_reply::<Nat>(conntrack::scratch().ok()?, parsed, vni) {
        return None;
    }
    if may_be_kept && snat_preferred::is_kept_port_superseded(packet) {
        return None;
    }
    Some(
        rewrite::translate(packet, parsed)
            .and_then(|()| deliver::to_task(packet, parsed, Verdict::MasqueradeIn)),
    )
}

/// Translates an ICMP error or a later fragment that belongs to the replies of a masqueraded flow,
/// and delivers it to the task. Returns `None` if the flow is unknown.
#[inline(always)]
pub fn related_reply(packet: Packet, parsed: &mut Parsed, vni: u32) -> Option<Outcome> {
    match related::translate::<Nat>(packet, parsed, vni, FLOW_REPLY) {
        Ok(false) => None,
        Ok(true) => Some(deliver::to_task(packet, parsed, Verdict::MasqueradeIn)),
        Err(reason) => Some(Err(reason)),
    }
}
