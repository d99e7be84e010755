//! The leader's lease, as one manager sees it at one moment. It only keeps elections from
//! disturbing a live leader: no read relies on it, so managers may differ about its length.

use std::time::Duration;

use openraft::ServerState;

use crate::{timing::HEARTBEAT_MS, types::Vote};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    /// This manager's vote. A committed one names the leader.
    pub(crate) vote: Vote,
    pub(crate) role: ServerState,
    pub(crate) is_only_voter: bool,
    /// The time since the vote or the leader's last message. On the leader, the age of the last
    /// heartbeat that a majority has acknowledged.
    pub(crate) silence: Duration,
    pub(crate) length: Duration,
}

impl Lease {
    const fn granted(&self) -> Duration {
        if self.vote.committed {
            self.length
        } else {
            Duration::ZERO
        }
    }

    /// For how much longer this manager refuses other candidates.
    pub(crate) const fn left(&self) -> Duration {
        self.granted().saturating_sub(self.silence)
    }

    /// The time until this manager requests pre-votes. The election timeout is between half a lease
    /// and a whole one, and counts from the end of the lease or from the last attempt.
    pub(crate) fn until_election(&self, jitter: u64, since_attempt: Duration) -> Duration {
        let thousandths = 500 + u32::try_from(jitter % 500).unwrap_or_default();
        let timeout = self.length * thousandths / 1000;
        let first = (self.granted() + timeout).saturating_sub(self.silence);
        first.max(timeout.saturating_sub(since_attempt))
    }

    /// Whether this is a leader that sends nothing now. After its lease it pauses and sends in
    /// turns. A pause is long enough for an election among followers that cannot reply to it.
    pub(crate) fn pauses_leader(&self) -> bool {
        let turn = self.length * 2 + Duration::from_millis(HEARTBEAT_MS);
        let overdue = self.silence.checked_sub(self.length);
        self.role == ServerState::Leader
            && overdue.is_some_and(|it| (it.as_nanos() / turn.as_nanos()).is_multiple_of(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::LEASE;

    fn lease(role: ServerState, silence_ms: u64) -> Lease {
        Lease {
            vote: Vote::new_committed(4, 1),
            role,
            is_only_voter: false,
            silence: Duration::from_millis(silence_ms),
            length: LEASE,
        }
    }

    #[test]
    fn an_election_waits_for_the_lease_and_for_the_attempt_before_it() {
        let wait = |lease: Lease, jitter, since| {
            let since = Duration::from_millis(since);
            lease.until_election(jitter, since).as_millis()
        };
        let (fresh, silent) = (
            lease(ServerState::Follower, 0),
            lease(ServerState::Follower, 600),
        );
        assert_eq!([wait(fresh, 0, 900), wait(fresh, 499, 900)], [450, 599]);
        assert_eq!([wait(silent, 499, 900), wait(silent, 0, 50)], [0, 100]);
        let split = Lease {
            vote: Vote::new(5, 2),
            ..fresh
        };
        assert_eq!((split.left(), wait(split, 0, 900)), (Duration::ZERO, 150));
    }

    #[test]
    fn only_a_leader_without_a_majority_pauses_and_it_does_so_in_turns() {
        let pauses = |role| [299, 300, 999, 1000, 1700].map(|ms| lease(role, ms).pauses_leader());
        assert_eq!(
            pauses(ServerState::Leader),
            [false, true, true, false, true]
        );
        assert_eq!(pauses(ServerState::Follower), [false; 5]);
    }
}
