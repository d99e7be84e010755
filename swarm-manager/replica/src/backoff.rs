//! The backoff of elections. Election timeouts are short for the sake of failover. An election
//! takes five syncs in a row, so on slow disks the next one would always interrupt it.
//!
//! A manager that has stored a vote therefore neither grants nor counts pre-votes for a while, and
//! no quorum with it starts another election. Votes are never withheld, so safety is not affected.

use std::{sync::Arc, time::Duration};

use openraft::{
    Instant as _, alias::InstantOf, raft::VoteResponse, type_config::TypeConfigExt as _,
};
use parking_lot::{Mutex, MutexGuard};

use crate::{
    timing::{BACKOFF_SYNCS, MAX_BACKOFF},
    types::{LeaderId, Types},
};

/// An election whose winner has not committed an entry yet.
#[derive(Clone, Copy, Debug)]
struct Election {
    candidate: LeaderId,
    /// The terms before it that have ended without a working leader.
    failures: u32,
    /// The longest sync of a vote in all of them.
    slowest: Duration,
}

impl Election {
    /// The state after a vote for `candidate` was synced in the time `took`.
    fn after_vote(before: Option<Self>, candidate: LeaderId, took: Duration) -> Self {
        let failures = |it: Self| {
            it.failures
                .saturating_add((candidate.term > it.candidate.term).into())
        };
        Self {
            candidate,
            failures: before.map_or(0, failures),
            slowest: before.map_or(took, |it| it.slowest.max(took)),
        }
    }

    fn timeout(self) -> Duration {
        let factor = BACKOFF_SYNCS.saturating_mul(2_u32.saturating_pow(self.failures));
        self.slowest.saturating_mul(factor).min(MAX_BACKOFF)
    }
}

/// The open election, and the time of this manager's last vote in it.
type LastVote<C> = Option<(Election, InstantOf<C>)>;

/// The backoff of one manager, shared by its log, its transport and its node.
#[derive(Clone, Debug, Default)]
pub struct ElectionBackoff<C: Types>(Arc<Mutex<LastVote<C>>>);

impl<C: Types> ElectionBackoff<C> {
    fn lock(&self) -> MutexGuard<'_, LastVote<C>> {
        self.0.lock()
    }

    /// Starts the timeout after the sync of a vote.
    pub(crate) fn note_vote(&self, candidate: LeaderId, took: Duration) {
        let mut last = self.lock();
        let before = last.map(|(election, _)| election);
        *last = Some((Election::after_vote(before, candidate, took), C::now()));
    }

    /// Ends the backoff if the candidate of the last vote has committed an entry of its own.
    pub(crate) fn note_commit(&self, leader: LeaderId) {
        self.lock()
            .take_if(|(election, _)| election.candidate == leader);
    }

    /// Turns a pre-vote, given or received, into a refusal until the open election has timed out.
    pub fn filter(&self, mut pre_vote: VoteResponse<C>) -> VoteResponse<C> {
        pre_vote.vote_granted &= self
            .lock()
            .is_none_or(|(election, voted)| voted.elapsed() >= election.timeout());
        pre_vote
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{messages::tests::Config, types::Vote};

    fn candidate(term: u64) -> LeaderId {
        Vote::new(term, 7).leader_id
    }

    /// The timeouts after votes in these terms with these sync times, all in milliseconds.
    fn timeouts<const N: usize>(votes: [(u64, u64); N]) -> [u128; N] {
        let mut open = None;
        votes.map(|(term, took)| {
            let next = Election::after_vote(open, candidate(term), Duration::from_millis(took));
            open.insert(next).timeout().as_millis()
        })
    }

    #[test]
    fn the_timeout_follows_the_slowest_sync_and_doubles_with_each_failed_term() {
        assert_eq!(timeouts([(1, 2), (1, 2), (2, 2), (3, 2)]), [20, 20, 40, 80]);
        assert_eq!(
            timeouts([(1, 200), (2, 2), (9, 2), (10, 2)]),
            [2000, 4000, 8000, 10_000]
        );
        let endless: [_; 100] = std::array::from_fn(|term| (term as u64, 2000));
        assert_eq!(timeouts(endless), [10_000; 100]);
    }

    #[test]
    fn pre_votes_count_again_once_the_winner_has_committed() {
        let backoff = ElectionBackoff::<Config>::default();
        let counts = |is_granted| {
            backoff
                .filter(VoteResponse::new(Vote::new(1, 1), None, is_granted))
                .vote_granted
        };
        assert!(counts(true) && !counts(false));
        backoff.note_vote(candidate(5), Duration::from_secs(2));
        backoff.note_commit(candidate(4));
        assert!(!counts(true));
        backoff.note_commit(candidate(5));
        assert!(counts(true));
    }
}
