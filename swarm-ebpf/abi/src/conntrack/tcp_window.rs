//! TCP sequence tracking. An off-path sender can spoof the 5-tuple, but must guess the sequence
//! numbers.

use crate::hdr::tcp;
use crate::maps::{FLOW_CONTINUED, FLOW_DSR, FLOW_REPLIED, FLOW_SYN_DATA, Flow};

/// Whether the sequence number of a FIN or RST is plausible: only the two peers know these numbers.
/// `expected` is the number that the other peer has acknowledged.
///
/// That peer has not yet acknowledged the data in flight, and a retransmitted packet was
/// acknowledged before.
#[inline(always)]
pub const fn is_in_window(seq: u32, expected: u32) -> bool {
    // As much as Linux sends before it waits (`tcp_wmem`).
    const IN_FLIGHT: u32 = 1 << 22;
    const RETRANSMITTED: u32 = 1 << 16;
    seq.wrapping_sub(expected).wrapping_add(RETRANSMITTED) <= RETRANSMITTED + IN_FLIGHT
}

/// Whether a RST is within the usual receive window. Its receiver then either accepts it, because it
/// follows data that is not acknowledged yet, or sends a challenge ACK (RFC 5961, section 3.2).
#[inline(always)]
pub const fn is_accepted_or_challenged(seq: u32, expected: u32) -> bool {
    // Linux's initial window with an MTU of 1,500.
    const WINDOW: u32 = 64_240;
    seq.wrapping_sub(expected) < WINDOW
}

/// Whether a TCP segment is a reply to a client that has none yet. `first` is the client's initial
/// sequence number.
///
/// The client ignores a segment that does not acknowledge its own, or resets it. So such a segment,
/// and such a reset, change nothing: an off-path sender may have sent the segment, or a server that
/// still has an earlier connection in TIME_WAIT.
#[inline(always)]
pub const fn is_valid_first_reply(flags: u8, acked: u32, first: u32) -> bool {
    flags & tcp::ACK != 0 && is_in_window(acked, first)
}

/// Whether the numbers of a client's segment continue those that its flow has seen. If not, the
/// flow may be that of an earlier connection with the same ports.
#[inline(always)]
pub const fn continues(flow: &Flow, flags: u8, seq: u32, acked: u32) -> bool {
    if flow.state & FLOW_DSR == 0 {
        flags & tcp::ACK == 0 || is_in_window(acked, flow.acked)
    } else {
        is_in_window(seq, flow.acked)
    }
}

/// Whether a client's segment is of the connection that its flow was made for, so that no other node
/// need be asked.
///
/// One stray or spoofed segment makes a flow, and the window has one in 1,000 of all numbers. So
/// until the client has continued after a reply, its number must be the last one or the next.
#[inline(always)]
pub const fn is_of_flow(flow: &Flow, flags: u8, seq: u32, acked: u32) -> bool {
    if flow.state & FLOW_CONTINUED != 0 {
        continues(flow, flags, seq, acked)
    } else if flow.state & FLOW_DSR == 0 {
        flags & tcp::ACK == 0 || acked.wrapping_sub(flow.acked) <= 1
    } else {
        seq.wrapping_sub(flow.acked) <= 1
    }
}

/// Whether the backend of a flow has not accepted the SYN with this number: the first SYN was lost,
/// or a stray segment of an earlier connection has left the flow.
///
/// A client also repeats its SYN when the reply is lost. That one counts as accepted, because the
/// backend repeats its reply at about the same time, and the client would then acknowledge it to
/// another backend. A backend may also have read the data of a SYN whose reply is lost.
#[inline(always)]
pub const fn is_syn_unaccepted(flow: &Flow, seq: u32) -> bool {
    // The client has continued after a reply, so this may be a live connection, and the SYN may be
    // spoofed.
    let is_alive = flow.state & (FLOW_CONTINUED | FLOW_SYN_DATA) != 0;
    let may_have_replied = flow.state & (FLOW_REPLIED | FLOW_DSR) != 0;
    // The number is that of the first SYN, or the next one once the reply has acknowledged it.
    let is_retransmitted = flow.reply_acked.wrapping_sub(seq) <= 1;
    let is_accepted = may_have_replied && is_retransmitted;
    !is_alive && !is_accepted
}

/// Whether a SYN is the retransmission of one without data to which no reply was seen. A client
/// waits for a second, so a copy within the same second is none.
#[inline(always)]
pub const fn is_syn_unanswered(flow: &Flow, seq: u32, now_s: u32) -> bool {
    flow.state & (FLOW_REPLIED | FLOW_SYN_DATA) == 0
        && flow.reply_acked == seq
        && flow.seen_s != now_s
}
