//! The state of a flow ([`FlowValue::state`](crate::maps::FlowValue::state)), and how TCP flags
//! change it.

use crate::hdr::{ipproto, tcp};
use crate::maps::{
    FLOW_CONTINUED, FLOW_DSR, FLOW_FIN_FORWARD, FLOW_FIN_REPLY, FLOW_REPLIED, FLOW_RST,
};

/// All states of a closing connection.
pub(super) const CLOSING: u8 = FLOW_FIN_FORWARD | FLOW_FIN_REPLY | FLOW_RST;

/// State of a flow after its first packet. If that is a SYN+ACK, the programs do not see the
/// initiator's packets. The flow then counts as replied, so that it does not expire when idle.
#[inline(always)]
pub const fn initial(flags: u8) -> u8 {
    if tcp::is_syn_ack(flags) {
        FLOW_REPLIED | FLOW_CONTINUED
    } else {
        after_forward(0, flags)
    }
}

/// State of a connection after a packet of its initiator.
#[inline(always)]
pub const fn after_forward(state: u8, flags: u8) -> u8 {
    advance(state, flags, FLOW_FIN_FORWARD)
}

/// State of a connection after a packet of the other side.
#[inline(always)]
pub const fn after_reply(state: u8, flags: u8) -> u8 {
    advance(state, flags, FLOW_FIN_REPLY) | FLOW_REPLIED
}

#[inline(always)]
const fn advance(state: u8, flags: u8, fin: u8) -> u8 {
    let mut state = state;
    if tcp::is_syn(flags) {
        // Perhaps a new connection with the same ports, whose peers have closed nothing yet.
        state &= !CLOSING;
    }
    if flags & (tcp::SYN | tcp::ACK | tcp::RST) == tcp::ACK {
        // A peer that keeps sending has not accepted the RST. Its sender will send another one.
        state &= !FLOW_RST;
    }
    if flags & tcp::FIN != 0 {
        state |= fin;
    }
    if flags & tcp::RST != 0 {
        state |= FLOW_RST;
    }
    state
}

/// What a client's segment says about replies that do not pass this node: it acknowledges one.
#[inline(always)]
pub const fn implied_by_ack(state: u8, flags: u8) -> u8 {
    if state & FLOW_DSR != 0 && flags & (tcp::SYN | tcp::ACK) == tcp::ACK {
        FLOW_REPLIED
    } else {
        0
    }
}

/// Whether this packet of the initiator confirms the flow: the other side has replied before, and
/// the connection has not ended. It may be half-closed.
///
/// A TCP segment must acknowledge something. The other side ignores one that does not, but resets a
/// connection when an off-path sender, who has not seen its reply, acknowledges the wrong number.
///
/// ICMP echo is never established, because each request finds or creates its flow again.
#[inline(always)]
pub const fn confirms(state: u8, proto: u8, flags: u8) -> bool {
    let is_kept = proto == ipproto::UDP
        || ipproto::is_portless(proto)
        || (proto == ipproto::TCP && flags & (tcp::SYN | tcp::ACK) == tcp::ACK);
    is_kept && state & FLOW_REPLIED != 0 && !is_closed(state)
}

/// Whether a connection has ended: both sides have sent FIN, or one has sent RST. Where the replies
/// are not seen, the client's FIN is all there is.
#[inline(always)]
pub const fn is_closed(state: u8) -> bool {
    const BOTH: u8 = FLOW_FIN_FORWARD | FLOW_FIN_REPLY;
    const ONE: u8 = FLOW_FIN_FORWARD | FLOW_DSR;
    state & FLOW_RST != 0 || state & BOTH == BOTH || state & ONE == ONE
}

/// Whether no packet should follow this one, which has left its connection in this state. A FIN or
/// data is still to be acknowledged.
#[inline(always)]
pub const fn is_last_packet(state: u8, flags: u8, has_payload: bool) -> bool {
    is_closed(state)
        && (state & (FLOW_RST | FLOW_DSR) != 0 || (flags & tcp::FIN == 0 && !has_payload))
}

/// Whether a packet opens a new connection with the addresses and ports of one that is closing. The
/// client has re-used its port, and the new connection may get another backend. If the client's
/// address can be spoofed (`is_outside`), the old connection must have ended on both sides.
#[inline(always)]
pub const fn is_reopened(state: u8, flags: u8, is_outside: bool) -> bool {
    let is_over = if is_outside {
        is_closed(state & !FLOW_DSR)
    } else {
        state & CLOSING != 0
    };
    tcp::is_syn(flags) && is_over
}
