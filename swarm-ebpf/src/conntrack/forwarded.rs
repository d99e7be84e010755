//! Tracks the flows that the ingress node forwards to another node. They have one entry
//! (`swarm_abi::conntrack::forwarded`), and follow the same rules as those with two.

use swarm_abi::conntrack::{forwarded, tcp_state, tcp_window, timeout};
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{
    FLOW_CONTINUED, FLOW_DSR, FLOW_FORWARD, FLOW_REPLIED, FlowValue, INGRESS_FORWARD_VNI,
};

use super::ct_scratch::{Scratch, scratch};
use super::table::{Kind, Port, read_established, read_unconfirmed};
use super::{collision, fragments, now_s, quota, tcp_seq, unconfirmed};
use crate::global::global;
use crate::maps;
use crate::observe::explain::Reason;
use crate::observe::service_stats;
use crate::packet::{Parsed, Segment};

/// Creates the flow in `scratch.this`, whose value names its node and its backend.
#[global(create_forwarded)]
pub fn create(parsed: &Parsed) {
    let Ok(scratch) = scratch() else {
        return;
    };
    scratch.note_first_segment(parsed);
    collision::remove_previous::<Port>(scratch);
    let flow = &mut scratch.this.value;
    flow.state |= tcp_state::initial(parsed.tcp_flags);
    flow.seen_s = now_s();
    scratch.this.pack_forwarded(parsed.seq);
    unconfirmed::insert::<Port>(&scratch.this);
    scratch.this.unpack_forwarded();
    Reason::Opened.note_with(u16::from_be(parsed.tuple.sport_be).into(), 0);
    if parsed.fragment {
        fragments::store_first(parsed, Port::NUMBER);
    }
}

