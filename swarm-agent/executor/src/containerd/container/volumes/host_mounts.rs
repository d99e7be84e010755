//! The calls to a container's bind sources, and to its local volumes that are other file systems.
//! Each has a deadline, because the file system may be a share whose server is away.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use futures::{StreamExt as _, stream::FuturesUnordered};
use swarm_executor_base::sys::file_system::{
    COPY_TIMEOUT, FileSystem, MOUNT_TIMEOUT, RESPONSE_TIMEOUT,
};
use swarm_executor_base::sys::mount_table::{self, is_mount_point};
use swarm_model::types::{BindMount, ContainerSpec, Mount, MountKind, VolumeMount};
use swarm_model::volumes::local_source;

use super::VolumeMounts;
use super::fill::fill;
use crate::containerd::container::rootfs::Root;
use crate::oci::mounts::validate;
use crate::spec::ContainerId;
use crate::{Error, Volume};

/// Refuses the bind mounts that a new container cannot have.
pub(in crate::containerd::container) async fn check_binds(
    spec: &ContainerSpec,
) -> Result<(), Error> {
    for mount in &spec.mounts {
        if let MountKind::Bind(bind) = &mount.kind {
            validate(mount)?;
            look_up(bind, check_source).await?;
        }
    }
    Ok(())
}

/// See [`crate::Executor::has_network_binds`]. A source that cannot be found counts as local.
pub(in crate::containerd) async fn has_network_binds(spec: &ContainerSpec) -> bool {
    let mut has_any = false;
    for source in spec.mounts.iter().filter_map(local_source) {
        let path = PathBuf::from(source);
        let find = move || {
            let nearest = path.ancestors().find(|path| path.exists())?;
            mount_table::containing(nearest).ok()
        };
        let found = FileSystem::at(source).look_up(find).await;
        if !matches!(found, Ok(Some(found)) if found.is_network) {
            return false;
        }
        has_any = true;
    }
    has_any
}

/// Makes the source of a bind mount if the user has asked for that. It looks at every source,
/// because the runtime may be unkillable while it waits for one.
pub(super) async fn prepare_bind(bind: &BindMount) -> Result<(), Error> {
    let prepare = |bind: &BindMount| {
        if Path::new(&bind.source).exists() || !bind.create_source {
            return Ok(());
        }
        fs::create_dir_all(&bind.source).map_err(Error::file("create", &bind.source))
    };
    look_up(bind, prepare).await
}

async fn look_up(bind: &BindMount, work: fn(&BindMount) -> Result<(), Error>) -> Result<(), Error> {
    let own = bind.clone();
    let done = FileSystem::at(&bind.source)
        .look_up(move || work(&own))
        .await;
    done.map_err(Error::file("mount", &bind.source))?
}

/// The user has to make the source of a bind, or to ask for it: Docker's rule for services. It is
/// made only at the start, so that the user can put a file there until then.
fn check_source(bind: &BindMount) -> Result<(), Error> {
    let source = &bind.source;
    let path = PathBuf::from(source);
    let nearest = path.ancestors().find(|it| it.exists());
    if let Some(nearest) = nearest.filter(|it| bind.create_source || **it == *path) {
        return check_propagation(bind, nearest);
    }
    Err(Error::InvalidMount {
        kind: "bind",
        reason: format!("bind source path does not exist: {source}"),
    })
}

/// Refuses a propagation that the host's mount cannot give, with Docker's message.
fn check_propagation(bind: &BindMount, path: &Path) -> Result<(), Error> {
    let is_slave = bind.propagation.ends_with("slave");
    if !is_slave && !bind.propagation.ends_with("shared") {
        return Ok(());
    }
    let mount = mount_table::containing(path).map_err(Error::file("find the mount of", path))?;
    if mount.shared || (is_slave && mount.slave) {
        return Ok(());
    }
    let (source, point) = (&bind.source, mount.point.display());
    let needed = if is_slave {
        "shared or slave"
    } else {
        "shared"
    };
    Err(Error::InvalidMount {
        kind: "bind",
        reason: format!("path {source} is mounted on {point} but it is not a {needed} mount"),
    })
}

/// A mount that is undone when it is dropped, so also if it succeeds after its deadline.
struct NewMount(Option<Volume>);

