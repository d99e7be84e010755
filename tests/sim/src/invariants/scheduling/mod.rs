//! The invariants of the scheduling features, one file for each. They judge by specifications,
//! tasks and nodes, and keep records of their own instead of believing those of the controllers.

mod commit;
pub(crate) mod moves_lose_nothing;
pub(crate) mod releases_do_no_harm;
pub(crate) mod rollouts_wait;
pub(crate) mod runs_happen_once;
pub(crate) mod used_versions_stay;

use std::collections::BTreeMap;

use swarm_model::store::{Event, Store, Transaction};

use self::commit::{Commit, Outages};
use crate::{
    env::{Env, Feature},
    invariants::promises::{Promises, RESTORE},
};

/// How often each case has happened that an invariant is about.
type Exercised = BTreeMap<&'static str, u64>;

/// What the invariants remember.
#[derive(Debug, Default)]
pub(crate) struct Scheduling {
    /// The feature that is checked.
    pub(crate) feature: Option<Feature>,
    pub(crate) versions: used_versions_stay::Versions,
    pub(crate) runs: runs_happen_once::Runs,
    rollouts: rollouts_wait::Rollouts,
    pub(crate) moves: moves_lose_nothing::TaskMoves,
    releases: releases_do_no_harm::Releases,
    pub(crate) promises: Promises,
    outages: Outages,
    pub(crate) exercised: Exercised,
}

impl Scheduling {
    /// Checks an entry that was just applied to `store`.
    pub(crate) fn check(
        &mut self,
        env: &Env,
        store: &Store,
        events: &[Event],
        transaction: &Transaction,
    ) -> Result<(), String> {
        let Some(feature) = self.feature else {
            return Ok(());
        };
        self.outages.note(store, events);
        let commit = Commit {
            store,
            events,
            now: transaction.now,
            outages: &self.outages,
        };
        commit.trace(env);
        let mut count = |case: &'static str| *self.exercised.entry(case).or_default() += 1;
        match feature {
            Feature::Versions => self.versions.check(commit, &mut count),
            Feature::Cron => self.runs.check(commit, &mut count),
            Feature::StartOrder => self.rollouts.check(commit, &mut count),
            Feature::Rebalancing => self.moves.check(commit, &mut count),
            Feature::Releases => self.releases.check(store, &mut count),
            Feature::Mixed => {
                if transaction.author == RESTORE {
                    self.releases.forget_slots();
                }
                self.releases.check(store, &mut count)?;
                (self.promises).check(store, events, transaction, &mut count)
            }
        }
    }
}

/// Counts a case in [`Exercised`].
pub(crate) type Count<'c> = &'c mut dyn FnMut(&'static str);
