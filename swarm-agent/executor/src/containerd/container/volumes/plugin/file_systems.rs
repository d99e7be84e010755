//! The steps of a start that use the file systems of plugins: filling a volume, finding a subpath,
//! and the runtime's mounts. Each fails if a file system freezes or the container is to end.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;

use futures::{StreamExt as _, stream::FuturesUnordered};
use swarm_agent_volumes::plugin::Source;
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::sys::file_system::FileSystem;
use swarm_model::types::{ContainerSpec, Mount, MountKind, VolumeMount};

use crate::containerd::container::rootfs::Mounted;
use crate::containerd::container::volumes::VolumeMounts;
use crate::containerd::container::volumes::{fill::fill, host_mounts::find_subpath};
use crate::spec::ContainerId;
use crate::{Error, Volume};

/// What plugins have mounted for a container, and the subpath in it, by the number of the mount.
pub(crate) type Sources = BTreeMap<usize, (Source, Option<File>)>;

/// A file system that a step uses.
struct Watched<'a> {
    plugin: &'a str,
    name: &'a str,
    path: PathBuf,
}

impl<'a> Watched<'a> {
    /// `None` for a volume of the local driver.
    fn of(wanted: &'a VolumeMount, path: PathBuf) -> Option<Self> {
        let (plugin, name) = (wanted.driver.plugin()?, wanted.source.as_str());
        Some(Self { plugin, name, path })
    }

    fn error(&self, reason: &str) -> Error {
        Error::VolumePlugin {
            action: "mount",
            name: self.name.to_owned(),
            reason: format!("plugin {}: {reason}", self.plugin),
            is_absent: false,
        }
    }
}

/// The mounts of volumes, with their numbers.
fn volumes(spec: &ContainerSpec) -> Vec<(usize, &Mount, &VolumeMount)> {
    let mounts = spec.mounts.iter().enumerate();
    let volumes = mounts.filter_map(|(number, mount)| match &mount.kind {
        MountKind::Volume(wanted) => Some((number, mount, wanted)),
        MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
    });
    volumes.collect()
}

impl VolumeMounts {
    /// Fills the volumes, which are `mounted` by name, and finds their subpaths.
    pub(super) async fn prepare_sources(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
        mounted: &BTreeMap<String, Source>,
    ) -> Result<Sources, Error> {
        let image = self.image_to_fill_from(id).await?;
        let mut sources = Sources::new();
        for (number, mount, wanted) in volumes(spec) {
            let Some(source) = mounted.get(&wanted.source) else {
                continue;
            };
            let root = image.as_ref().map(Mounted::root).transpose()?;
            let (mount, own) = (mount.clone(), wanted.clone());
            let work = move |volume: &Volume| {
                root.map_or(Ok(()), |root| fill(volume, &mount, &own, &root))?;
                find_subpath(volume, &own)
            };
            let watched = Vec::from_iter(Watched::of(wanted, source.path().to_owned()));
            let working = source.work_in(work);
            let subpath = self.unless_interrupted(id, &watched, working).await??;
            sources.insert(number, (source.clone(), subpath));
        }
        blocking(|| drop(image));
        Ok(sources)
    }

    /// Waits for a step of the runtime that uses a container's volumes and bind sources. Fails, and
    /// drops the step, if one of them freezes or the container is to end.
    pub(crate) async fn watch<T>(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
        step: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let watched: Vec<_> = volumes(spec)
            .into_iter()
            .filter_map(|(number, _, wanted)| {
                Watched::of(wanted, self.secrets.device_mount(id, number))
            })
            .collect();

        tokio::select! {
            biased;
            ended = self.unless_interrupted(id, &watched, step) => ended,
            Some(error) = until_frozen(&watched) => Err(error),
            Some(error) = self.until_source_frozen(id, spec) => Err(error),
        }
    }

    async fn unless_interrupted<T>(
        &self,
        id: &ContainerId,
        watched: &[Watched<'_>],
        step: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let Some(first) = watched.first() else {
            return Ok(step.await);
        };
        tokio::select! {
            done = step => Ok(done),
            () = self.interrupts.interrupted(id) => {
                Err(first.error("the container was stopped before its file system responded"))
            }
        }
    }
}

/// `None` at once if nothing is watched.
async fn until_frozen(watched: &[Watched<'_>]) -> Option<Error> {
    let mut probes = FuturesUnordered::new();
    for one in watched {
        probes.push(async move {
            let error = FileSystem::named(one.name, &one.path).until_frozen().await;
            one.error(&error.to_string())
        });
    }
    probes.next().await
}