impl NewMount {
    fn of(volume: Volume) -> Result<Self, Error> {
        let is_new = is_mount_point(&volume.mountpoint).is_ok_and(|is_mounted| !is_mounted);
        volume.mount()?;
        Ok(Self(is_new.then_some(volume)))
    }

    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for NewMount {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.as_ref().map(Volume::unmount) {
            tracing::warn!(%error, "cannot undo a mount that came too late");
        }
    }
}

/// Mounts a volume with options, fills it from `image` if there is one, and finds its subpath.
pub(super) async fn mount_device(
    volume: Volume,
    mount: Mount,
    wanted: VolumeMount,
    image: Option<Root>,
) -> Result<Option<File>, Error> {
    let device = volume.options.get("device").cloned().unwrap_or_default();
    // Each task has another mount point for an unnamed volume.
    let files = match volume.name.as_str() {
        "" => FileSystem::named(&device, &volume.mountpoint),
        _ => FileSystem::at(&volume.mountpoint),
    };
    let (own, hung) = (volume.clone(), || Error::file("mount", &device));
    let mounted = files.call(MOUNT_TIMEOUT, move || NewMount::of(own)).await;
    mounted.map_err(hung())??.keep();
    let work = move || {
        image.map_or(Ok(()), |image| fill(&volume, &mount, &wanted, &image))?;
        find_subpath(&volume, &wanted)
    };
    files.call(COPY_TIMEOUT, work).await.map_err(hung())?
}

/// `None` if the container sees the whole volume.
pub(super) fn find_subpath(volume: &Volume, wanted: &VolumeMount) -> Result<Option<File>, Error> {
    let find = || Root::open(&volume.mountpoint)?.subpath(&wanted.subpath);
    (!wanted.subpath.is_empty()).then(find).transpose()
}

/// An unmount that passes its deadline goes on, and the next mount waits for it.
pub(in crate::containerd::container) async fn unmount_device(volume: Volume) -> Result<(), Error> {
    let point = volume.mountpoint.clone();
    let unmounted = FileSystem::at(&point)
        .call(RESPONSE_TIMEOUT, move || volume.unmount())
        .await;
    unmounted.map_err(Error::file("unmount volume", point))?
}

impl VolumeMounts {
    /// Unmounts the subpaths and devices in a container's tmpfs.
    pub(in crate::containerd::container) async fn unmount_own_volumes(
        &self,
        id: &ContainerId,
    ) -> Result<(), Error> {
        let (secrets, own, tmpfs) = (self.secrets.clone(), id.clone(), self.secrets.directory(id));
        let unmounted = FileSystem::at(&tmpfs)
            .call(RESPONSE_TIMEOUT, move || secrets.unmount_volumes(&own))
            .await;
        unmounted.map_err(Error::file("unmount the volumes in", tmpfs))?
    }

    /// Removes a container's tmpfs. A volume in it that hangs does not hold up the container's end.
    pub(crate) async fn remove_tmpfs(&self, id: &ContainerId) -> Result<(), Error> {
        let (secrets, own, tmpfs) = (self.secrets.clone(), id.clone(), self.secrets.directory(id));
        let removed = FileSystem::at(tmpfs)
            .call(RESPONSE_TIMEOUT, move || secrets.remove(&own))
            .await;
        removed.unwrap_or_else(|error| {
            tracing::warn!(container = %id, %error, "cannot unmount a volume yet");
            Ok(())
        })
    }

    /// Returns when a bind source or a local volume has ceased to respond. `None` at once if the
    /// container has neither.
    pub(super) async fn until_source_frozen(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
    ) -> Option<Error> {
        let mut probes = FuturesUnordered::new();
        for (number, mount) in spec.mounts.iter().enumerate() {
            let path = match &mount.kind {
                MountKind::Bind(bind) => PathBuf::from(&bind.source),
                MountKind::Volume(wanted) if wanted.driver.is_local() => {
                    let named = self.volumes.data(&wanted.source);
                    named.unwrap_or_else(|_| self.secrets.device_mount(id, number))
                }
                MountKind::Volume(_) | MountKind::Tmpfs(_) => continue,
            };
            probes.push(async move {
                let error = FileSystem::at(&path).until_frozen().await;
                Error::file("mount", path)(error)
            });
        }
        probes.next().await
    }
}
