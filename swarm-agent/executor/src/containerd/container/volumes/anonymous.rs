//! The anonymous volumes of a task are directories in that of its container. Where their data must
//! outlive the container, they become volumes with names.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use swarm_agent_volumes::copy::copy_tree;
use swarm_executor_base::sys::blocking::{blocking, sync_tree};
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::sys::time;
use swarm_model::standalone::ANONYMOUS_VOLUME_LABEL;
use swarm_model::types::{ContainerSpec, Labels, MountKind, VolumeDriver};

use super::VolumeMounts;
use crate::Error;
use crate::executor::Event;
use crate::spec::ContainerId;

impl VolumeMounts {
    pub(crate) async fn keep_anonymous_volumes(&self, id: &ContainerId) -> Result<(), Error> {
        let _keeping = self.containers.lock(id).await;
        self.recover_misplaced_data(id, &self.containers.record(id).await?.setup.spec)?;
        self.plugin_volumes.keep(id)?;
        let labels = [(ANONYMOUS_VOLUME_LABEL.to_owned(), String::new())].into();
        let all = fs::read_dir(self.containers.directory(id).anonymous_volumes());
        for entry in all.into_iter().flatten().flatten() {
            let name = [random_hex()?, random_hex()?].concat();
            self.keep_directory(id, &entry.path(), &name, &labels)?;
        }
        Ok(())
    }

    /// Releases before 0.4.0 ignored the options of an unnamed volume. What such a task has written
    /// was meant for a share, so it is kept, and `volume prune` spares it.
    pub(in crate::containerd::container) fn recover_misplaced_data(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
    ) -> Result<(), Error> {
        for (number, mount) in spec.mounts.iter().enumerate() {
            if let MountKind::Volume(wanted) = &mount.kind
                && (wanted.options.get("type")).is_some_and(|kind| kind != "tmpfs")
            {
                let data = self.containers.directory(id).anonymous_volume(number);
                let name = format!("recovered-{}-{number}", id.short());
                self.keep_directory(id, &data, &name, &Labels::new())?;
            }
        }
        Ok(())
    }

    /// Makes a volume of a directory, if that has files. A running container keeps it mounted.
    fn keep_directory(
        &self,
        id: &ContainerId,
        data: &Path,
        name: &str,
        labels: &Labels,
    ) -> Result<(), Error> {
        if !fs::read_dir(data).is_ok_and(|mut content| content.next().is_some()) {
            return Ok(());
        }
        blocking(|| {
            // Filled afterwards, because a creation that fails discards its content.
            let volume =
                (self.volumes).ensure(name, labels, &BTreeMap::new(), time::now(), |_| Ok(()))?;
            let moved = move_directory(data, &volume.mountpoint);
            moved.map_err(Error::file("keep the anonymous volume", data))
        })?;
        tracing::warn!(container = %id, volume = name, "the task's anonymous volume is kept under this name");
        let (name, driver) = (name.to_owned(), VolumeDriver::Local);
        self.events.publish(Event::VolumeCreated { name, driver });
        Ok(())
    }
}

/// `to` is an empty directory.
fn move_directory(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        // The volumes may have a disk of their own.
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            copy_tree(&File::open(from)?, &File::open(to)?)?;
            sync_tree(to)?;
            swarm_executor_base::sys::dir_tree::remove(from)
        }
        moved => moved.and_then(|()| swarm_disk::sync_parent(to)),
    }
}
