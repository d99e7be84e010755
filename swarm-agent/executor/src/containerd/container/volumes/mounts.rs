//! Volumes with driver options. As in Docker, one is mounted when a container starts, and unmounted
//! when the last running container that has it stops.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use parking_lot::{Mutex, MutexGuard};
use swarm_agent_volumes::Kept;
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::sys::file_system::{FileSystem, MOUNT_TIMEOUT};
use swarm_executor_base::sys::time;
use swarm_model::types::{ContainerSpec, Mount, MountKind, VolumeMount};
use tokio::sync::OwnedMutexGuard;

use super::VolumeMounts;
use super::host_mounts::{find_subpath, mount_device, prepare_bind, unmount_device};
use super::plugin::Sources;
use crate::containerd::container::rootfs::Mounted;
use crate::executor::{Container, Status};
use crate::spec::{ContainerId, uses_volume};
use crate::{Error, Volume};

/// The containers that are being started. They do not run yet, but the runtime would bind an empty
/// mount point if their volumes were unmounted.
#[derive(Debug, Default)]
pub(super) struct Claims(Mutex<BTreeMap<ContainerId, ContainerSpec>>);

/// Ends when it is dropped.
pub(in crate::containerd::container) struct Claim<'a>(&'a Claims, &'a ContainerId);

