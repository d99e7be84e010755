//! Masquerading: packets from tasks to the outside get the node's address as source. Supported are
//! TCP, UDP and ICMP echo.
//!
//! The source address is the one that the node's own packets to the same destination have. The
//! source port is from a range that Linux does not use for the node's own connections, unless UDP
//! keeps its own (`snat_preferred`). Packets to the node's own addresses are masqueraded as well
//! (see `host_access`).

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::flow::FlowEntry;
use swarm_common::hdr::{icmp, ipproto, tcp};
use swarm_common::maps::{FLOW_REPLY, FlowValue, INGRESS_VNI, MASQUERADE_VNI};
use swarm_common::verdict::{DropReason, Verdict};

use super::host_access;
use crate::conntrack::{self, Nat, Scratch, related, rewrite, snat_ports, snat_preferred};
use crate::forward::{deliver, path_mtu};
use crate::ip::{Family, Ip};
use crate::packet::{Packet, Parsed};
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::{maps, policy, route};

/// Handles a packet from a task to the outside, or from a process of this node to a published port
/// (`is_own`).
#[inline(always)]
pub fn outgoing(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
    is_own: bool,
) -> Result<Verdict, DropReason> {
    let proto = parsed.tuple.proto;
    let carried = proto == ipproto::TCP
        || proto == ipproto::UDP
        || (proto == Ip::ICMP && parsed.icmp_kind == icmp::ECHO_REQUEST);
    if !carried {
        return Err(DropReason::Protocol);
    }
    if parsed.ttl <= 1 && !maps::is_own_node(parsed.tuple.dst) {
        return Err(DropReason::TtlExpired); // before a flow is created
    }
    let scratch = conntrack::scratch()?;
    let opens = proto != ipproto::TCP || tcp::is_syn(parsed.tcp_flags);
    let is_remembered = conntrack::lookup_forward::<Nat>(scratch, parsed, vni);
    let is_known = is_remembered
        && is_outdated(packet.skb(), opens.into()) == 0
        && !(opens && is_rerouted(packet, parsed, &scratch.this.value));
    if !is_known {
        if !opens && (is_remembered || is_for_own_published_port(parsed, is_own)) {
            return reject::send(packet, parsed, Sender::Task);
        }
        if !opens {
            // The connection is unknown, so its former source port is unknown too. With another
            // port the server would reply with a reset.
            return Err(DropReason::NoFlow);
        }
        match prepare_flow(packet, scratch, parsed, is_own) {
            Err(DropReason::NoBackend) => return reject::send(packet, parsed, Sender::Task),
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
        if !to.node.is_none() && path_mtu::is_too_long(packet, parsed, INGRESS_VNI, to.node)? {
            return path_mtu::reject(packet, parsed, INGRESS_VNI, to.node, Sender::Task);
        }
        rewrite::translate(packet, parsed, value)?;
        return host_access::deliver(packet, parsed, value.vni, &to);
    }
    rewrite::translate(packet, parsed, value)?;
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
    maps::is_own_node(tuple.dst) && maps::is_published(tuple.proto, tuple.dport_be)
}

/// Whether the known flow in the scratch memory leads nowhere any more: its backend is gone, or an
/// address has moved to this node or away from it. `opens`: the packet may begin a new flow. A
/// global BPF function, so that it has a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_outdated(skb: *mut __sk_buff, opens: u32) -> u32 {
    let (packet, opens) = (Packet::new(black_box(skb)), black_box(opens) != 0);
    let Ok(scratch) = conntrack::scratch() else {
        return 0;
    };
    let FlowEntry { key, value } = &scratch.this;
    if value.vni != MASQUERADE_VNI {
        return host_access::is_outdated(packet, scratch, opens).into();
    }
    // An address may come back to its interface at once, and connections outlive that.
    let is_lost = opens && !maps::is_local_address(value.src);
    u32::from(is_lost || maps::is_local_address(key.dst))
}

/// Whether the node would send the packet from another address than the flow has, because the route
/// to its destination has changed. The next router may refuse the old address. A TCP connection
/// cannot change its address, so this is only for packets that may begin a flow.
#[inline(always)]
fn is_rerouted(packet: Packet, parsed: &Parsed, value: &FlowValue) -> bool {
    value.vni == MASQUERADE_VNI
        && route::source(packet, &parsed.tuple).is_ok_and(|src| src != value.src)
}

/// Writes the translation of a new flow into the scratch memory.
#[inline(always)]
fn prepare_flow(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    is_own: bool,
) -> Result<(), DropReason> {
    if is_own || maps::is_own_node(parsed.tuple.dst) {
        return host_access::prepare_flow(packet);
    }
    let tuple = &parsed.tuple;
    policy::check_masquerade_destination(tuple.dst)?;
    let src = route::source(packet, tuple)?;
    let ports_be = (tuple.sport_be, tuple.dport_be);
    scratch.translate_to(MASQUERADE_VNI, (src, tuple.dst), ports_be);
    Ok(())
}

/// Handles a reply in a masqueraded flow. Returns `None` if the packet is not one. `vni` is
/// [`MASQUERADE_VNI`] for packets from the outside; for others it is the network of the task or
/// node that replies.
#[inline(always)]
pub fn reply(packet: Packet, parsed: &mut Parsed, vni: u32) -> Option<Result<Verdict, DropReason>> {
    if parsed.is_related() {
        return related_reply(packet, parsed, vni);
    }
    let port_be = parsed.tuple.dport_be;
    let may_be_kept = vni == MASQUERADE_VNI && parsed.tuple.proto == ipproto::UDP;
    if !(may_be_kept || snat_ports::may_be_allocated(port_be)) || !parsed.has_ports() {
        return None;
    }
    let scratch = match conntrack::scratch() {
        Ok(scratch) => scratch,
        Err(reason) => return Some(Err(reason)),
    };
    if !conntrack::lookup_reply::<Nat>(scratch, parsed, vni) {
        return None;
    }
    if may_be_kept && snat_preferred::is_kept_port_superseded(packet) {
        return None;
    }
    let translated = rewrite::translate(packet, parsed, &scratch.this.value);
    let delivered = translated.and_then(|()| deliver::to_task(packet));
    Some(delivered.map(|()| Verdict::MasqueradeIn))
}

/// Translates an ICMP error or a later fragment that belongs to the replies of a masqueraded flow,
/// and delivers it to the task. Returns `None` if the flow is unknown.
#[inline(always)]
pub fn related_reply(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
) -> Option<Result<Verdict, DropReason>> {
    match related::translate::<Nat>(packet, parsed, vni, FLOW_REPLY) {
        Ok(false) => None,
        Ok(true) => Some(deliver::to_task(packet).map(|()| Verdict::MasqueradeIn)),
        Err(reason) => Some(Err(reason)),
    }
}
