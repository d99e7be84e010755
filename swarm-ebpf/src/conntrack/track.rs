//! Updates a flow's TCP state, sequence numbers and timestamp after a packet, and establishes or
//! closes it. An off-path sender can spoof the 5-tuple, but must guess the sequence numbers.

use swarm_abi::conntrack::{tcp_state, tcp_window, timeout};
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{
    FLOW_CONTINUED, FLOW_DSR, FLOW_REPLIED, FLOW_RESUMED, FLOW_RST, FLOW_SYN_DATA, Flow,
    INGRESS_VNI, MASQUERADE_VNI,
};

use super::ct_scratch::found;
use super::establish::{close, confirm, renew};
use super::{Kind, table};
use crate::global::global;
use crate::observe::explain::Reason;
use crate::observe::service_stats;
use crate::scratch::Context;
use crate::shared::{Shared, field, load, store};

/// Whether the packet leaves an established flow as it is, except for [`acknowledge`] and the
/// timestamp. That holds for nearly all packets.
#[inline(always)]
pub fn is_mid_flow(cx: &Context, flow: &Shared<Flow>) -> bool {
    const OPEN: u8 = FLOW_REPLIED | FLOW_CONTINUED;
    flow.is_established()
        && cx.tcp_flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0
        && load!(flow.state) & (OPEN | FLOW_RST) == OPEN
}

/// Records what a packet has acknowledged, or where its own side is, if the other one is not seen.
#[inline(always)]
pub fn acknowledge(cx: &Context, flow: &Shared<Flow>, is_reply: bool) {
    if !is_reply && load!(flow.state) & FLOW_DSR != 0 {
        if tcp_window::is_in_window(cx.seq, load!(flow.acked)) {
            store!(flow.acked, cx.seq);
        }
    } else if cx.tcp_flags & tcp::ACK != 0 {
        // Most data segments acknowledge nothing new, and leave the shared cache line clean.
        if is_reply {
            field!(flow.reply_acked).update(cx.acked);
        } else {
            field!(flow.acked).update(cx.acked);
        }
    }
}

/// Updates the flow that was found. Returns `false` if the packet is none of that flow after all.
#[global(update_flow)]
pub fn update(cx: &mut Context, is_reply: bool) -> bool {
    let Some(flow) = found(cx) else {
        return false;
    };
    // Tasks cannot spoof their addresses, so a task's SYN ends a connection that is closing.
    if cx.ct.found.way.is_established() {
        let is_outside = load!(flow.kind) == Kind::Port as u8;
        if is_reply || is_outside || !tcp_state::is_reopened(load!(flow.state), cx.tcp_flags, false)
        {
            established(cx, flow, is_reply);
            return true;
        }
        close(cx);
    } else if timeout::is_stale(&flow.snapshot(), cx.now_s()) {
        return false;
    }
    let is_known = if is_reply {
        unconfirmed_reply(cx, flow)
    } else {
        unconfirmed_forward(cx, flow)
    };
    if is_known {
        renew(cx);
    }
    is_known
}

/// After the second FIN, or a credible RST, the flow is no longer established.
#[inline(always)]
fn established(cx: &mut Context, flow: &Shared<Flow>, is_reply: bool) {
    let flags = cx.tcp_flags;
    if !is_reply && is_forged(cx, flow) {
        return Reason::Forged.note_with(cx.seq, cx.acked);
    }
    let before = load!(flow.state);
    let state = if is_reply {
        tcp_state::after_reply(before, flags)
    } else {
        tcp_state::after_forward(before, flags)
    };
    let is_changed = state != before || flags & tcp::RST != 0;
    if is_changed && tcp::is_syn(flags) {
        return flow.touch(state, cx.now_s());
    }
    let expected = if is_reply || state & FLOW_DSR != 0 {
        load!(flow.acked)
    } else {
        load!(flow.reply_acked)
    };
    if is_changed && !tcp_window::is_in_window(cx.seq, expected) {
        return;
    }
    acknowledge(cx, flow, is_reply);
    flow.touch(state, cx.now_s());
    if is_changed
        && tcp_state::is_closed(state)
        && (flags & tcp::RST == 0 || accepts_reset(cx, is_reply, expected))
    {
        close(cx);
    }
}

/// Whether a RST within the window closes the flow that was found. If not, the agent probes the
/// connection after a while. A peer that aborts right after a write is ahead of `expected`.
#[global]
fn accepts_reset(cx: &Context, is_reply: bool, expected: u32) -> bool {
    let Some(flow) = found(cx) else {
        return false;
    };
    let may_be_spoofed = if flow.kind() == Kind::Port {
        !is_reply
    } else {
        is_reply && load!(flow.to.vni) == MASQUERADE_VNI
    };
    if cx.seq == expected || !may_be_spoofed {
        return true;
    }
    let is_challenged = tcp_window::is_accepted_or_challenged(cx.seq, expected)
        && table::occupancy(flow.kind()).is_busy();
    if is_challenged {
        store!(flow.flags, load!(flow.flags) | Flow::CHALLENGED);
    }
    is_challenged
}

/// Whether neither number of an outside client's segment fits its flow. Only the task's node can
/// tell, because it sees every segment.
#[inline(always)]
fn is_forged(cx: &Context, flow: &Shared<Flow>) -> bool {
    !tcp_window::continues(&flow.snapshot(), cx.tcp_flags, cx.seq, cx.acked)
        && load!(flow.kind) == Kind::Port as u8
        && load!(flow.to.vni) == INGRESS_VNI
        && !tcp_window::is_in_window(cx.seq, load!(flow.reply_acked))
}

