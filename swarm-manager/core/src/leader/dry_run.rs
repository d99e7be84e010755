//! The leader of a [`crate::dry_run`]. No node is lost and none lags, and nothing happens unprompted:
//! no rebalancing, no standby copy, no alarm of a cron job.

use core::time::Duration;

use swarm_model::{
    id::Random,
    store::{Draft, Store},
    time::Timestamp,
};

use super::{Dirty, Leader, Step};
use crate::{
    scheduler::Placements,
    volumes::{self, moves},
};

impl Leader {
    /// A leader that has nothing left to do about `store`.
    pub(crate) fn for_dry_run(store: &Store) -> Self {
        let mut leader = Self::default();
        leader.sleepers.is_off = true;
        leader.sync(store);
        leader.dirty = Dirty::default();
        for node in store.nodes() {
            leader.programmed(&node.id, u64::MAX);
        }
        leader
    }

    /// Like [`Self::step`]. Every transaction must be applied.
    pub(crate) fn dry_step(
        &mut self,
        store: &Store,
        now: Timestamp,
        uptime: Duration,
        rng: &mut dyn Random,
    ) -> Step {
        self.programmed.begin_step(uptime);
        self.sync(store);
        self.expire_timers(uptime);
        let mut draft = Draft::with_capacity(store, now, self.capacity);
        let moves = moves::drive(&mut draft, &self.placements, self.unplaced.services());
        volumes::conclude_searches(&mut draft);
        self.reconcile(&mut draft, uptime, rng);
        let transaction = Some(draft.into_transaction()).filter(|it| !it.is_empty());
        if transaction.is_none() {
            self.dirty = Dirty::default();
        }
        let timers = self.timers.values().map(|at| at.saturating_sub(uptime));
        let rest = timers.chain(moves.map(|at| at.since(now))).min();
        Step { transaction, rest }
    }

    pub(crate) const fn placements(&self) -> &Placements {
        &self.placements
    }
}
