//! The bans that this host enforces: its own, its swarm's, and those that wait for a quorum. All
//! are saved, and reach the data plane as one plan, before the programs serve any port.

use std::sync::Arc;

use parking_lot::Mutex;
use swarm_model::{
    bans::{self, BanPlan},
    error::{Code, ControlError},
    types::{BanChange, BanOutcome, BanShard},
};
use tracing::error;

use super::DataPlane;
use crate::state::{BanList, BanScope, StateDir, StateError};

/// The list of each [`BanScope`].
#[derive(Clone, Debug, Default)]
pub(crate) struct BanLists {
    pub(crate) host: BanList,
    pub(crate) swarm: BanList,
    pub(crate) pending: BanList,
}

impl BanLists {
    const fn of(&mut self, scope: BanScope) -> &mut BanList {
        match scope {
            BanScope::Host => &mut self.host,
            BanScope::Swarm => &mut self.swarm,
            BanScope::Pending => &mut self.pending,
        }
    }
}

/// Keeps the lists, their files and the data plane equal. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Bans {
    state: StateDir,
    plane: DataPlane,
    /// Locked while files are written, so only blocking threads take it.
    lists: Arc<Mutex<BanLists>>,
}

impl Bans {
    /// Continues with the bans of an earlier agent.
    pub(super) fn open(state: StateDir, plane: DataPlane) -> Result<Self, StateError> {
        let lists = BanLists {
            host: state.bans(BanScope::Host)?,
            swarm: state.bans(BanScope::Swarm)?,
            pending: state.bans(BanScope::Pending)?,
        };
        plane.set_bans(plan(&lists));
        Ok(Self {
            state,
            plane,
            lists: Arc::new(Mutex::new(lists)),
        })
    }

    /// A copy of all lists.
    pub(crate) async fn lists(&self) -> Result<BanLists, ControlError> {
        self.locked(|_, lists| Ok(lists.clone())).await
    }

    /// Changes a list of this host, and returns when that is saved and enforced.
    pub(crate) async fn change(
        &self,
        scope: BanScope,
        change: BanChange,
    ) -> Result<BanOutcome, ControlError> {
        let changed = self.locked(move |this, lists| {
            let stored: Vec<_> = lists.of(scope).values().collect();
            let (shards, outcome) = bans::change(&stored, &change, swarm_proto::now())?;
            if !shards.is_empty() {
                this.save_own(scope, lists.of(scope), &shards)
                    .map_err(failed)?;
                lists
                    .of(scope)
                    .extend(shards.into_iter().map(|it| (it.number, it)));
                this.plane.set_bans(plan(lists));
            }
            Ok(outcome)
        });
        let outcome = changed.await?;
        self.plane.enforce_bans().await.map_err(failed)?;
        Ok(outcome)
    }

    /// Saves all shards. If that fails, as on a full disk, the earlier ones are put back.
    fn save_own(
        &self,
        scope: BanScope,
        old: &BanList,
        shards: &[BanShard],
    ) -> Result<(), StateError> {
        let save = |shard: &BanShard| self.state.save_bans(scope, shard);
        for (saved, shard) in shards.iter().enumerate() {
            let Err(problem) = save(shard) else {
                continue;
            };
            for BanShard { number, .. } in &shards[..saved] {
                let blank = empty(*number);
                if let Err(error) = save(old.get(number).unwrap_or(&blank)) {
                    error!(%error, "cannot undo a refused change of the bans; the next agent has a part of it");
                }
            }
            return Err(problem);
        }
        Ok(())
    }

    /// Takes shards of the swarm's list from a session. `is_whole`: all others are empty.
    pub(crate) async fn assign(&self, shards: Vec<BanShard>, is_whole: bool) {
        if shards.is_empty() && !is_whole {
            return;
        }
        let assigned = self.locked(move |this, lists| {
            let cleared = lists.swarm.keys().filter(|_| is_whole);
            let mut new: BanList = cleared.map(|number| (*number, empty(*number))).collect();
            new.extend(shards.into_iter().map(|shard| (shard.number, shard)));
            new.retain(|number, it| {
                lists
                    .swarm
                    .get(number)
                    .is_none_or(|old| old.bans != it.bans)
            });
            if new.is_empty() {
                return Ok(());
            }
            let save = |shard| this.state.save_bans(BanScope::Swarm, shard);
            let saved = new.values().try_for_each(save);
            lists.swarm.extend(new);
            this.plane.set_bans(plan(lists));
            saved.map_err(failed)
        });
        if let Err(error) = assigned.await {
            error!(%error, "cannot save the swarm's bans: a restart without managers would lose them");
        }
        if let Err(error) = self.plane.enforce_bans().await {
            error!(finding = "event", %error, "cannot program the swarm's bans");
        }
    }

    /// Ends the swarm's bans on this host.
    pub(super) async fn leave(&self) -> Result<(), ControlError> {
        let pending = self.forget(BanScope::Pending).await;
        self.forget(BanScope::Swarm).await.and(pending)
    }

    /// Empties a list.
    pub(crate) async fn forget(&self, scope: BanScope) -> Result<(), ControlError> {
        let forgotten = self.locked(move |this, lists| {
            if !std::mem::take(lists.of(scope)).is_empty() {
                this.plane.set_bans(plan(lists));
            }
            this.state.forget_bans(scope).map_err(failed)
        });
        let forgotten = forgotten.await;
        self.plane.enforce_bans().await.map_err(failed)?;
        forgotten
    }

    /// Runs to its end, also if the caller goes away.
    async fn locked<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &mut BanLists) -> Result<T, ControlError> + Send + 'static,
    ) -> Result<T, ControlError> {
        let this = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&this, &mut this.lists.lock()));
        done.await.map_err(failed)?
    }
}

/// Bans that seem to have ended stay in the plan, because the clock may be wrong after a boot.
fn plan(lists: &BanLists) -> BanPlan {
    let shards = lists.host.values().chain(lists.swarm.values());
    let shards = shards.chain(lists.pending.values());
    BanPlan::new(shards.flat_map(|shard| &shard.bans))
}

fn empty(number: u8) -> BanShard {
    BanShard {
        number,
        ..BanShard::default()
    }
}

fn failed(error: impl std::fmt::Display) -> ControlError {
    ControlError::new(Code::Unknown, format!("this host's bans: {error}"))
}
