//! Which packets to a task with a policy are replies. Those pass without a rule.
//!
//! `policy_flows` has the flows that such tasks have begun. For TCP the task's own sockets count as
//! well, so a connection depends on no entry: it outlives an eviction, and the first rule.

use swarm_abi::flow::FiveTuple;
use swarm_abi::hdr::{icmp, ipproto, tcp};
use swarm_abi::maps::{FLOW_REPLY, FlowKey, InterfaceValue, PolicyFlow};

use crate::conntrack;
use crate::global::global;
use crate::maps::{self, POLICY_FLOWS};
use crate::packet::{Packet, Parsed};
use crate::scratch::{self, Slot};
use crate::socket::sk_lookup::Query;

/// Seconds after its last packet for which a flow other than TCP's gets replies, as in conntrack.
const TIMEOUT_S: u32 = 180;
/// The lowest source port that Linux gives to a connection by default.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

#[inline(always)]
fn live(key: &FlowKey) -> Option<&'static mut PolicyFlow> {
    // SAFETY: plain data. An element that is given to another key meanwhile costs one packet.
    let flow = unsafe { &mut *POLICY_FLOWS.get_ptr_mut(key)? };
    let is_live =
        key.proto == ipproto::TCP || conntrack::now_s().saturating_sub(flow.seen_s) <= TIMEOUT_S;
    is_live.then_some(flow)
}

/// Refreshes a flow that was begun in this direction, or begins it. One that the other side has
/// begun stays as it is, except at a SYN: the replies of a server must not keep a forbidden client
/// in.
#[inline(always)]
fn note(key: &FlowKey, is_outgoing: bool) {
    let (seen_s, is_outgoing) = (conntrack::now_s(), u32::from(is_outgoing));
    match live(key) {
        Some(flow) if flow.is_outgoing == is_outgoing => flow.seen_s = seen_s,
        Some(_) if key.proto != ipproto::TCP => {}
        // A full map evicts.
        _ => drop(maps::insert_lru(
            &POLICY_FLOWS,
            key,
            &PolicyFlow {
                seen_s,
                is_outgoing,
            },
            0,
        )),
    }
}

/// Notes a packet that a task with a policy sends to an endpoint.
#[global]
pub fn note_outgoing(parsed: &Parsed, vni: u32) {
    let may_begin = match parsed.tuple.proto {
        ipproto::TCP => tcp::is_syn(parsed.tcp_flags),
        ipproto::ICMP | ipproto::ICMPV6 => parsed.icmp_kind == icmp::ECHO_REQUEST,
        _ => !parsed.is_later_fragment,
    };
    if may_begin && let Some(key) = scratch::get(Slot::Temporary) {
        parsed.tuple.write_reversed_key(key, vni, FLOW_REPLY);
        note(key, true);
    }
}

/// Whether [`is_reply`] needs an entry to know that a client has begun the flow of this packet.
#[inline(always)]
pub(super) fn needs_entry(parsed: &Parsed) -> bool {
    if parsed.tuple.proto != ipproto::TCP {
        return !parsed.is_echo();
    }
    tcp::is_syn(parsed.tcp_flags) && !is_to_server_port(&parsed.tuple)
}

/// Whether the ports alone show that a segment is for a server.
#[inline(always)]
fn is_to_server_port(tuple: &FiveTuple) -> bool {
    let port = u16::from_be(tuple.dport_be);
    port < FIRST_EPHEMERAL_PORT && port < u16::from_be(tuple.sport_be)
}

/// Notes a first fragment that was admitted, so that the later ones are too.
#[global]
pub(super) fn note_fragment(parsed: &Parsed, vni: u32) {
    if let Some(key) = scratch::get(Slot::Temporary) {
        parsed.write_fragment_key(key, vni);
        note(key, false);
    }
}

/// Notes a SYN or a datagram that a task has received.
#[global]
pub(super) fn note_incoming(parsed: &Parsed, vni: u32) {
    if let Some(key) = scratch::get(Slot::Temporary) {
        parsed.tuple.write_key(key, vni, FLOW_REPLY);
        note(key, false);
    }
}

/// Whether a packet belongs to a flow that the task has begun.
#[global(is_policy_reply)]
pub(super) fn is_reply(packet: Packet, parsed: &Parsed, task: &InterfaceValue) -> bool {
    if tcp::is_syn(parsed.tcp_flags) || parsed.icmp_kind == icmp::ECHO_REQUEST {
        return false;
    }
    let (tuple, Some(key)) = (&parsed.tuple, scratch::get(Slot::Temporary)) else {
        return false;
    };
    tuple.write_key(key, task.vni, FLOW_REPLY);
    if let Some(flow) = live(key) {
        return flow.is_outgoing != 0;
    }
    let (ipproto::TCP, Some(query)) = (tuple.proto, scratch::get::<Query>(Slot::Temporary)) else {
        return false;
    };
    // Without a source port only a listener is found. A connection to its port is none of the
    // task's own, also if the server has closed it since.
    let mut is_received = |sport_be| {
        let query = query.set([&tuple.src, &tuple.dst], (sport_be, tuple.dport_be));
        query.is_received_in(packet.context(), ipproto::TCP, task.netns_id)
    };
    !is_to_server_port(tuple) && !is_received(0) && is_received(tuple.sport_be)
}

/// Whether a packet that a task sends to a router belongs to a flow that the other side has begun,
/// or follows a first fragment that was admitted.
#[global]
pub(super) fn is_routed_reply(packet: Packet, parsed: &Parsed, task: &InterfaceValue) -> bool {
    if tcp::is_syn(parsed.tcp_flags) || parsed.icmp_kind == icmp::ECHO_REQUEST {
        return false;
    }
    let (tuple, Some(key)) = (&parsed.tuple, scratch::get(Slot::Temporary)) else {
        return false;
    };
    if parsed.is_later_fragment {
        parsed.write_fragment_key(key, task.vni);
        return live(key).is_some();
    }
    tuple.write_reversed_key(key, task.vni, FLOW_REPLY);
    if let Some(flow) = live(key) {
        return flow.is_outgoing == 0;
    }
    let (ipproto::TCP, Some(query)) = (tuple.proto, scratch::get::<Query>(Slot::Temporary)) else {
        return false;
    };
    let (ends, context) = ([&tuple.dst, &tuple.src], packet.context());
    let listener = query.set(ends, (0, tuple.sport_be));
    listener.is_received_in(context, ipproto::TCP, task.netns_id)
        && (query.set(ends, (tuple.dport_be, tuple.sport_be)))
            .is_connected_in(context, task.netns_id)
}