/// Tracks a client's packet in the middle of an established flow, if its decision is current. The
/// flow and its service are in the scratch memory then, and the packet needs no check and no further
/// lookup.
#[global(follow_decision)]
pub fn follow(parsed: &Parsed) -> bool {
    let (Ok(scratch), flags) = (scratch(), parsed.tcp_flags) else {
        return false;
    };
    let key = &mut scratch.this.key;
    (parsed.tuple).write_key(key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    let Some(element) = Port::established().get_ptr_mut(&*key) else {
        return false;
    };
    // SAFETY: plain data. The second lookup shows that it was this flow's.
    let entry = unsafe { &mut *element };
    crate::scratch::copy(&mut scratch.this.value, entry);
    let (flow, now_s) = (&scratch.this.value, now_s());
    let is_decided = flow.is_forwarded()
        && flow.stamp() == forwarded::stamp(maps::flips(), now_s)
        && tcp_state::after_forward(flow.state, flags) == flow.state
        && tcp_window::continues(flow, flags, parsed.seq, parsed.acked)
        && Port::established().get_ptr_mut(&scratch.this.key) == Some(element);
    if is_decided {
        scratch.service = flow.service();
        scratch.note_segment(parsed);
        entry.touch(entry.state, now_s);
        tcp_seq::acknowledge(entry, &scratch.segment);
        scratch.this.unpack_forwarded();
    }
    is_decided
}

/// Whether [`follow`] may take a packet.
#[inline(always)]
pub fn is_mid_flow(parsed: &Parsed) -> bool {
    parsed.tcp_flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0 && !parsed.fragment
}

/// Records that the flow in the scratch memory has passed all checks with the present tables.
#[global(record_decision)]
pub fn decide(service: u32) {
    if let Ok(scratch) = scratch()
        && let Some(element) = Port::established().get_ptr_mut(&scratch.this.key)
    {
        // SAFETY: plain data. See `swarm_abi::conntrack::forwarded` for an element that is
        // given to another key meanwhile.
        let (entry, flow) = (unsafe { &mut *element }, &scratch.this.value);
        if entry.is_forwarded() && entry.backend_be() == flow.backend_be() {
            entry.decide(forwarded::stamp(maps::flips(), now_s()), service);
        }
    }
}

/// Records what a packet has acknowledged, in an entry of any flow. `is_reply`: it is a reply in a
/// forwarded one.
#[inline(always)]
pub fn acknowledge(flow: &mut FlowValue, segment: &Segment, is_reply: bool) {
    if !is_reply {
        tcp_seq::acknowledge(flow, segment);
    } else if segment.flags & tcp::ACK != 0 {
        flow.set_reply_acked(segment.acked);
    }
}

/// Updates an established flow after a packet of either side.
#[global(update_forwarded)]
pub(super) fn update(entry: &mut FlowValue, is_reply: bool, now_s: u32) {
    let Ok(scratch) = scratch() else {
        return;
    };
    let (flow, segment) = (&mut scratch.this.value, &scratch.segment);
    let state = if is_reply {
        tcp_state::after_reply(flow.state, segment.flags)
    } else {
        tcp_state::after_forward(flow.state, segment.flags)
    };
    if state != flow.state && tcp::is_syn(segment.flags) {
        return entry.touch(state, now_s);
    }
    let expected = if is_reply || state & FLOW_DSR != 0 {
        flow.acked
    } else {
        flow.reply_acked()
    };
    if state != flow.state && !tcp_window::is_in_window(segment.seq, expected) {
        return;
    }
    acknowledge(entry, segment, is_reply);
    let is_doubtful = segment.flags & tcp::RST != 0 && segment.seq != expected;
    if state == flow.state || !tcp_state::is_closed(state) || is_doubtful {
        return entry.touch(state, now_s);
    }
    flow.touch(state, now_s);
    unconfirmed::insert::<Port>(&scratch.this);
    let _moved = Port::established().remove(&scratch.this.key);
    quota::release(scratch, Port::NUMBER);
    Reason::Closed.note();
}

/// Updates a flow that is not established after a client's packet. Returns `false` if the packet
/// needs a new one.
#[inline(never)]
pub(super) fn track_unconfirmed(scratch: &mut Scratch, entry: &mut FlowValue, now_s: u32) -> bool {
    let (flow, proto) = (&scratch.this.value, scratch.this.key.proto);
    let (before, flags) = (flow.state, scratch.segment.flags);
    scratch.is_reopened = tcp_state::is_reopened(before, flags, true);
    if scratch.is_reopened || timeout::is_stale(flow, proto, now_s) {
        return false;
    }
    if tcp::is_syn(flags) {
        note_syn(scratch, entry, now_s);
    }
    if scratch.is_unanswered || !tcp_seq::follows_reply(scratch, before) {
        return true;
    }
    let mut state =
        tcp_state::after_forward(before, flags) | tcp_state::implied_by_ack(before, flags);
    if state & FLOW_REPLIED != 0 {
        state |= FLOW_CONTINUED;
    }
    entry.touch(state, now_s);
    tcp_seq::acknowledge(entry, &scratch.segment);
    if tcp_state::confirms(state, proto, flags) {
        scratch.this.value.touch(state, now_s);
        tcp_seq::acknowledge(&mut scratch.this.value, &scratch.segment);
        confirm(scratch);
    }
    true
}

/// As `tcp_seq::note_syn`.
#[inline(always)]
fn note_syn(scratch: &mut Scratch, entry: &mut FlowValue, now_s: u32) {
    let (flow, seq) = (&scratch.this.value, scratch.segment.seq);
    let is_dsr = flow.state & FLOW_DSR != 0;
    let is_accepted =
        flow.state & (FLOW_REPLIED | FLOW_DSR) != 0 && flow.reply_acked().wrapping_sub(seq) <= 1;
    scratch.may_move = flow.state & FLOW_CONTINUED == 0 && !is_accepted;
    let first = (flow.reply_acked(), flow.seen_s);
    scratch.is_unanswered = tcp_window::is_syn_unanswered(flow.state, first, (seq, now_s));
    // With DSR this node cannot tell whether the flow's last connection has ended.
    scratch.may_be_new = is_dsr;
    // No reply entry has to go if the SYN leaves the flow.
    crate::scratch::copy(&mut scratch.other.key, &scratch.this.key);
    if flow.reply_acked() != seq {
        entry.set_reply_acked(seq);
        if is_dsr {
            entry.acked = seq;
        }
    }
}

#[inline(always)]
fn confirm(scratch: &mut Scratch) {
    if !quota::charge(scratch, Port::NUMBER) {
        return Reason::OverQuota.note();
    }
    let flow = &scratch.this;
    if (Port::established().insert(&flow.key, &flow.value, 0)).is_ok() {
        unconfirmed::remove::<Port>(&flow.key);
        Reason::Established.note();
    }
}

/// Looks up the flow of a reply that a backend node has returned, and updates its state.
#[inline(always)]
pub fn lookup_reply(scratch: &mut Scratch, parsed: &Parsed) -> bool {
    let key = &mut scratch.this.key;
    (parsed.tuple).write_reversed_key(key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    scratch.note_segment(parsed);
    let is_known = track_reply();
    if is_known && parsed.fragment {
        scratch.turn_around();
        fragments::store_first(parsed, Port::NUMBER);
    }
    is_known
}

/// The same with the flow's key and the segment in the scratch memory.
#[global(track_returned)]
pub fn track_reply() -> bool {
    let (Ok(scratch), now_s) = (scratch(), now_s()) else {
        return false;
    };
    if let Some(entry) = read_established(Port::established(), &mut scratch.this) {
        if !scratch.this.value.is_forwarded() {
            return false;
        }
        update(entry, true, now_s);
    } else if !read_unconfirmed(Port::unconfirmed(), &mut scratch.this)
        .is_some_and(|entry| track_first_replies(scratch, entry, now_s))
    {
        return false;
    }
    scratch.this.unpack_forwarded();
    true
}

#[inline(always)]
fn track_first_replies(scratch: &Scratch, entry: &mut FlowValue, now_s: u32) -> bool {
    let (flow, proto) = (&scratch.this.value, scratch.this.key.proto);
    let Segment {
        flags, seq, acked, ..
    } = scratch.segment;
    let is_obsolete = tcp_state::is_closed(flow.state) && tcp::is_syn_or_rst(flags);
    if !flow.is_forwarded() || is_obsolete || timeout::is_stale(flow, proto, now_s) {
        return false;
    }
    let awaits_reply = proto == ipproto::TCP && flow.state & FLOW_REPLIED == 0;
    if awaits_reply && !tcp_window::is_valid_first_reply(flags, acked, flow.reply_acked()) {
        return true;
    }
    if tcp::is_syn_ack(flags) {
        service_stats::accepted(acked);
        if flow.state & FLOW_DSR == 0 {
            entry.acked = seq;
        }
    }
    entry.touch(tcp_state::after_reply(flow.state, flags), now_s);
    acknowledge(entry, &scratch.segment, true);
    true
}