impl Claims {
    fn has_other(&self, volume: &str, id: &ContainerId) -> bool {
        let claims = |(other, spec)| other != id && uses_volume(spec, volume);
        self.all().iter().any(claims)
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<ContainerId, ContainerSpec>> {
        self.0.lock()
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.all().remove(self.1);
    }
}

impl VolumeMounts {
    /// Keeps the volumes of a container that is being started from being unmounted. The caller
    /// holds the container's lock.
    pub(in crate::containerd::container) fn claim<'a>(
        &'a self,
        id: &'a ContainerId,
        spec: &ContainerSpec,
    ) -> Claim<'a> {
        self.claims.all().insert(id.clone(), spec.clone());
        Claim(&self.claims, id)
    }

    /// The named local volumes of a container that are other file systems, or will be once they are made.
    pub(crate) fn mounted_volumes(&self, spec: &ContainerSpec) -> Result<BTreeSet<String>, Error> {
        let mut mounted = BTreeSet::new();
        for mount in &spec.mounts {
            let MountKind::Volume(wanted) = &mount.kind else {
                continue;
            };
            if wanted.source.is_empty() || !wanted.driver.is_local() {
                continue;
            }
            let needs_mount = match self.volumes.get(&wanted.source)? {
                // Options of the task replace those that a volume has lost.
                Some(volume) => volume.needs_mount() || !wanted.options.is_empty(),
                None => !wanted.options.is_empty(),
            };
            if needs_mount {
                mounted.insert(wanted.source.clone());
            }
        }
        Ok(mounted)
    }

    /// No other caller mounts or unmounts these volumes while the guards exist. They are taken in
    /// one order everywhere.
    pub(crate) async fn lock_volumes(&self, names: &BTreeSet<String>) -> Vec<OwnedMutexGuard<()>> {
        let mut guards = Vec::new();
        for name in names {
            guards.push(self.locks.lock(name).await);
        }
        guards
    }

    /// Mounts the volumes of a container that starts. Returns warnings about ignored options.
    pub(crate) async fn mount_volumes(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
    ) -> Result<Vec<String>, Error> {
        let sources = self.mount_plugin_volumes(id, id.as_str(), spec).await?;
        let mounted = self.mounted_volumes(spec)?;
        let _mounting = self.lock_volumes(&mounted).await;
        // A killed agent or an earlier release may have left a mount that is stale by now.
        self.unmount_unused(&mounted, id).await;
        // In an update, the old task has usually ended only now.
        let mut warnings = self.update_volumes(id, spec).await?;
        warnings.extend(self.ignored_plugin_options(spec));
        self.make_mount_sources(id, spec, sources).await?;
        Ok(warnings)
    }

    /// Makes what a container that does not run is to mount. The caller holds the locks of the
    /// container and of the volumes.
    pub(in crate::containerd::container) async fn make_mount_sources(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
        sources: Sources,
    ) -> Result<(), Error> {
        let unfilled = self.containers.directory(id).unfilled();
        let image = self.image_to_fill_from(id).await?;
        self.unmount_own_volumes(id).await?;
        for (number, mount) in spec.mounts.iter().enumerate() {
            Box::pin(self.make_mount_source(id, number, mount, image.as_ref(), &sources)).await?;
        }
        blocking(|| {
            drop((image, sources));
            swarm_disk::remove(&unfilled).map_err(Error::file("remove", &unfilled))
        })
    }

    /// The container's root file system, if its volumes have not been filled yet.
    pub(super) async fn image_to_fill_from(
        &self,
        id: &ContainerId,
    ) -> Result<Option<Mounted>, Error> {
        if !self.containers.directory(id).unfilled().exists() {
            return Ok(None);
        }
        let snapshot = self.containers.snapshot_mounts(id).await?;
        blocking(|| {
            self.secrets.ensure(id)?;
            Mounted::new(&snapshot, &self.secrets.image_mount(id)).map(Some)
        })
    }

    /// A local volume that is mounted now is filled from `image`, if there is one.
    async fn make_mount_source(
        &self,
        id: &ContainerId,
        number: usize,
        mount: &Mount,
        image: Option<&Mounted>,
        sources: &Sources,
    ) -> Result<(), Error> {
        let wanted = match &mount.kind {
            MountKind::Volume(wanted) => wanted,
            MountKind::Bind(bind) => return prepare_bind(bind).await,
            MountKind::Tmpfs(_) => return Ok(()),
        };
        if !wanted.driver.is_local() {
            let name = wanted.source.clone();
            let (source, subpath) = sources.get(&number).ok_or(Error::NoSuchVolume { name })?;
            source.bind(self.new_mount_point(id, number)?)?;
            let bind = |found| self.secrets.mount_subpath(id, number, found);
            return subpath.as_ref().map_or(Ok(()), bind);
        }
        let volume = blocking(|| self.volume_of(id, number, wanted))?;
        let subpath = if volume.needs_mount() {
            let image = image.map(Mounted::root).transpose()?;
            mount_device(volume, mount.clone(), wanted.clone(), image).await?
        } else {
            blocking(|| find_subpath(&volume, wanted))?
        };
        if let Some(found) = subpath {
            self.secrets.ensure(id)?;
            self.secrets.mount_subpath(id, number, &found)?;
        }
        Ok(())
    }

    /// The local volume of a container's mount, with a mount point that exists.
    fn volume_of(
        &self,
        id: &ContainerId,
        number: usize,
        wanted: &VolumeMount,
    ) -> Result<Volume, Error> {
        let (name, labels, options) = (&wanted.source, &wanted.labels, &wanted.options);
        if !name.is_empty() {
            return (self.volumes).ensure(name, labels, options, time::now(), |_| Ok(()));
        }
        let local = self.containers.directory(id).anonymous_volume(number);
        // Containers of releases before 0.4.0 have this directory despite their options.
        if options.is_empty() || local.exists() {
            return Ok(Volume::unnamed(local, &BTreeMap::new()));
        }
        Ok(Volume::unnamed(self.new_mount_point(id, number)?, options))
    }

    fn new_mount_point(&self, id: &ContainerId, number: usize) -> Result<PathBuf, Error> {
        self.secrets.ensure(id)?;
        let point = self.secrets.device_mount(id, number);
        fs::create_dir(&point).map_err(Error::file("create", &point))?;
        Ok(point)
    }

    /// Gives existing volumes the options that a container names, and returns a warning for each
    /// that keeps its own. The caller holds the locks.
    pub(crate) async fn update_volumes(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
    ) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        for mount in &spec.mounts {
            let MountKind::Volume(wanted) = &mount.kind else {
                continue;
            };
            let name = &wanted.source;
            let found = (!name.is_empty() && wanted.driver.is_local())
                .then(|| self.volumes.get(name))
                .transpose()?;
            let Some(volume) = found
                .flatten()
                .filter(|it| it.differs_from(&wanted.options))
            else {
                continue;
            };
            let changed = if self.is_in_use(name, id).await? {
                Err(Kept::InUse)
            } else {
                let (point, options) = (volume.mountpoint.clone(), wanted.options.clone());
                let changed = FileSystem::at(&point)
                    .call(MOUNT_TIMEOUT, move || volume.change_options(&options))
                    .await;
                // No container may use the volume before that has ended.
                changed.map_err(Error::file("change the options of", point))?
            };
            warnings.extend(changed.err().map(|reason| {
                format!("volume {name} keeps its old options: {reason}; remove the volume on this node, or use another name")
            }));
        }
        Ok(warnings)
    }

    /// Whether another container than `id` runs with a volume, or is being started with it.
    async fn is_in_use(&self, name: &str, id: &ContainerId) -> Result<bool, Error> {
        let runs = |user: &Container| {
            let is_running = matches!(user.status, Status::Running { .. });
            is_running && user.id != *id && uses_volume(&user.spec, name)
        };
        // In this order, because a claim ends when its container runs.
        Ok(self.claims.has_other(name, id) || self.containers.list().await?.iter().any(runs))
    }

    /// Unmounts the volumes of a container that does not run, unless another one needs them.
    pub(in crate::containerd::container) async fn release_volumes(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
    ) {
        let mut mounted = self.mounted_volumes(spec).unwrap_or_default();
        // A start holds the lock for as long as it waits for the volume's server.
        mounted.retain(|name| !self.claims.has_other(name, id));
        let mounting = self.lock_volumes(&mounted).await;
        self.unmount_unused(&mounted, id).await;
        drop(mounting);
        self.plugin_volumes.release(id.as_str()).await;
    }

    /// Unmounts those of these volumes that no other container than `id` needs. The caller holds
    /// their locks. A failure is only logged, and the next start tries again.
    pub(in crate::containerd::container) async fn unmount_unused(
        &self,
        names: &BTreeSet<String>,
        id: &ContainerId,
    ) {
        for name in names {
            let unmounted = async {
                match self.volumes.get(name)?.filter(Volume::needs_mount) {
                    Some(volume) if !self.is_in_use(name, id).await? => {
                        unmount_device(volume).await
                    }
                    Some(_) | None => Ok(()),
                }
            };
            if let Err(error) = unmounted.await {
                tracing::warn!(volume = %name, %error, "cannot unmount a volume; it stays mounted");
            }
        }
    }
}
