//! Load balancing and connection tracking: the computations of the eBPF programs, without map look-ups.

use crate::hdr::{ipv4, tcp};
use crate::maps::{
    FLOW_ANSWERED, FLOW_FIN_FORWARD, FLOW_FIN_REPLY, FLOW_RST, FLOW_UNSEEN, FlowValue, MAGLEV_SIZE,
    MaglevTable,
};

/// Slot of a Maglev table for a flow's hash: always below [`MAGLEV_SIZE`].
///
/// Multiply and shift instead of a remainder: the verifier can follow the bound.
#[inline(always)]
pub const fn maglev_slot(hash: u32) -> u64 {
    (hash as u64 * MAGLEV_SIZE as u64) >> 32
}

/// Number of the backend for a flow's hash; `None` when the service has none.
pub fn choose(table: &MaglevTable, hash: u32) -> Option<u32> {
    let slot = usize::try_from(maglev_slot(hash)).ok()?;
    table
        .backends
        .get(slot)
        .copied()
        .filter(|backend| *backend != 0)
}

/// Whether a packet with these TCP flags opens a connection.
#[inline(always)]
pub const fn opens(flags: u8) -> bool {
    flags & (tcp::SYN | tcp::ACK) == tcp::SYN
}

/// Whether a packet opens a new connection with the addresses and ports of one that is closing. The client has re-used its port, and the
/// new connection may get another backend. If anybody can send in the client's name (`is_outside`), the old connection must have ended on both sides.
#[inline(always)]
pub const fn reselect(state: u8, flags: u8, is_outside: bool) -> bool {
    let is_over = if is_outside {
        is_closed(state & !FLOW_UNSEEN)
    } else {
        state & CLOSING != 0
    };
    opens(flags) && is_over
}

/// Whether the backend of a flow has not accepted the SYN with this number: the first SYN was lost, or a stray segment of an earlier connection has
/// left the flow. `there` and `back` are the flow's two directions.
///
/// A client also repeats its SYN when the answer is lost. That one counts as accepted, because the backend repeats its answer at about the same
/// time, and the client would then acknowledge it to another backend.
#[inline(always)]
pub const fn is_unaccepted(there: &FlowValue, back: &FlowValue, seq: u32) -> bool {
    // The client has gone on after an answer, so this may be a living connection, and the SYN may be forged.
    let is_alive = there.state & FLOW_ANSWERED != 0;
    let may_be_answered = back.state & (FLOW_ANSWERED | FLOW_UNSEEN) != 0;
    // The number is that of the first SYN, or the next one once the answer has acknowledged it.
    let is_repeated = back.acked.wrapping_sub(seq) <= 1;
    let is_accepted = may_be_answered && is_repeated;
    !is_alive && !is_accepted
}

/// Whether a FIN or RST is from an end of the connection: only the two ends know its sequence numbers. `expected` is the number with which
/// the other end has said that it goes on.
///
/// The other end has not acknowledged yet what is under way, and a repeated packet was acknowledged before.
#[inline(always)]
pub const fn is_credible(seq: u32, expected: u32) -> bool {
    // As much as Linux sends before it waits (`tcp_wmem`).
    const UNDER_WAY: u32 = 1 << 22;
    const REPEATED: u32 = 1 << 16;
    seq.wrapping_sub(expected).wrapping_add(REPEATED) <= REPEATED + UNDER_WAY
}

/// Whether a TCP segment is an answer to a client that has none yet. `first` is the sequence number with which the client has begun.
///
/// The client ignores a segment that does not acknowledge its own, or answers it with a reset. So such a segment, and such a reset, change nothing:
/// a stranger may have sent the segment, or a server that still remembers an earlier connection.
#[inline(always)]
pub const fn is_first_answer(flags: u8, acked: u32, first: u32) -> bool {
    flags & tcp::ACK != 0 && is_credible(acked, first)
}

/// State of a connection after a packet of its initiator.
#[inline(always)]
pub const fn state_forward(state: u8, flags: u8) -> u8 {
    advance(state, flags, FLOW_FIN_FORWARD)
}

