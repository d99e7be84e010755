//! The control service's calls for off-site backups.

use swarm_manager_core::{control, volumes::backups::DueJob};
use swarm_model::{
    agent_call::{BackupJob, BackupOutcome},
    error::ControlError,
    requests::{BackupChange, BackupChanged, BackupReport},
};

use super::{Reader, Writer};
use crate::{clock::now, daemon::api::agent_calls::backups::call};

impl Reader {
    pub(super) async fn backup_report(&self) -> Result<BackupReport, ControlError> {
        self.read(|store| {
            let activities = self.running.agents.backups.activities();
            Ok(control::backup_report(store, activities, now()))
        })
        .await
    }

    pub(super) async fn snapshots(&self, volume: String) -> Result<BackupOutcome, ControlError> {
        self.running.raft.linearize().await?;
        let job = DueJob::of_leader(BackupJob::List { volume });
        Ok(call(&self.running, &job).await)
    }
}

impl Writer {
    pub(super) async fn change_backups(
        &self,
        change: BackupChange,
    ) -> Result<BackupChanged, ControlError> {
        let number = self
            .write(|store, now| control::change_backups(store, &change, now))
            .await?;
        Ok(BackupChanged { number })
    }
}
