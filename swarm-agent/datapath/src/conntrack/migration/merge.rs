//! Reconciles the two records of a flow whose packets have met both the former and the new programs.
//! In doubt a connection stays established: if it has closed, its entry expires some minutes later.

use swarm_abi::Addr;
use swarm_abi::conntrack::tcp_state::is_closed;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{FLOW_CONTINUED, FLOW_REPLIED, Flow, Translation};

/// Neither table has established a connection of whose handshake each has seen a part.
fn established_if_verified(mut flow: Flow) -> Flow {
    if flow.is_verified() {
        flow.flags |= Flow::ESTABLISHED;
    }
    flow
}

/// Whether a flow of the former table takes a key from one of the new table.
pub(super) fn prevails(former: &Flow, present: &Flow) -> bool {
    let rank = |it: &Flow| {
        (
            it.is_established(),
            !is_closed(it.state),
            it.state & FLOW_REPLIED,
            it.seen_s,
        )
    };
    rank(former) >= rank(present)
}

/// The record that replaces the present one. `None` if the former one adds nothing, as with nearly all
/// flows: a packet that meets a replacement is dropped.
pub(super) fn merge(former: &Flow, present: &Flow) -> Option<Flow> {
    let (mut merged, other) = if prevails(former, present) {
        (*former, present)
    } else {
        (*present, former)
    };
    let path = |it: &Flow| {
        (
            it.backend_be,
            Translation {
                node: Addr::NONE,
                ..it.to
            },
        )
    };
    // A closed flow beside a handshake is an earlier connection with the same ports.
    if path(former) == path(present) && (merged.is_established() || !is_closed(other.state)) {
        if completes_handshake(&merged, other) {
            merged.state |= FLOW_CONTINUED;
        }
        merged.state |= other.state;
        merged.seen_s = merged.seen_s.max(other.seen_s);
        merged = established_if_verified(merged);
    }
    // The next packet corrects the sequence numbers.
    let gist = |it: &Flow| (it.flags, it.state, it.backend_be, it.to);
    (gist(&merged) != gist(present) || merged.seen_s.saturating_sub(present.seen_s) > 2)
        .then_some(merged)
}

/// Whether one table has seen the SYN+ACK, and only the other the client's acknowledgement of it.
fn completes_handshake(replied: &Flow, other: &Flow) -> bool {
    replied.proto == ipproto::TCP
        && replied.state & !other.state & FLOW_REPLIED != 0
        && (1..=65_536).contains(&other.acked.wrapping_sub(replied.acked))
}

#[cfg(test)]
mod tests {
    use swarm_abi::maps::{FLOW_FIN_FORWARD, FLOW_FIN_REPLY};

    use super::*;

    const OPEN: u8 = FLOW_REPLIED | FLOW_CONTINUED;
    const CLOSED: u8 = OPEN | FLOW_FIN_FORWARD | FLOW_FIN_REPLY;
    const SERVER_ISN: u32 = 7_000_000;

    fn flow(state: u8, acked: u32) -> Flow {
        established_if_verified(Flow {
            proto: ipproto::TCP,
            state,
            acked,
            ..Flow::default()
        })
    }

    #[test]
    fn a_connection_keeps_what_either_table_has_seen_of_it() {
        let (syn, syn_ack, open) = (flow(0, 0), flow(FLOW_REPLIED, SERVER_ISN), flow(OPEN, 9));
        let fins = [FLOW_FIN_FORWARD, FLOW_FIN_REPLY].map(|fin| flow(OPEN | fin, 9));
        for (name, [one, other], expected) in [
            (
                "a split handshake",
                [syn_ack, flow(0, SERVER_ISN + 1)],
                (OPEN, true),
            ),
            ("a spoofed SYN", [syn_ack, syn], (FLOW_REPLIED, false)),
            ("a late handshake", [open, syn], (OPEN, true)),
            ("a FIN in each", fins, (CLOSED, true)),
            (
                "closed, or opened again",
                [flow(CLOSED, 9), open],
                (CLOSED, true),
            ),
            ("a reused port", [flow(CLOSED, 9), syn], (0, false)),
        ] {
            for (former, present) in [(one, other), (other, one)] {
                let merged = merge(&former, &present).unwrap_or(present);
                assert_eq!((merged.state, merged.is_established()), expected, "{name}");
            }
        }
    }

    #[test]
    fn a_busy_flow_is_not_rewritten_and_an_idle_one_keeps_its_last_packet() {
        let at = |seen_s| Flow {
            seen_s,
            ..flow(OPEN, seen_s)
        };
        assert_eq!(merge(&at(100), &at(101)), None);
        assert_eq!(merge(&at(101), &at(100)), None);
        assert_eq!(merge(&at(270), &at(100)), Some(at(270)));
    }

    #[test]
    fn a_connection_prevails_over_a_flow_that_one_of_its_segments_has_made() {
        let stray = Flow {
            backend_be: 7,
            seen_s: 5,
            ..flow(0, 9)
        };
        assert_eq!(merge(&flow(OPEN, 9), &stray), Some(flow(OPEN, 9)));
        assert_eq!(merge(&stray, &flow(OPEN, 9)), None);
    }
}
