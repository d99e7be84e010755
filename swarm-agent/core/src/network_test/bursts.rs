//! Decides from TCP's retransmissions whether the bursts to a partner are lost.

use core::ops::ControlFlow;

use swarm_model::agent_call::LostBurst;

/// The exchanges in a row that must fail. The first one may only discover the path MTU.
const EXCHANGES: usize = 3;
/// The retransmissions from which a burst counts as lost. A tail loss probe is one.
const LOST_SEGMENTS: u8 = 3;

/// The retransmitted segments of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retransmissions {
    pub client: u8,
    /// The server's count, if its report has arrived.
    pub server: Option<u8>,
}

/// The verdict after these exchanges, or `Continue` if it needs another one. `None` stands for a
/// connection that was not established.
pub fn judge_bursts(
    partner: u16,
    exchanges: &[Option<Retransmissions>],
) -> ControlFlow<Option<LostBurst>> {
    let is_reply = match exchanges.last() {
        Some(Some(last)) if last.client < LOST_SEGMENTS => {
            if last.server.is_some_and(|count| count < LOST_SEGMENTS) {
                return ControlFlow::Break(None);
            }
            true
        }
        _ => false,
    };
    if exchanges.len() < EXCHANGES {
        return ControlFlow::Continue(());
    }
    ControlFlow::Break(Some(LostBurst { partner, is_reply }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_failed_exchanges_name_the_direction_and_a_clean_one_ends_the_test() {
        let counts = |client, server| Some(Retransmissions { client, server });
        let failures = [
            (None, false),
            (counts(3, Some(0)), false),
            (counts(1, Some(3)), true),
            (counts(0, None), true),
        ];
        for (failed, is_reply) in failures {
            assert!(judge_bursts(7, &[failed; 2]).is_continue());
            let lost = LostBurst {
                partner: 7,
                is_reply,
            };
            assert_eq!(
                judge_bursts(7, &[failed; 3]),
                ControlFlow::Break(Some(lost))
            );
            assert_eq!(
                judge_bursts(7, &[failed, failed, counts(2, Some(2))]),
                ControlFlow::Break(None)
            );
        }
    }
}
