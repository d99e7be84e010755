//! The anonymous volumes of a task, which end with its container unless they are kept. Those of a
//! container from before 0.7.0 are directories in its own, and become volumes where that matters.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use swarm_agent_volumes::copy::copy_tree;
use swarm_executor_base::sys::blocking::{blocking, sync_tree};
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::sys::time;
use swarm_model::standalone::ANONYMOUS_VOLUME_LABEL;
use swarm_model::types::{ContainerSpec, Labels, MountKind, VolumeDriver};

use super::VolumeMounts;
use crate::container_dir::write_file;
use crate::executor::{Container, Event};
use crate::spec::ContainerId;
use crate::{Error, task_volumes};

impl VolumeMounts {
    pub(crate) async fn keep_anonymous_volumes(&self, id: &ContainerId) -> Result<(), Error> {
        let _keeping = self.containers.lock(id).await;
        let spec = self.containers.record(id).await?.setup.spec;
        self.recover_misplaced_data(id, &spec)?;
        self.plugin_volumes.keep(id)?;
        let labels = [(ANONYMOUS_VOLUME_LABEL.to_owned(), String::new())].into();
        let all = fs::read_dir(self.containers.directory(id).anonymous_volumes());
        for entry in all.into_iter().flatten().flatten() {
            let name = [random_hex()?, random_hex()?].concat();
            if !entry.path().is_symlink() {
                self.keep_directory(id, &entry.path(), &name, &labels)?;
            }
        }

        if task_volumes::named(id, &spec).next().is_some() {
            write_file(&self.containers.directory(id).keeps_volumes(), b"")?;
        }
        Ok(())
    }

    /// Removes the anonymous volumes of a task whose container is gone.
    pub(in crate::containerd::container) async fn remove_anonymous_volumes(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
        keeps_files: bool,
    ) -> Result<(), Error> {
        for (_, name, _) in task_volumes::named(id, spec) {
            let Some(volume) = self.volumes.get(name)? else {
                continue;
            };
            // The next task of a database inherits a volume that has a stamp.
            let is_kept = self.volumes.stamp(name)?.is_some()
                || (keeps_files && has_files(&volume.mountpoint));
            if !is_kept && self.containers.volume_users(name).await?.is_empty() {
                blocking(|| self.volumes.remove(name, Vec::new()))?;
            }
        }
        Ok(())
    }

    pub(crate) async fn anonymous_volumes(
        &self,
        task: &Container,
    ) -> Result<BTreeMap<String, String>, Error> {
        let named = task_volumes::named(&task.id, &task.spec);
        let named = named.map(|(target, name, _)| (target.clone(), name.clone()));
        let mut volumes: BTreeMap<_, _> = named.collect();

        let _listing = self.containers.lock(&task.id).await;
        for (number, target, origin) in task_volumes::unnamed(&task.spec, &task.effective.volumes) {
            let data = self.containers.directory(&task.id).anonymous_volume(number);
            let name = task_volumes::name(&task.id, &target, origin);
            if blocking(|| self.list_directory(&data, &name))? {
                volumes.insert(target, name);
            }
        }
        Ok(volumes)
    }

    /// Renames a directory to a volume, under a container that may be writing to it, and leaves a
    /// link. Returns whether that volume has the data: no copy to another disk would be whole.
    fn list_directory(&self, data: &Path, name: &str) -> Result<bool, Error> {
        if data.is_symlink() || !data.exists() {
            return Ok(self.volumes.get(name)?.is_some());
        }
        let labels = [(ANONYMOUS_VOLUME_LABEL.to_owned(), String::new())].into();
        let volume =
            (self.volumes).ensure(name, &labels, &BTreeMap::new(), time::now(), |_| Ok(()))?;

        let renamed = fs::rename(data, &volume.mountpoint);
        if matches!(&renamed, Err(error) if error.kind() == io::ErrorKind::CrossesDevices) {
            return self.volumes.remove(name, Vec::new()).map(|()| false);
        }
        renamed
            .and_then(|()| swarm_disk::sync_parent(&volume.mountpoint))
            .and_then(|()| symlink(&volume.mountpoint, data))
            .map_err(Error::file("list the anonymous volume", data))?;
        Ok(true)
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
        if !has_files(data) {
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

fn has_files(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut content| content.next().is_some())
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