/// What a client's segment says about answers that do not pass this node: it acknowledges one.
#[inline(always)]
pub const fn seen_by_client(state: u8, flags: u8) -> u8 {
    if state & FLOW_UNSEEN != 0 && flags & (tcp::SYN | tcp::ACK) == tcp::ACK {
        FLOW_ANSWERED
    } else {
        0
    }
}

/// Whether a packet with these TCP flags accepts a connection that its receiver has opened.
#[inline(always)]
pub const fn accepts(flags: u8) -> bool {
    flags & (tcp::SYN | tcp::ACK) == tcp::SYN | tcp::ACK
}

/// State of a flow after its first packet. If that accepts a connection, the programs do not see the packets of the side that has opened it. Then the
/// flow counts as answered, so that a silence does not end it.
#[inline(always)]
pub const fn first_state(flags: u8) -> u8 {
    if accepts(flags) {
        FLOW_ANSWERED
    } else {
        state_forward(0, flags)
    }
}

/// State of a connection after a packet of the other side.
#[inline(always)]
pub const fn state_reply(state: u8, flags: u8) -> u8 {
    advance(state, flags, FLOW_FIN_REPLY) | FLOW_ANSWERED
}

#[inline(always)]
const fn advance(state: u8, flags: u8, fin: u8) -> u8 {
    let mut state = state;
    if opens(flags) {
        // Perhaps a new connection with the same ports, whose ends have closed nothing yet.
        state &= !CLOSING;
    }
    if flags & (tcp::SYN | tcp::ACK | tcp::RST) == tcp::ACK {
        // Whoever goes on has not accepted the reset. The end that has sent it will send another one.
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

/// Whether these flags accept or refuse a new connection.
#[inline(always)]
pub const fn decides(flags: u8) -> bool {
    flags & (tcp::SYN | tcp::RST) != 0
}

/// Whether a connection has ended: both sides have sent FIN, or one has sent RST. Where the answers are not seen, the client's FIN is all there is.
#[inline(always)]
pub const fn is_closed(state: u8) -> bool {
    const BOTH: u8 = FLOW_FIN_FORWARD | FLOW_FIN_REPLY;
    const ONE: u8 = FLOW_FIN_FORWARD | FLOW_UNSEEN;
    state & FLOW_RST != 0 || state & BOTH == BOTH || state & ONE == ONE
}

/// Whether this packet of the side that opened the flow establishes it: the other side has answered before, and neither side is closing.
///
/// A TCP segment must acknowledge something. The other side ignores one that does not, but resets a connection when a stranger, who has not seen its
/// answer, acknowledges the wrong number.
///
/// ICMP echo is never established, because each request finds or creates its flow again.
#[inline(always)]
pub const fn is_established(state: u8, proto: u8, flags: u8) -> bool {
    let is_kept =
        proto == ipv4::UDP || (proto == ipv4::TCP && flags & (tcp::SYN | tcp::ACK) == tcp::ACK);
    is_kept && state & (FLOW_ANSWERED | CLOSING) == FLOW_ANSWERED
}

/// Whether the numbers of a client's segment continue those that its flow has seen. If not, the flow may be that of an earlier connection with the same ports.
#[inline(always)]
pub const fn continues(flow: &FlowValue, flags: u8, seq: u32, acked: u32) -> bool {
    if flow.state & FLOW_UNSEEN == 0 {
        flags & tcp::ACK == 0 || is_credible(acked, flow.acked)
    } else {
        is_credible(seq, flow.acked)
    }
}

/// All states of a closing connection.
const CLOSING: u8 = FLOW_FIN_FORWARD | FLOW_FIN_REPLY | FLOW_RST;

/// Decides which established flows have been idle for too long.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// The present time, on the clock of [`FlowValue::seen_s`].
    pub now_s: u32,
    /// Seconds without a packet after which a connection is removed. RFC 5382 requires at least two hours and four minutes.
    pub connection_s: u32,
}

impl Expiry {
    /// Whether an established flow is removed. Half-closed connections may be silent for five minutes, and UDP for three.
    pub const fn ends(&self, value: &FlowValue, proto: u8) -> bool {
        let limit_s = if proto != ipv4::TCP {
            180
        } else if value.state & CLOSING != 0 {
            300
        } else {
            self.connection_s
        };
        silence_s(value, self.now_s) > limit_s
    }
}

/// Whether a flow that is not established is too old to be used for another packet.
#[inline(always)]
pub const fn is_void(value: &FlowValue, proto: u8, now_s: u32) -> bool {
    const LIMIT_S: u32 = 120;
    let is_connection = proto == ipv4::TCP && value.state & FLOW_ANSWERED != 0;
    !is_connection && silence_s(value, now_s) > LIMIT_S
}

/// Whether another flow may take the port of a flow that is not established: the connection has ended, or has been idle for two seconds.
#[inline(always)]
pub const fn gives_way(value: &FlowValue, now_s: u32) -> bool {
    const SILENT_S: u32 = 2;
    const ENDED: u8 = FLOW_FIN_FORWARD | FLOW_FIN_REPLY;
    value.state & ENDED == ENDED || silence_s(value, now_s) >= SILENT_S
}

impl Expiry {
    /// Whether a TCP connection that seems to be closing will soon be removed. A stranger may have forged what closes it, so one of its ends is asked first.
    pub const fn doubts(&self, value: &FlowValue, proto: u8) -> bool {
        const SILENT_S: u32 = 240;
        proto == ipv4::TCP && value.state & CLOSING != 0 && silence_s(value, self.now_s) > SILENT_S
    }
}

/// Seconds since the last packet: 0 when another CPU has noted one after `now_s` was read.
#[inline(always)]
pub const fn silence_s(value: &FlowValue, now_s: u32) -> u32 {
    now_s.saturating_sub(value.seen_s)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn slots_cover_the_table() {
        assert_eq!(maglev_slot(0), 0);
        assert_eq!(maglev_slot(u32::MAX), MAGLEV_SIZE as u64 - 1);
    }

    #[test]
    fn an_empty_slot_is_no_backend() {
        let mut table = MaglevTable::default();
        assert_eq!(choose(&table, 7), None);
        table.backends[0] = 9;
        assert_eq!(choose(&table, 7), Some(9));
    }

    #[test]
    fn only_a_bare_syn_over_a_closing_flow_chooses_anew() {
        for (state, flags, of_task, of_stranger) in [
            (0, tcp::SYN, false, false),
            (FLOW_FIN_FORWARD, tcp::SYN, true, false),
            (FLOW_FIN_REPLY, tcp::SYN, true, false),
            (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, tcp::SYN, true, true),
            (FLOW_FIN_FORWARD | FLOW_UNSEEN, tcp::SYN, true, false),
            (FLOW_RST, tcp::SYN, true, true),
            (FLOW_RST, tcp::SYN | tcp::ACK, false, false),
            (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, tcp::ACK, false, false),
        ] {
            let found = [false, true].map(|is_outside| reselect(state, flags, is_outside));
            assert_eq!(found, [of_task, of_stranger], "{state} {flags}");
        }
    }

    #[test]
    fn a_syn_is_accepted_only_by_an_answer_that_acknowledges_it() {
        const OTHER: u32 = 1 << 24;
        let flow = |state, acked| FlowValue {
            acked,
            state,
            ..FlowValue::default()
        };
        for (there, back, seq, expected) in [
            (0, flow(0, 7), 7, true),
            (0, flow(FLOW_ANSWERED, 8), 7, false),
            (0, flow(FLOW_ANSWERED, 0), u32::MAX, false),
            (0, flow(FLOW_ANSWERED, 8), OTHER, true),
            (FLOW_UNSEEN, flow(FLOW_UNSEEN, 7), 7, false),
            (FLOW_UNSEEN, flow(FLOW_UNSEEN, 7), OTHER, true),
            (FLOW_ANSWERED, flow(FLOW_ANSWERED, 8), OTHER, false),
        ] {
            let found = is_unaccepted(&flow(there, 0), &back, seq);
            assert_eq!(found, expected, "{there} {back:?} {seq}");
        }
    }

    #[test]
    fn a_connection_that_others_have_opened_is_kept() {
        let state = first_state(tcp::SYN | tcp::ACK);
        assert!(!is_closed(state) && !reselect(state, tcp::SYN, false));
        let value = FlowValue {
            state,
            ..FlowValue::default()
        };
        assert!(!is_void(&value, ipv4::TCP, 24 * HOUR));
        assert_eq!(first_state(tcp::SYN), 0);
    }

    #[test]
    fn states_accumulate() {
        let state = state_forward(0, tcp::FIN | tcp::ACK);
        assert_eq!(state, FLOW_FIN_FORWARD);
        assert_eq!(
            state_reply(state, tcp::FIN),
            FLOW_FIN_FORWARD | FLOW_FIN_REPLY | FLOW_ANSWERED
        );
        assert_eq!(state_reply(0, tcp::RST), FLOW_RST | FLOW_ANSWERED);
        assert_eq!(state_reply(state, tcp::ACK), state | FLOW_ANSWERED);
    }

    #[test]
    fn a_flow_is_established_by_the_packet_after_the_first_answer() {
        for (state, proto, flags, expected) in [
            (0, ipv4::TCP, tcp::ACK, false),
            (FLOW_ANSWERED, ipv4::TCP, tcp::SYN, false),
            (FLOW_ANSWERED, ipv4::TCP, tcp::ACK, true),
            (FLOW_ANSWERED, ipv4::TCP, 0, false),
            (FLOW_ANSWERED, ipv4::TCP, tcp::SYN | tcp::ACK, false),
            (FLOW_ANSWERED | FLOW_RST, ipv4::TCP, tcp::ACK, false),
            (FLOW_ANSWERED | FLOW_FIN_REPLY, ipv4::TCP, tcp::ACK, false),
            (0, ipv4::UDP, 0, false),
            (FLOW_ANSWERED, ipv4::UDP, 0, true),
            (FLOW_ANSWERED, ipv4::ICMP, 0, false),
        ] {
            let found = is_established(state, proto, flags);
            assert_eq!(found, expected, "{state} {proto} {flags}");
        }
    }

    #[test]
    fn only_both_fins_or_a_reset_end_a_connection() {
        for (state, expected) in [
            (FLOW_ANSWERED, false),
            (FLOW_FIN_FORWARD, false),
            (FLOW_FIN_REPLY, false),
            (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, true),
            (FLOW_RST, true),
        ] {
            assert_eq!(is_closed(state), expected, "{state}");
        }
    }

    #[test]
    fn a_connection_that_goes_on_was_not_reset() {
        let state = FLOW_RST | FLOW_ANSWERED;
        for (flags, expected) in [
            (tcp::ACK, FLOW_ANSWERED),
            (tcp::ACK | tcp::FIN, FLOW_ANSWERED | FLOW_FIN_FORWARD),
            (tcp::ACK | tcp::RST, state),
            (tcp::SYN, FLOW_ANSWERED),
        ] {
            assert_eq!(state_forward(state, flags), expected, "{flags}");
        }
    }

    #[test]
    fn strangers_do_not_know_the_sequence_numbers() {
        for (seq, expected, is_credible) in [
            (1000, 1000, true),
            (999, 1000, true),
            (1000 + (1 << 22), 1000, true),
            (1001 + (1 << 22), 1000, false),
            (5, u32::MAX, true),
            (u32::MAX, 5, true),
            (0, 1 << 17, false),
            (1 << 31, 1000, false),
        ] {
            let found = super::is_credible(seq, expected);
            assert_eq!(found, is_credible, "{seq} {expected}");
        }
    }

    #[test]
    fn the_first_answer_acknowledges_what_was_sent() {
        for (flags, acked, expected) in [
            (tcp::SYN | tcp::ACK, 1001, true),
            (tcp::RST | tcp::ACK, 1001, true),
            (tcp::RST, 1001, false),
            (tcp::SYN | tcp::ACK, 1 << 30, false),
        ] {
            assert_eq!(
                is_first_answer(flags, acked, 1000),
                expected,
                "{flags} {acked}"
            );
        }
    }

    const HOUR: u32 = 3600;

    #[test]
    fn silence_ends_flows_by_their_kind() {
        let seen = |state| FlowValue {
            state,
            seen_s: 1000,
            ..FlowValue::default()
        };
        for (state, proto, silent_s, idle, void) in [
            (FLOW_ANSWERED, ipv4::TCP, 20 * HOUR, false, false),
            (FLOW_ANSWERED, ipv4::TCP, 25 * HOUR, true, false),
            (FLOW_ANSWERED | FLOW_FIN_REPLY, ipv4::TCP, 301, true, false),
            (0, ipv4::TCP, 121, false, true),
            (FLOW_ANSWERED, ipv4::UDP, 120, false, false),
            (FLOW_ANSWERED, ipv4::UDP, 181, true, true),
        ] {
            let (value, now_s) = (seen(state), 1000 + silent_s);
            let connection_s = 24 * HOUR;
            let expiry = Expiry {
                now_s,
                connection_s,
            };
            let found = (expiry.ends(&value, proto), is_void(&value, proto, now_s));
            assert_eq!(found, (idle, void), "{state} {proto} {silent_s}");
        }
        let short = Expiry {
            now_s: 1000 + 2 * HOUR,
            connection_s: HOUR,
        };
        assert!(short.ends(&seen(FLOW_ANSWERED), ipv4::TCP));
    }

    #[test]
    fn an_end_of_a_closing_connection_is_asked_before_the_connection_is_removed() {
        let expiry = Expiry {
            now_s: 1000,
            connection_s: 24 * HOUR,
        };
        for (state, proto, silent_s, expected) in [
            (FLOW_ANSWERED | FLOW_FIN_REPLY, ipv4::TCP, 241, true),
            (FLOW_ANSWERED | FLOW_RST, ipv4::TCP, 241, true),
            (FLOW_ANSWERED | FLOW_FIN_REPLY, ipv4::TCP, 240, false),
            (FLOW_ANSWERED, ipv4::TCP, 241, false),
        ] {
            let value = FlowValue {
                state,
                seen_s: 1000 - silent_s,
                ..FlowValue::default()
            };
            assert_eq!(expiry.doubts(&value, proto), expected, "{state} {silent_s}");
            assert!(!expiry.ends(&value, proto), "too late to ask");
        }
    }

    #[test]
    fn a_port_is_given_away_after_its_connection_or_a_silence() {
        let seen = |state| FlowValue {
            state,
            seen_s: 1000,
            ..FlowValue::default()
        };
        assert!(!gives_way(&seen(0), 1001));
        assert!(gives_way(&seen(0), 1002));
        assert!(
            !gives_way(&seen(FLOW_RST), 1000),
            "anybody can send a reset"
        );
        assert!(gives_way(&seen(FLOW_FIN_FORWARD | FLOW_FIN_REPLY), 1000));
    }

    #[test]
    fn a_packet_noted_after_the_clock_was_read_is_no_silence() {
        let value = FlowValue {
            seen_s: 1001,
            ..FlowValue::default()
        };
        let expiry = Expiry {
            now_s: 1000,
            connection_s: 0,
        };
        assert!(!expiry.ends(&value, ipv4::TCP));
        assert!(!is_void(&value, ipv4::TCP, 1000));
        assert!(!gives_way(&value, 1000));
    }

    proptest! {
        #[test]
        fn a_slot_is_always_inside(hash: u32) {
            prop_assert!(maglev_slot(hash) < MAGLEV_SIZE as u64);
        }
    }
}
