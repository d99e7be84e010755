//! Removes, at start, the leftovers of an earlier agent: snapshots, directories and tasks without a
//! container, leases of interrupted pulls, FIFOs of exec processes. The only other client
//! of our namespace is BuildKit, whose snapshots and leases are its cache.
//!
//! That containerd lacks a container does not make it a leftover: its root directory may be on a
//! disk that is not mounted.

use std::collections::BTreeSet;

use containerd_client::services::v1::snapshots::{Kind, ListSnapshotsRequest};
use futures::future::join_all;

use super::container::{create::GC_ROOT, record::Record};
use super::image::unpack::EXTRACT_PREFIX;
use super::{Engine, cgroup, shims, tolerate};
use crate::Error;
use crate::spec::ContainerId;

impl Engine {
    /// Replaces the histories that a power cut has damaged, and reports damaged records.
    pub(crate) async fn repair(&self) -> Result<(), Error> {
        for stored in self.containers.stored_containers().await? {
            if let Some(error) = Record::damage(&stored) {
                tracing::warn!(
                    container = %stored.id, %error,
                    "cannot read the container's record in containerd: it has no health check and is stopped with SIGTERM"
                );
            }
            if let Some(record) = Record::from_stored(&stored)
                && let Ok(id) = ContainerId::new(stored.id)
            {
                let directory = self.containers.directory(&id);
                directory.repair();
                directory.link_log();
                // Releases before 0.4.0 did not note them.
                let noted = directory.note_volumes(&record.setup);
                tolerate("note a container's volumes", noted)?;
            }
        }
        Ok(())
    }

    /// What cannot be removed now stays until the next start.
    pub(crate) async fn clean_up(&self) -> Result<(), Error> {
        tolerate("remove a lease", self.api.clean_up_leases().await)?;
        let containers = self.containers.stored_containers().await?;
        let known: BTreeSet<&str> = containers.iter().map(|stored| stored.id.as_str()).collect();
        tolerate("remove a task", self.clean_up_tasks(&known).await)?;
        let used: BTreeSet<&str> = containers
            .iter()
            .map(|stored| stored.snapshot_key.as_str())
            .collect();
        tolerate("list snapshots", self.clean_up_snapshots(&used).await)?;
        let ids = self.containers.directories().ids()?;
        let forgotten = ids.iter().filter(|id| !known.contains(id.as_str()));
        for ended in join_all(forgotten.map(|id| self.end_forgotten(id))).await {
            tolerate("stop a forgotten container", ended)?;
        }
        self.clean_up_directories(&known)?;
        for id in self.secrets.ids()? {
            if !known.contains(id.as_str()) {
                tolerate("remove secrets", self.mounts.remove_tmpfs(&id).await)?;
            }
        }
        tolerate("remove streams", self.streams.clean_up(&known))?;
        tolerate("remove pipes", self.clean_up_pipes())
    }

    fn clean_up_directories(&self, known: &BTreeSet<&str>) -> Result<(), Error> {
        let transient = self.containers.directories().transient_ids()?;
        for id in &transient {
            let directory = self.containers.directory(id);
            if known.contains(id.as_str()) {
                directory.mark_lasting();
            } else {
                tracing::info!(container = %id, "removing the directory of a container that is gone");
                tolerate("remove a directory", directory.remove())?;
            }
        }
        for id in self.containers.directories().ids()? {
            if !known.contains(id.as_str()) && !transient.contains(&id) {
                tracing::warn!(
                    container = %id, directory = %self.containers.directory(&id).path().display(),
                    "containerd does not have this container; its log and volumes are kept. If containerd's disk is missing, mount it and restart containerd and the agent; otherwise delete the directory"
                );
            }
        }
        Ok(())
    }

    async fn clean_up_tasks(&self, known: &BTreeSet<&str>) -> Result<(), Error> {
        let tasks = self.containers.tasks_by_id().await?;
        shims::kill_idle(&self.config.socket, &self.config.namespace, |id| {
            tasks.contains_key(id)
        });
        for name in tasks.into_keys() {
            if known.contains(name.as_str()) {
                continue;
            }
            let id = ContainerId::new(name)?;
            tracing::info!(container = %id, "killing a task whose container is gone");
            // containerd passes no signal on to a task without a container.
            cgroup::kill_processes(&id, &self.cgroups_path(&id)).await?;
            self.delete_task(&id).await?;
        }
        Ok(())
    }

    async fn clean_up_snapshots(&self, used: &BTreeSet<&str>) -> Result<(), Error> {
        let request = ListSnapshotsRequest {
            snapshotter: self.config.snapshotter.clone(),
            ..ListSnapshotsRequest::default()
        };
        let failed = || self.api.failed("list snapshots");
        let response = self.api.snapshots().list(self.api.request(request)).await;
        let mut stream = response.map_err(failed())?.into_inner();
        let mut unused = Vec::new();
        while let Some(message) = stream.message().await.map_err(failed())? {
            for info in message.info {
                // Committed snapshots belong to images; containerd removes them itself.
                let is_ours =
                    info.labels.contains_key(GC_ROOT) || info.name.starts_with(EXTRACT_PREFIX);
                if is_ours && info.kind() != Kind::Committed && !used.contains(info.name.as_str()) {
                    unused.push(info.name);
                }
            }
        }
        for key in unused {
            tracing::info!(snapshot = %key, "removing an unused snapshot");
            let removed = self
                .images
                .remove_snapshot(&self.config.snapshotter, &key)
                .await;
            tolerate("remove a snapshot", removed)?;
        }
        Ok(())
    }

    fn clean_up_pipes(&self) -> Result<(), Error> {
        let path = self.execs.pipes_dir();
        match std::fs::remove_dir_all(path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Error::file("remove", path)(error));
            }
            Ok(()) | Err(_) => {}
        }
        std::fs::create_dir_all(path).map_err(Error::file("create", path))
    }
}
