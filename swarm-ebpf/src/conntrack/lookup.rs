//! Looks up the flow of a packet, and updates its TCP state and its timestamp.

use swarm_abi::conntrack::{tcp_state, tcp_window, timeout};
use swarm_abi::hdr::{icmp, ipproto, tcp};
use swarm_abi::maps::{
    FLOW_DSR, FLOW_FORWARD, FLOW_REPLIED, FLOW_REPLY, FLOW_RST, FlowValue, MASQUERADE_VNI,
};

use super::ct_scratch::Scratch;
use super::table::{Kind, Port, read_established, read_unconfirmed};
use super::{confirm, forwarded, fragments, now_s, tcp_seq, unconfirmed};
use crate::observe::explain::Reason;
use crate::observe::service_stats;
use crate::packet::Parsed;

/// Looks up the flow of a packet from the side that opened the flow, and updates the flow's state.
/// The translation is in `scratch.this.value` afterwards.
///
/// Returns `false` if there is no such flow, or if the packet opens a new connection while the old
/// one is closing: the new connection may get another backend. A masqueraded connection keeps its
/// port in that case, because the server may still have the old connection in TIME_WAIT. Such a
/// server replies to the first SYN with an ACK, the task replies with a RST, which ends TIME_WAIT,
/// and the server accepts the task's second SYN if it comes from the same port.
#[inline(always)]
pub fn lookup_forward<K: Kind>(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> bool {
    parsed
        .tuple
        .write_key(&mut scratch.this.key, vni, FLOW_FORWARD);
    scratch.note_segment(parsed);
    let is_known = K::forward();
    if is_known && parsed.fragment {
        fragments::store_first(parsed, K::NUMBER);
    }
    is_known
}

/// Looks up the flow to which a packet is a reply, and updates the flow's state. An echo request is
/// never a reply, even if an echo request with the same identifier was sent in the opposite
/// direction.
#[inline(always)]
pub fn lookup_reply<K: Kind>(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> bool {
    if parsed.icmp_kind == icmp::ECHO_REQUEST {
        return false;
    }
    parsed
        .tuple
        .write_key(&mut scratch.this.key, vni, FLOW_REPLY);
    scratch.note_segment(parsed);
    let is_known = K::reply();
    if is_known && parsed.fragment {
        fragments::store_first(parsed, K::NUMBER);
    }
    is_known
}

#[inline(always)]
pub fn track_forward<K: Kind>(scratch: &mut Scratch) -> bool {
    let is_known = track_initiator::<K>(scratch);
    if is_known && is_forwarded::<K>(scratch) {
        scratch.this.unpack_forwarded();
    }
    is_known
}

/// Whether the entry that was read last is the only one of its flow.
#[inline(always)]
fn is_forwarded<K: Kind>(scratch: &Scratch) -> bool {
    K::NUMBER == Port::NUMBER && scratch.this.value.is_forwarded()
}

#[inline(always)]
fn track_initiator<K: Kind>(scratch: &mut Scratch) -> bool {
    let now_s = now_s();
    let tcp_flags = scratch.segment.flags;
    (scratch.is_reopened, scratch.is_unanswered) = (false, false);
    (scratch.may_be_new, scratch.was_found) = (false, true);
    scratch.may_move = scratch.this.key.proto == ipproto::UDP;
    // Tasks cannot spoof their addresses.
    let is_outside = K::NUMBER == Port::NUMBER;
    if let Some(entry) = read_established(K::established(), &mut scratch.this) {
        if is_forwarded::<K>(scratch) {
            forwarded::update(entry, false, now_s);
            return true;
        }
        if is_outside && tcp_seq::is_forged::<K>(scratch) {
            Reason::Forged.note_with(scratch.segment.seq, scratch.segment.acked);
            return true;
        }
        let state = scratch.this.value.state;
        scratch.is_reopened = !is_outside && tcp_state::is_reopened(state, tcp_flags, false);
        if !scratch.is_reopened {
            let state = tcp_state::after_forward(state, tcp_flags);
            update_established::<K>(scratch, entry, state, now_s);
            return true;
        }
        if !K::KEEPS_PORT {
            scratch.this.reverse_into(&mut scratch.other);
            confirm::close::<K>(scratch, 0, now_s);
        }
        return !K::KEEPS_PORT;
    }
    // Another CPU may establish the connection between the lookups in the two maps.
    let is_mid_connection = scratch.this.key.proto == ipproto::TCP && !tcp::is_syn(tcp_flags);
    if track_unconfirmed::<K>(scratch, is_outside, now_s) {
        return true;
    }
    scratch.was_found |= is_mid_connection;
    is_mid_connection && read_established(K::established(), &mut scratch.this).is_some()
}

/// The part of [`track_forward`] for a flow that is not established.
#[inline(always)]
fn track_unconfirmed<K: Kind>(scratch: &mut Scratch, is_outside: bool, now_s: u32) -> bool {
    let tcp_flags = scratch.segment.flags;
    let Some(entry) = read_unconfirmed(K::unconfirmed(), &mut scratch.this) else {
        scratch.was_found = false;
        return false;
    };
    if is_forwarded::<K>(scratch) {
        return forwarded::track_unconfirmed(scratch, entry, now_s);
    }
    scratch.this.reverse_into(&mut scratch.other);
    let Some(reply) = read_unconfirmed(K::unconfirmed(), &mut scratch.other) else {
        return false;
    };
    let proto = scratch.this.key.proto;
    let before = scratch.this.value.state | scratch.other.value.state;
    scratch.is_reopened = tcp_state::is_reopened(before, tcp_flags, is_outside);
    // The reply direction may have been given to another flow.
    if !scratch.other.value.is_reply_to(&scratch.this.key)
        || timeout::is_stale(&scratch.other.value, proto, now_s)
        || (K::KEEPS_PORT && scratch.is_reopened)
    {
        return false;
    }
    let before = if scratch.is_reopened { 0 } else { before };
    if tcp::is_syn(tcp_flags) {
        tcp_seq::note_syn(scratch, entry, reply, before, now_s);
    }
    // The XDP program leaves an unanswered SYN to tc, which has to find the same.
    if (is_outside && scratch.is_unanswered) || !tcp_seq::follows_reply(scratch, before) {
        return true;
    }
    let state =
        tcp_state::after_forward(before, tcp_flags) | tcp_state::implied_by_ack(before, tcp_flags);
    entry.touch(state, now_s);
    tcp_seq::acknowledge(entry, &scratch.segment);
    reply.touch(state, now_s);
    // The programs see one side only of a connection that the node's own stack has, and an off-path
    // sender could invent any number of them.
    let is_of_host = K::NUMBER == Port::NUMBER && scratch.this.value.vni == MASQUERADE_VNI;
    if !is_of_host && tcp_state::confirms(state, proto, tcp_flags) {
        tcp_seq::acknowledge(&mut scratch.this.value, &scratch.segment);
        confirm::confirm::<K>(scratch, state, now_s);
    }
    true
}

#[inline(always)]
pub fn track_reply<K: Kind>(scratch: &mut Scratch) -> bool {
    let now_s = now_s();
    let tcp_flags = scratch.segment.flags;
    if let Some(entry) = read_established(K::established(), &mut scratch.this) {
        let state = tcp_state::after_reply(scratch.this.value.state, tcp_flags);
        update_established::<K>(scratch, entry, state, now_s);
        return true;
    }
    let Some(entry) = read_unconfirmed(K::unconfirmed(), &mut scratch.this) else {
        return false;
    };
    let state = scratch.this.value.state;
    if timeout::is_stale(&scratch.this.value, scratch.this.key.proto, now_s) {
        return false;
    }
    if tcp_state::is_closed(state) && tcp::is_syn_or_rst(tcp_flags) {
        // This is a reply in a newer connection with the same 5-tuple that is not translated, so
        // the closed flow is obsolete.
        unconfirmed::remove::<K>(&scratch.this.key);
        return false;
    }
    let awaits_reply = scratch.this.key.proto == ipproto::TCP && state & FLOW_REPLIED == 0;
    if awaits_reply
        && !tcp_window::is_valid_first_reply(
            tcp_flags,
            scratch.segment.acked,
            scratch.this.value.acked,
        )
    {
        return true;
    }
    if tcp::is_syn_ack(tcp_flags) {
        service_stats::accepted(scratch.segment.acked);
        // The client's next segment has to acknowledge this one.
        scratch.this.reverse_into(&mut scratch.other);
        if let Some(forward) = K::unconfirmed().get_ptr_mut(&scratch.other.key) {
            // SAFETY: plain data; should the element be given to another key meanwhile, then that
            // one is not established at its next packet.
            unsafe { (*forward).acked = scratch.segment.seq };
        }
    }
    entry.touch(tcp_state::after_reply(state, tcp_flags), now_s);
    tcp_seq::acknowledge(entry, &scratch.segment);
    true
}

/// Looks up the flow with the key in `scratch.this` without changing its state.
#[inline(always)]
pub fn find<K: Kind>(scratch: &mut Scratch) -> bool {
    scratch.was_found = true;
    let is_found = read_established(K::established(), &mut scratch.this).is_some()
        || read_unconfirmed(K::unconfirmed(), &mut scratch.this).is_some();
    if is_found && is_forwarded::<K>(scratch) {
        scratch.this.unpack_forwarded();
    }
    is_found
}

/// Looks up the flow that a reply belongs to by the key of the opposite direction, unless it is
/// established.
#[inline(always)]
pub fn find_unconfirmed_of_reply<K: Kind>(
    scratch: &mut Scratch,
    parsed: &Parsed,
    vni: u32,
) -> bool {
    (parsed.tuple).write_reversed_key(&mut scratch.this.key, vni, FLOW_FORWARD);
    let is_found = read_unconfirmed(K::unconfirmed(), &mut scratch.this).is_some();
    if is_found && is_forwarded::<K>(scratch) {
        scratch.this.unpack_forwarded();
    }
    is_found
}

/// Looks up the flow that has translated this SYN, if it has had no reply. Its forward entry is in
/// `scratch.this` afterwards.
#[inline(never)]
pub fn find_opening<K: Kind>(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> bool {
    (parsed.tuple).write_reversed_key(&mut scratch.this.key, vni, FLOW_REPLY);
    let is_found = read_unconfirmed(K::unconfirmed(), &mut scratch.this).is_some()
        && scratch.this.value.acked == parsed.seq
        && scratch.this.value.state & FLOW_REPLIED == 0;
    if is_found {
        scratch.turn_around();
    }
    is_found
}

/// Whether the flow that [`find`] has found has seen a reply. Until the client's next packet only
/// the entry of the reply direction says so.
#[inline(always)]
pub fn is_replied<K: Kind>(scratch: &mut Scratch) -> bool {
    if scratch.this.value.state & FLOW_REPLIED != 0 {
        return true;
    }
    scratch.this.reverse_into(&mut scratch.other);
    read_unconfirmed(K::unconfirmed(), &mut scratch.other).is_some()
        && scratch.other.value.is_reply_to(&scratch.this.key)
        && scratch.other.value.state & FLOW_REPLIED != 0
}

/// Updates an established flow after a packet. FIN and RST are recorded in both directions. After
/// the second FIN, or a RST that is certain, the flow moves to the unconfirmed map. Off-path
/// senders can spoof both, but not their sequence numbers.
#[inline(always)]
fn update_established<K: Kind>(
    scratch: &mut Scratch,
    entry: &mut FlowValue,
    state: u8,
    now_s: u32,
) {
    if state == scratch.this.value.state {
        entry.touch(state, now_s);
        tcp_seq::acknowledge(entry, &scratch.segment);
        return;
    }
    scratch.this.reverse_into(&mut scratch.other);
    let Some(reply) = read_established(K::established(), &mut scratch.other) else {
        entry.touch(state, now_s);
        return;
    };
    if tcp::is_syn(scratch.segment.flags) {
        entry.touch(state, now_s);
        reply.touch(state, now_s);
        return;
    }
    let expected = if state & FLOW_DSR == 0 {
        scratch.other.value.acked
    } else {
        scratch.this.value.acked
    };
    if !tcp_window::is_in_window(scratch.segment.seq, expected) {
        return;
    }
    tcp_seq::acknowledge(entry, &scratch.segment);
    let state = state | scratch.other.value.state & !FLOW_RST;
    // A RST counts at once if its sequence number is the expected one. For any other the receiver
    // sends a challenge ACK (RFC 5961, section 3.2), and the agent probes the connection after a
    // while.
    let is_doubtful = scratch.segment.flags & tcp::RST != 0 && scratch.segment.seq != expected;
    if tcp_state::is_closed(state) && !is_doubtful {
        confirm::close::<K>(scratch, state, now_s);
    } else {
        entry.touch(state, now_s);
        reply.touch(state, now_s);
    }
}
