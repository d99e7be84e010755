//! The control service's calls for the swarm's bans.

use swarm_manager_core::control;
use swarm_model::{
    bans,
    error::ControlError,
    types::{BanChange, BanOutcome, BanShard},
};

use super::{Reader, Writer};
use crate::clock::now;

impl Reader {
    pub(super) async fn bans(&self) -> Result<Vec<BanShard>, ControlError> {
        self.read(|store| Ok(store.bans().cloned().collect())).await
    }
}

impl Writer {
    pub(super) async fn change_bans(&self, change: BanChange) -> Result<BanOutcome, ControlError> {
        let (BanChange::Add { ranges, .. } | BanChange::Remove { ranges }) = &change;
        if ranges.len() == 1 {
            return self
                .write(|store, now| control::change_bans(store, &change, now))
                .await;
        }

        let checked = self.reader.read_copy(move |store| {
            let (outcome, _) = control::change_bans(store, &change, now())?;
            Ok((outcome, bans::split(&change)))
        });
        let (outcome, parts) = checked.await?;

        for part in parts {
            self.write(|store, now| control::change_bans(store, &part, now))
                .await?;
        }
        Ok(outcome)
    }
}
