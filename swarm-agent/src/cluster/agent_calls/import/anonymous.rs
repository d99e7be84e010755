//! Saves the anonymous volumes of a service's tasks as named volumes of ours.
//!
//! dockerd removes such a volume with its task, unless another container has it. So each gets a
//! *holder* before the stop: a container that never runs. The holders are also the list of what is
//! left to save, if the import is interrupted.

use std::{fs, io};

use swarm_model::import::{HELD_AT, Side, holder_prefix, is_anonymous, saved_name};

use super::{Importer, Progress, volumes::Names};

impl Importer {
    pub(super) async fn save_anonymous_volumes(
        &self,
        (service_id, service_name): (&str, &str),
        is_last: bool,
        progress: Progress,
    ) -> anyhow::Result<()> {
        let prefix = holder_prefix(service_id);
        self.hold(service_id, service_name).await?;
        for (holder, _) in self.dockerd.all_containers().await? {
            let saved = holder.name.strip_prefix(&prefix);
            let (Some(own), Some(docker)) = (saved, holder.volumes.get(HELD_AT)) else {
                continue;
            };
            let names = Names { docker, own };
            let pair = self.pair(names).await?;
            let has_data = match &pair.docker {
                Some(it) => pair.own.is_some() || has_entries(&it.mountpoint)?,
                None => false,
            };
            if has_data {
                self.copy_volume(names, Side::Own, is_last, progress.clone())
                    .await?;
            }
            if is_last {
                self.dockerd.remove_container(&holder.name).await?;
                if !has_data && let Err(error) = self.dockerd.remove_volume(docker).await {
                    tracing::debug!(%error, "an empty anonymous volume stays in Docker");
                }
            }
        }
        if !is_last {
            // A task may have been replaced during the copy.
            self.hold(service_id, service_name).await?;
        }
        Ok(())
    }

    /// Empty volumes are held, too: a process may write its data when it stops.
    async fn hold(&self, service_id: &str, service_name: &str) -> anyhow::Result<()> {
        let all = self.dockerd.all_containers().await?;
        for (task, image) in all.iter().filter(|(it, _)| it.service == service_id) {
            for (target, volume) in task.volumes.iter().filter(|(_, it)| is_anonymous(it)) {
                let saved = saved_name(service_name, target, volume);
                let holder = holder_prefix(service_id) + &saved;
                let pair = self.pair(Names::same(volume)).await?;
                let is_held = all.iter().any(|(it, _)| it.name == holder);
                if !is_held && pair.docker.is_some() && pair.has_files() {
                    let created = self
                        .dockerd
                        .create_container(&holder, image, volume, HELD_AT);
                    created.await?;
                }
            }
        }
        Ok(())
    }
}

fn has_entries(directory: &str) -> io::Result<bool> {
    Ok(fs::read_dir(directory)?.next().is_some())
}
