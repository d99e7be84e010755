//! Volumes that are mounted while a container has them, and what containers and volumes use of the
//! disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use containerd_client::services::v1::snapshots::UsageRequest;
use swarm_core::model::{ContainerSpec, MountKind};
use tokio::sync::OwnedMutexGuard;

use super::rootfs::Root;
use crate::containerd::client::unless_missing;
use crate::containerd::{Engine, joined};
use crate::executor::{Container, DiskUsage, Status};
use crate::spec::{ContainerId, uses_volume};
use crate::sys::blocking::blocking;
use crate::volumes::Kept;
use crate::{Error, sys::time};

impl Engine {
    /// The named volumes of a container that are other file systems, or will be once they are made.
    pub(crate) fn mounted_volumes(&self, spec: &ContainerSpec) -> Result<BTreeSet<String>, Error> {
        let mut mounted = BTreeSet::new();
        for mount in &spec.mounts {
            let MountKind::Volume(wanted) = &mount.kind else {
                continue;
            };
            if wanted.source.is_empty() {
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
            guards.push(self.mounting.lock(name).await);
        }
        guards
    }

    /// Mounts a container's volumes again if the host was rebooted since its creation, so that it
    /// never writes into an empty mount point. Returns warnings about options without effect.
    pub(crate) async fn remount_volumes(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
    ) -> Result<Vec<String>, Error> {
        let _mounting = self.lock_volumes(&self.mounted_volumes(spec)?).await;
        // In an update, the old task has usually ended only now.
        let warnings = self.update_volumes(Some(id), spec).await?;
        blocking(|| self.restore_mount_sources(id, spec))?;
        Ok(warnings)
    }

    /// Makes again what the container mounts, where a reboot, the end of a run or the operator has
    /// taken it away. The caller holds the locks of the volumes.
    pub(super) fn restore_mount_sources(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
    ) -> Result<(), Error> {
        for (number, mount) in spec.mounts.iter().enumerate() {
            match &mount.kind {
                MountKind::Bind(bind)
                    if bind.create_source && !Path::new(&bind.source).exists() =>
                {
                    let source = &bind.source;
                    std::fs::create_dir_all(source).map_err(Error::file("create", source))?;
                }
                MountKind::Volume(wanted) if !wanted.source.is_empty() => {
                    let (name, labels, options) = (&wanted.source, &wanted.labels, &wanted.options);
                    let volumes = &self.volumes;
                    let volume = volumes.ensure(name, labels, options, time::now(), |_| Ok(()))?;
                    if volume.needs_mount() {
                        volume.mount()?;
                    }
                    let part = &wanted.subpath;
                    if !part.is_empty() && !self.secrets.subpath_mount(id, number).exists() {
                        let found = Root::open(&volume.mountpoint)?.subpath(part)?;
                        self.secrets.ensure(id)?;
                        self.secrets.mount_subpath(id, number, &found)?;
                    }
                }
                MountKind::Bind(_) | MountKind::Volume(_) | MountKind::Tmpfs(_) => {}
            }
        }
        Ok(())
    }

    /// Gives existing volumes the options that a container names, and returns a warning for each
    /// that keeps its own. `id` is the container's, once it exists. The caller holds the locks.
    pub(crate) async fn update_volumes(
        &self,
        id: Option<&ContainerId>,
        spec: &ContainerSpec,
    ) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        for mount in &spec.mounts {
            let MountKind::Volume(wanted) = &mount.kind else {
                continue;
            };
            let name = &wanted.source;
            let found = (!name.is_empty())
                .then(|| self.volumes.get(name))
                .transpose()?;
            let Some(volume) = found
                .flatten()
                .filter(|it| it.differs_from(&wanted.options))
            else {
                continue;
            };
            let holds = |user: &Container| {
                let is_live = matches!(user.status, Status::Created | Status::Running { .. });
                // A subpath is mounted when its container is created.
                let is_free = Some(&user.id) == id && wanted.subpath.is_empty();
                is_live && !is_free && uses_volume(&user.spec, name)
            };
            let changed = if self.list().await?.iter().any(holds) {
                Err(Kept::InUse)
            } else {
                blocking(|| volume.change_options(&wanted.options))
            };
            warnings.extend(changed.err().map(|reason| {
                format!("volume {name} keeps its old options: {reason}; remove the volume on this node, or use another name")
            }));
        }
        Ok(warnings)
    }

    /// Unmounts those of these volumes that no container has. The caller holds their locks. A
    /// failure is only logged: the volume stays mounted, and the next container finds it so.
    pub(crate) async fn unmount_unused(&self, names: &BTreeSet<String>) {
        if names.is_empty() {
            return;
        }
        let containers = match self.list().await {
            Ok(containers) => containers,
            Err(error) => {
                tracing::warn!(%error, "cannot list containers; unused volumes stay mounted");
                return;
            }
        };
        for name in names {
            let mut users = containers.iter();
            if users.any(|user| uses_volume(&user.spec, name)) {
                continue;
            }
            let unmounted = match self.volumes.get(name) {
                Ok(Some(volume)) if volume.needs_mount() => {
                    joined(tokio::task::spawn_blocking(move || volume.unmount())).await
                }
                Ok(_) => Ok(()),
                Err(error) => Err(error),
            };
            if let Err(error) = unmounted {
                tracing::warn!(volume = %name, %error, "cannot unmount a volume; it stays mounted");
            }
        }
    }

    pub(crate) async fn disk_usage(&self) -> Result<DiskUsage, Error> {
        let mut containers = BTreeMap::new();
        for stored in self.stored_containers().await? {
            let Ok(id) = ContainerId::new(stored.id) else {
                continue;
            };
            let request = UsageRequest {
                snapshotter: stored.snapshotter,
                key: stored.snapshot_key,
            };
            let usage = self.api.snapshots().usage(self.api.request(request)).await;
            let usage = unless_missing(usage).map_err(self.api.failed("snapshot usage"))?;
            if let Some(usage) = usage {
                let size = u64::try_from(usage.into_inner().size).unwrap_or(0);
                containers.insert(id, size);
            }
        }
        let volumes = self.volumes.clone();
        let measured = tokio::task::spawn_blocking(move || {
            let all = volumes.list()?.into_iter();
            let own = all.filter(|volume| !volume.needs_mount());
            Ok(own
                .map(|volume| (volume.name.clone(), volume.size()))
                .collect())
        });
        Ok(DiskUsage {
            containers,
            volumes: joined(measured).await?,
        })
    }
}
