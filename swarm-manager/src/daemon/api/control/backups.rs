//! The control service's calls for off-site backups.

use swarm_manager_core::{backups::DueJob, control};
use swarm_model::{agent_call::BackupJob, requests::BackupChange};
use swarm_proto::{Wire as _, wire};
use tonic::Response;

use super::{ControlApi, Reply};
use crate::{
    clock::now,
    daemon::{
        Running,
        api::{agent_calls::backups::call, malformed, refuse},
    },
};

pub(super) async fn report(api: &ControlApi) -> Reply<wire::BackupReport> {
    let report = |store: &_, running: &Running| {
        let activities = running.agents.backups.activities();
        Ok(control::backup_report(store, activities, now()))
    };
    Ok(Response::new(api.read(report).await?.to_wire()))
}

pub(super) async fn change(
    api: &ControlApi,
    change: wire::BackupChange,
) -> Reply<wire::BackupChanged> {
    let change = BackupChange::from_wire(change).map_err(malformed)?;
    let written = api.write(|store, now| control::change_backups(store, &change, now));
    let number = written.await?;
    Ok(Response::new(wire::BackupChanged { number }))
}

pub(super) async fn snapshots(api: &ControlApi, volume: String) -> Reply<wire::BackupOutcome> {
    let running = api.manager.running().map_err(refuse)?;
    running.raft.linearize().await.map_err(refuse)?;
    let job = DueJob::of_leader(BackupJob::List { volume });
    Ok(Response::new(call(&running, &job).await.to_wire()))
}
