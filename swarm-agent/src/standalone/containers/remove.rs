//! Removes a container: for `rm`, and after an exit with `--rm`.

use std::sync::Arc;

use swarm_agent_engine_api::{HostError, RemoveOptions};
use swarm_agent_executor::{self as executor, SIGKILL};
use swarm_model::types::VolumeDriver;
use tracing::warn;

use super::{
    Change, Containers, Entry, Phase,
    create::volume_names,
    error::{conflict, container_error},
};

impl Containers {
    /// Removes a container; one that runs only with `force`.
    pub(crate) async fn remove(
        &self,
        entry: &Arc<Entry>,
        options: RemoveOptions,
    ) -> Result<(), HostError> {
        let alone = self.lock_to_stop(entry).await?;
        let id = entry.id();
        if entry.read(|state| state.is_removing) {
            return Err(conflict(format!(
                "removal of container {id} is already in progress"
            )));
        }
        if entry.phase() != Phase::Stopped && !options.force {
            let running = executor::Error::StillRunning { id: id.clone() };
            return Err(container_error(running));
        }
        entry.change(|state| (state.is_removing, state.removal_error) = (true, None));
        drop(alone);
        if let Err(error) = self.kill(entry, SIGKILL).await {
            entry.change(|state| state.is_removing = false);
            return Err(error);
        }
        let _alone = entry.lock().await?;
        let volumes = options.volumes || entry.read(|state| state.record.supervision.auto_remove);
        self.delete(entry, volumes).await
    }

    /// Removes a stopped container whose lock the caller holds, with its anonymous volumes.
    pub(super) async fn auto_remove(&self, entry: &Arc<Entry>) {
        if let Err(error) = self.delete(entry, true).await {
            warn!(container = %entry.id(), %error, "cannot remove a container after its exit");
        }
    }

    async fn delete(&self, entry: &Arc<Entry>, with_volumes: bool) -> Result<(), HostError> {
        let id = entry.id();
        let deleted = match self.executor.delete(id, true).await {
            Ok(()) | Err(executor::Error::NoSuchContainer { .. }) => self.store.remove(id),
            Err(error) => Err(container_error(error)),
        };
        if let Err(error) = deleted {
            entry.change(|state| {
                (state.is_removing, state.removal_error) = (false, Some(error.to_string()));
            });
            return Err(error);
        }
        if with_volumes {
            self.remove_anonymous_volumes(entry).await;
        }
        self.index().entries.remove(id);
        self.reserve_addresses();
        self.release(&entry.read(|state| state.record.name.clone()));
        entry.change(|state| state.phase = Phase::Removed);
        self.notify(entry, Change::Removed);
        Ok(())
    }

    async fn remove_anonymous_volumes(&self, entry: &Arc<Entry>) {
        let named = entry.read(|state| state.record.named_volumes.clone());
        for name in volume_names(&entry.made.spec.mounts).difference(&named) {
            match self.executor.remove_volume(name).await {
                Ok(()) => {
                    let mut mounts = entry.made.spec.plugin_mounts();
                    let found = mounts.find(|(_, mount)| mount.source == *name);
                    let driver = found.map_or(VolumeDriver::Local, |it| it.1.driver.clone());
                    self.notify(entry, Change::VolumeRemoved(name.clone(), driver));
                }
                // Another container has it through `--volumes-from`.
                Err(executor::Error::VolumeInUse { .. } | executor::Error::NoSuchVolume { .. }) => {
                }
                Err(error) => warn!(volume = name, %error, "cannot remove an anonymous volume"),
            }
        }
    }
}