/// A masqueraded connection keeps its port when the task opens it again, because the server may
/// still have the old one in TIME_WAIT. Such a server replies to the first SYN with an ACK, the task
/// replies with a RST, which ends TIME_WAIT, and the server accepts the task's second SYN if it comes
/// from the same port.
#[inline(always)]
fn unconfirmed_forward(cx: &mut Context, flow: &Shared<Flow>) -> bool {
    let flags = cx.tcp_flags;
    let is_outside = load!(flow.kind) == Kind::Port as u8;
    cx.ct.is_reopened = tcp_state::is_reopened(load!(flow.state), flags, is_outside);
    if cx.ct.is_reopened && load!(flow.kind) != Kind::Nat as u8 {
        return false;
    }
    if tcp::is_syn(flags) {
        note_syn(cx, flow);
    }
    let before = load!(flow.state);
    if !follows_reply(cx, flow) {
        return true;
    }
    let mut state =
        tcp_state::after_forward(before, flags) | tcp_state::implied_by_ack(before, flags);
    if state & FLOW_REPLIED != 0 {
        state |= FLOW_CONTINUED;
    }
    flow.touch(state, cx.now_s());
    acknowledge(cx, flow, false);
    !tcp_state::confirms(state, load!(flow.proto), flags)
        || flow.snapshot().is_left_to_host()
        || confirm(cx)
}

/// Records the number of a SYN, and whether the SYN may go to another backend.
#[inline(always)]
fn note_syn(cx: &mut Context, flow: &Shared<Flow>) {
    cx.ct.is_unanswered = tcp_window::is_syn_unanswered(&flow.snapshot(), cx.seq, cx.now_s());
    cx.ct.may_move = tcp_window::is_syn_unaccepted(&flow.snapshot(), cx.seq);
    // With DSR this node cannot tell whether the flow's last connection has ended.
    cx.ct.may_be_new = load!(flow.state) & (FLOW_DSR | FLOW_SYN_DATA) == FLOW_DSR;
    if cx.ct.is_reopened {
        store!(flow.state, 0);
        store!(flow.flags, load!(flow.flags) & !Flow::CHALLENGED);
        store!(flow.stamp, cx.now_s());
    }
    if cx.has_payload() && load!(flow.state) & FLOW_CONTINUED == 0 {
        store!(flow.state, load!(flow.state) | FLOW_SYN_DATA);
    }
    if load!(flow.reply_acked) != cx.seq {
        store!(flow.reply_acked, cx.seq);
        if load!(flow.state) & FLOW_DSR != 0 {
            store!(flow.acked, cx.seq);
        }
    }
}

/// Whether a client's segment can follow the replies that it has got. Off-path senders who have not
/// seen them could otherwise open or close a connection in its name.
#[inline(always)]
fn follows_reply(cx: &Context, flow: &Shared<Flow>) -> bool {
    let flags = cx.tcp_flags;
    if load!(flow.state) & FLOW_DSR != 0 {
        let is_credible =
            flags & tcp::FIN == 0 || tcp_window::is_in_window(cx.seq, load!(flow.acked));
        return flags & tcp::RST == 0 && is_credible;
    }
    if load!(flow.state) & FLOW_REPLIED == 0 {
        return flags & tcp::RST == 0; // about a segment that was not a reply
    }
    flags & tcp::ACK == 0 || tcp_window::is_in_window(cx.acked, load!(flow.acked))
}

#[inline(always)]
fn unconfirmed_reply(cx: &mut Context, flow: &Shared<Flow>) -> bool {
    let (flags, before) = (cx.tcp_flags, load!(flow.state));
    let is_challenged = load!(flow.flags) & Flow::CHALLENGED != 0;
    // A server that has closed its socket resets each segment with data, such as TLS's close_notify.
    let is_own_reset = flags & tcp::RST != 0 && tcp_window::is_in_window(cx.seq, load!(flow.acked));
    if tcp_state::is_closed(before) && tcp::is_syn_or_rst(flags) && !is_own_reset {
        if is_challenged {
            return true; // it may be spoofed like the RST
        }
        // This is a reply in a newer connection with the same 5-tuple that is not translated, so
        // the closed flow is obsolete.
        if !flow.is_forwarded() {
            table::remove(&mut cx.ct.found);
        }
        return false;
    }
    let mut state = tcp_state::after_reply(before, flags);
    if before & FLOW_REPLIED == 0 {
        if load!(flow.proto) != ipproto::TCP {
            store!(flow.reply_acked, load!(flow.seen_s));
        } else if !tcp_window::is_valid_first_reply(flags, cx.acked, load!(flow.reply_acked)) {
            return true;
        } else if !tcp::is_syn_or_rst(flags) {
            state |= FLOW_RESUMED;
        }
    }
    if tcp::is_syn_ack(flags) {
        service_stats::accepted(cx.acked);
        // The client's next segment has to acknowledge this one.
        if state & FLOW_DSR == 0 {
            store!(flow.acked, cx.seq);
        }
    }
    flow.touch(state, cx.now_s());
    acknowledge(cx, flow, true);
    let confirms = (is_challenged || is_reply_in_stream(cx, flow, before))
        && tcp_state::confirms(state, load!(flow.proto), flags);
    !confirms || confirm(cx)
}

/// Whether a further reply shows that a flow other than TCP's lasts. A single datagram to a published
/// port may be spoofed, however many replies it gets.
#[inline(always)]
fn is_reply_in_stream(cx: &Context, flow: &Shared<Flow>, before: u8) -> bool {
    load!(flow.proto) != ipproto::TCP
        && before & FLOW_REPLIED != 0
        && (before & FLOW_CONTINUED != 0 || flow.kind() != Kind::Port)
        && timeout::is_stream(&flow.snapshot(), cx.now_s())
}
