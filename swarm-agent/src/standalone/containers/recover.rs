//! Takes over the containers of an earlier agent or of an earlier boot, and stops them when the
//! host goes down.

use std::sync::Arc;

use anyhow::Context as _;
use futures::future::join_all;
use parking_lot::Mutex;
use swarm_agent_engine_api::StopOptions;
use swarm_agent_executor::{Executor, Status};
use swarm_model::standalone::restart::Next;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    BACKLOG, Containers, Entry, Phase, connect::client, entry::exit_code, stop::stop_process,
    store::Store,
};
use crate::{config::Options, standalone::networks::Networks};

impl Containers {
    /// Reads the containers, and tells `networks` which are connected. Starts nothing yet.
    pub(crate) async fn open(
        options: &Options,
        executor: Arc<dyn Executor>,
        networks: Arc<Networks>,
    ) -> anyhow::Result<Self> {
        let store = Store::new(options);
        let mut records = store.records().context("reading standalone containers")?;
        let containers = Self {
            executor,
            networks,
            store,
            log_driver: options.containers.logs.driver(),
            index: Mutex::default(),
            notices: broadcast::Sender::new(BACKLOG),
            shutting_down: CancellationToken::new(),
        };
        let mut connected = Vec::new();
        if !records.is_empty() {
            for made in containers.executor.list().await? {
                let Some(record) = records.remove(&made.id) else {
                    continue;
                };
                let entry = containers.adopt(Entry::new(record, made));
                let kept = entry.read(|state| state.connected.clone());
                connected.extend(kept.map(|kept| (client(&entry, &entry.record()), kept)));
            }
        }
        for (id, record) in records {
            if containers.executor.has_directory(&id) {
                warn!(container = %id, name = record.name, "containerd does not have this container; its definition is kept");
            } else {
                info!(container = %id, name = record.name, "forgetting a container that is gone");
                containers.store.remove(&id)?;
            }
        }
        containers.reserve_addresses();
        containers.networks.restore(connected).await;
        Ok(containers)
    }

    fn adopt(&self, entry: Entry) -> Arc<Entry> {
        let entry = Arc::new(entry);
        if let Status::Running { pid, started_at } = entry.made.status {
            entry.change(|state| {
                state.phase = Phase::Running { pid, started_at };
                state.connected = self.store.connected(entry.id());
                let supervision = &mut state.record.supervision;
                supervision.is_wanted |= !supervision.outlives_reboot();
            });
        }
        let mut index = self.index();
        let name = entry.read(|state| state.record.name.clone());
        index.names.insert(name, entry.id().clone());
        index.entries.insert(entry.id().clone(), Arc::clone(&entry));
        entry
    }

    /// Supervises the running containers, and applies `--rm` and restart policies to the others.
    pub(crate) async fn resume(self: &Arc<Self>) {
        let (all, has_rebooted) = (self.all(), self.store.has_rebooted());
        for entry in all.iter().filter(|entry| !entry.is_running()) {
            self.recover(entry, has_rebooted).await;
        }
        if !all.is_empty()
            && let Err(error) = self.store.mark_boot()
        {
            warn!(%error, "cannot write to the run directory");
        }
        for entry in all {
            if matches!(entry.phase(), Phase::Running { .. } | Phase::Restarting) {
                swarm_loops::spawn("container", Arc::clone(self).supervise(entry));
            }
        }
        swarm_loops::spawn("swarm-attachments", Arc::clone(self).follow_swarm());
    }

    async fn recover(&self, entry: &Arc<Entry>, has_rebooted: bool) {
        let id = entry.id();
        // It has exited while no agent ran, or an agent has ended in the middle of its start.
        if self.store.connected(id).is_some() || self.networks.namespace_path(id).exists() {
            self.disconnect(entry).await;
        }
        let mut record = entry.record();
        let before = record.supervision;
        let has_run = !matches!(
            entry.made.status,
            Status::Exited {
                started_at: None,
                ..
            }
        );
        let code = exit_code(&entry.made.status).filter(|_| has_run || before.auto_remove);
        let next = record.supervision.after_recovery(code, has_rebooted);
        if record.supervision != before
            && let Err(error) = self.store.save_supervision(id, &record).await
        {
            warn!(container = %id, %error, "cannot save a container's restart state");
        }
        entry.change(|state| state.record = record);
        match next {
            Next::Stay => {}
            Next::Start => entry.change(|state| state.phase = Phase::Restarting),
            Next::Remove => self.auto_remove(entry).await,
        }
    }

    /// Stops all containers, each with its signal and grace period. The next agent treats that as a
    /// reboot. Returns what went wrong.
    pub(crate) async fn shut_down(&self) -> Vec<String> {
        self.shutting_down.cancel();
        let stops = self.all().into_iter().map(async |entry| {
            // A start that is in progress ends first.
            drop(self.lock_to_stop(&entry).await);
            if !entry.is_running() {
                return None;
            }
            let options = StopOptions::default();
            let stopped = stop_process(self.executor.as_ref(), entry.id(), &options).await;
            if let (Err(error), true) = (stopped, entry.is_running()) {
                return Some(format!("container {}: {error}", entry.id()));
            }
            let has_ended = |state: &super::State| !matches!(state.phase, Phase::Running { .. });
            entry.until(has_ended).await;
            drop(entry.operation.lock().await);
            None
        });
        let mut problems: Vec<_> = join_all(stops).await.into_iter().flatten().collect();
        if problems.is_empty() {
            problems.extend(
                self.store
                    .mark_shutdown()
                    .err()
                    .map(|error| error.to_string()),
            );
        }
        problems
    }
}
