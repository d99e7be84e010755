//! The steps of a start that use the file systems of plugins: filling a volume, finding a subpath,
//! and the runtime's mounts. Each fails if a file system freezes or the container is to end.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures::future::select_all;
use swarm_agent_volumes::plugin::Source;
use swarm_executor_base::sys::blocking::blocking;
use swarm_model::types::{ContainerSpec, Mount, MountKind, VolumeMount};
use tokio::time::{sleep, timeout};

use crate::containerd::container::record::Record;
use crate::containerd::container::rootfs::{Mounted, Root};
use crate::containerd::container::start::start_failure;
use crate::containerd::container::volumes::fill::fill;
use crate::containerd::{Engine, cgroup};
use crate::spec::ContainerId;
use crate::{Error, Volume};

/// How long a step may take on a file system that still responds to probes.
const STEP_TIMEOUT: Duration = Duration::from_mins(10);
/// How long containerd has to notice that the runtime was killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const KILL_PERIOD: Duration = Duration::from_millis(200);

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

impl Engine {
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
                let find = || Root::open(&volume.mountpoint)?.subpath(&own.subpath);
                (!own.subpath.is_empty()).then(find).transpose()
            };
            let watched = Vec::from_iter(Watched::of(wanted, source.path().to_owned()));
            let working = self.plugin_volumes.work_in(source, work);
            let subpath = self.unless_frozen(id, &watched, working).await??;
            sources.insert(number, (source.clone(), subpath));
        }
        blocking(|| drop(image));
        Ok(sources)
    }

    /// Waits for the runtime, which is `creating` the container's task.
    pub(crate) async fn watch_runtime(
        &self,
        id: &ContainerId,
        record: &Record,
        creating: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let all = volumes(&record.setup.spec).into_iter();
        let watched: Vec<_> = all
            .filter_map(|(number, _, it)| Watched::of(it, self.secrets.device_mount(id, number)))
            .collect();
        let mut creating = pin!(creating);
        let error = match self.unless_frozen(id, &watched, &mut creating).await {
            Ok(created) => return created,
            Err(error) => error,
        };
        tracing::warn!(container = %id, %error, "ending the start of a container");
        // If the call were cancelled instead, the runtime would go on without containerd.
        let killing = async {
            while (cgroup::kill_processes(id, &record.cgroups_path).await).is_ok() {
                sleep(KILL_PERIOD).await;
            }
        };
        let is_created = tokio::select! {
            created = creating => created.is_ok(),
            _ = timeout(KILL_TIMEOUT, killing) => false,
        };
        if is_created {
            self.discard_task(id).await?;
        }
        Err(start_failure(&error))
    }

    async fn unless_frozen<T>(
        &self,
        id: &ContainerId,
        watched: &[Watched<'_>],
        step: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let Some(first) = watched.first() else {
            return Ok(step.await);
        };
        let mut probes = Vec::new();
        for Watched { plugin, name, path } in watched {
            probes.push(Box::pin(
                self.plugin_volumes.until_frozen(plugin, name, path),
            ));
        }
        tokio::select! {
            done = timeout(STEP_TIMEOUT, step) => done.map_err(|_| {
                first.error(&format!("the start has waited {STEP_TIMEOUT:?} for its file system"))
            }),
            (error, ..) = select_all(probes) => Err(error),
            () = self.interrupted(id) => {
                Err(first.error("the container was stopped before its file system responded"))
            }
        }
    }
}
