//! The boundary between the agent and whatever runs containers: the trait and the facts it reports.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use swarm_agent_images::image::ImageDefaults;
use swarm_agent_logs::{LogLosses, LogQuery, LogSource, LogStream};
use swarm_model::devices::HostAccess;
use swarm_model::health_check::{Health, HealthPlan, HealthStatus};
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::ProgramKind;
use swarm_model::types::{ContainerSpec, LogDriver, ResourceRequirements, VolumeDriver};
use swarm_model::volumes::{kind_of_command, tunes_image_command};
use tokio::sync::{mpsc, oneshot, watch};

use crate::spec::{AttachSpec, ContainerId, ContainerSetup, ExecSpec};
use crate::task_volumes::{self, Origin};
use crate::{ContainerFiles, Error, ImageStore, Limit, PluginVolumes, Timestamp, Volume};

/// Runs containers. Every call may be repeated after a failure; no call leaves anything behind when
/// it fails. Dropping a future stops waiting, not the container.
///
/// **When a container has ended.** The agent reports a task as ended only when no process of its
/// container runs any more, and it learns that from here:
///
/// - `wait` and `stop` have ended the container when they return `Ok`, [`Error::NoSuchContainer`],
///   [`Error::NotRunning`] or [`Error::ExitUnknown`];
/// - `start` left no process behind when it returns [`Error::Start`] or [`Error::Ended`];
/// - `delete` has removed the container and its processes when it returns `Ok` or
///   [`Error::NoSuchContainer`].
///
/// Every other error, above all [`Error::Unreachable`], says nothing about the container: it may
/// run. The agent then repeats the call, however long that takes, so a call that cannot reach
/// containerd returns instead of waiting for ever, and its text says what is wrong. Only `wait`
/// itself goes on waiting while containerd is restarted or hangs. What such a call has half done is
/// completed or undone when containerd replies again.
#[async_trait]
pub trait Executor: ImageStore + fmt::Debug {
    /// Name and version of what runs the containers. Also the probe of the runtime: it fails with
    /// [`Error::Unreachable`] within 20 s.
    async fn runtime(&self) -> Result<Runtime, Error>;
    /// Starts and removes a container that needs nothing but a working runtime. Returns the
    /// runtime's refusal, if there is one. An error says nothing about the runtime.
    async fn trial_start(&self) -> Result<Option<String>, Error> {
        Ok(None)
    }
    /// The directories that have the images and the containers' root file systems.
    async fn data_directories(&self) -> Result<Vec<PathBuf>, Error> {
        Ok(Vec::new())
    }

    /// Makes a container of a local image, without starting it. Registry credentials in the
    /// specification are not kept. The anonymous volumes of a standalone container get names.
    async fn create(&self, id: &ContainerId, setup: &ContainerSetup) -> Result<(), Error>;
    /// Starts a container and returns the identifier of its process on the host. After
    /// [`Error::Start`] the container is still there and has ended with the error's exit code, as
    /// in Docker.
    ///
    /// A task's container is started once. A standalone one starts again after an exit, a failed
    /// start or a reboot, with its files and its log; the other calls concern its latest run.
    async fn start(&self, id: &ContainerId) -> Result<u32, Error>;
    /// Replaces `/etc/hosts` and `/etc/resolv.conf` of a standalone container, running or not. One
    /// that runs keeps its edits: single lines of the first, and the second as a whole.
    async fn set_name_files(
        &self,
        id: &ContainerId,
        hosts: &str,
        resolv_conf: &str,
    ) -> Result<(), Error>;
    /// From its next start on, a standalone container has the very `/etc/hostname`, `/etc/hosts`
    /// and `/etc/resolv.conf` of another container.
    async fn share_name_files(&self, id: &ContainerId, other: &ContainerId) -> Result<(), Error>;
    /// Freezes the processes of a running container. SIGKILL and its stop signal resume it.
    async fn pause(&self, id: &ContainerId) -> Result<(), Error>;
    async fn resume(&self, id: &ContainerId) -> Result<(), Error>;
    /// Connects to the streams of the current run, or of the next one if the container does not
    /// run. A client that does not read makes the container wait when it writes.
    async fn attach(&self, id: &ContainerId, spec: AttachSpec) -> Result<Attachment, Error>;
    /// Sets height and width of a running container's terminal.
    async fn resize(&self, id: &ContainerId, size: [u16; 2]) -> Result<(), Error>;
    /// Changes the limits of a standalone container, at once if it runs. Of `options` it takes
    /// `limits` and `link_env`.
    async fn update(
        &self,
        id: &ContainerId,
        resources: &ResourceRequirements,
        options: &RuntimeOptions,
    ) -> Result<(), Error>;
    /// Settings that a container runs without, as texts for the user: those of its latest creation,
    /// update or start.
    fn warnings(&self, _id: &ContainerId) -> Vec<String> {
        Vec::new()
    }
    /// The lines that the container's log driver has not delivered.
    fn log_losses(&self, _id: &ContainerId) -> LogLosses {
        LogLosses::default()
    }
    /// The health of a started container and every change of it; `None` if it is not checked. The
    /// sender is gone when the container has ended.
    fn health(&self, id: &ContainerId) -> Option<watch::Receiver<Health>>;
    /// Takes note of the freezes that do not go through [`Executor`].
    fn freezes(&self) -> crate::Freezes {
        crate::Freezes::default()
    }
    /// The health probes of all containers since this executor was started.
    fn probe_counts(&self) -> ProbeCounts {
        ProbeCounts::default()
    }
    /// Waits for the end of a started container. An earlier agent may have started it, and it may
    /// have ended long ago.
    async fn wait(&self, id: &ContainerId) -> Result<Exit, Error>;
    async fn kill(&self, id: &ContainerId, signal: u32) -> Result<(), Error>;
    /// Sends the stop signal and, after `grace` (`None`: the container's own), SIGKILL.
    async fn stop(&self, id: &ContainerId, grace: Option<Duration>) -> Result<Exit, Error>;
    /// While this is polled, a start of the container gives up on a volume plugin that keeps it
    /// waiting. For a caller that waits for the start in order to stop the container.
    async fn interrupt_start(&self, _id: &ContainerId) -> Infallible {
        std::future::pending().await
    }
    /// Removes a container with its log; `force` kills it first. The anonymous volumes of a task go
    /// with it, unless the swarm has recorded them or another container has them. Those of a
    /// standalone container stay.
    async fn delete(&self, id: &ContainerId, force: bool) -> Result<(), Error>;
    /// Lets the anonymous volumes of a task that have files outlive the [`Self::delete`] that follows.
    async fn keep_anonymous_volumes(&self, _id: &ContainerId) -> Result<(), Error> {
        Ok(())
    }
    /// The names of a task's own anonymous volumes, by target.
    async fn anonymous_volumes(
        &self,
        _task: &Container,
    ) -> Result<BTreeMap<String, String>, Error> {
        Ok(BTreeMap::new())
    }
    /// Whether a container writes to paths of the host, and all are on network file systems.
    async fn has_network_binds(&self, _spec: &ContainerSpec) -> bool {
        false
    }
    /// Whether the node has the directory of a container. One that has it and is not listed was
    /// never deleted, and returns with containerd's disk.
    fn has_directory(&self, _id: &ContainerId) -> bool {
        false
    }

    async fn list(&self) -> Result<Vec<Container>, Error>;
    /// The name that each container was created with.
    async fn names(&self) -> Result<BTreeMap<ContainerId, String>, Error> {
        let all = self.list().await?.into_iter();
        Ok(all.map(|it| (it.id, it.name)).collect())
    }
    async fn inspect(&self, id: &ContainerId) -> Result<Container, Error>;
    /// Runs a command in a running container and collects what it prints.
    async fn exec(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecOutput, Error>;
    /// Runs a command in a running container and streams what it prints.
    async fn exec_stream(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecStream, Error>;
    /// Whether a client still reads the output of such a command.
    fn has_exec_session(&self, _id: &ContainerId) -> bool {
        false
    }

    /// The files of a container with its volumes and bind mounts, whether it runs or not.
    async fn files(&self, id: &ContainerId) -> Result<ContainerFiles, Error>;

    /// What a container has changed in the files of its image, sorted by path.
    async fn changes(&self, id: &ContainerId) -> Result<Vec<Change>, Error>;

    async fn logs(&self, id: &ContainerId, query: &LogQuery) -> Result<LogStream, Error>;

    /// Everything that happens from now on. The stream ends with the executor.
    fn events(&self) -> EventStream;

    /// Makes a volume of Docker's `local` driver, with the driver's `options`. One that exists
    /// stays as it is.
    async fn create_volume(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Result<Volume, Error>;
    /// The local ones.
    async fn volumes(&self) -> Result<Vec<Volume>, Error>;
    /// Removes a local volume, or a plugin's that is recorded on this node.
    async fn remove_volume(&self, name: &str) -> Result<(), Error>;
    /// `None` if this executor has no plugins.
    fn plugin_volumes(&self) -> Option<&PluginVolumes> {
        None
    }
    /// The volumes of a plugin that are recorded on this node. Calls no plugin.
    fn volumes_of_plugin(&self, plugin: &str) -> Vec<String> {
        let volumes = self.plugin_volumes();
        volumes.map_or_default(|it| it.of_plugin(plugin))
    }

    async fn disk_usage(&self) -> Result<DiskUsage, Error>;
}

/// Numbers of health probes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProbeCounts {
    pub all: u64,
    /// Those whose command could not be run. As in Docker, an exit code or a timeout is no error.
    pub errors: u64,
}

/// A file or directory that a container has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub path: PathBuf,
    pub kind: ChangeKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Also a directory in which something has changed.
    Modified,
    Added,
    Deleted,
}

/// Sizes in bytes on the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// What each container has written into its root file system.
    pub containers: BTreeMap<ContainerId, u64>,
    /// The content of named volumes. One on another file system is missing.
    pub volumes: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runtime {
    /// `containerd`.
    pub name: String,
    pub version: String,
    pub revision: String,
    /// What runs as process 1 of containers with `--init`.
    pub init_binary: PathBuf,
    /// New containers get an AppArmor profile.
    pub apparmor: bool,
    /// New containers get a cgroup namespace.
    pub cgroup_namespace: bool,
    /// A `--cgroup-parent` that names a slice is left to systemd.
    pub systemd_cgroups: bool,
    /// Limits that containers run without, because the kernel lacks their controller.
    pub missing_limits: BTreeSet<Limit>,
    /// What containers lack on this host, for the operator.
    pub warnings: Vec<String>,
}

/// What the node has chosen for a container. Containers of releases before 0.3.0 have the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Isolation {
    /// The OCI runtime; empty stands for runc.
    pub runtime: String,
    /// Empty if it has none.
    pub apparmor_profile: String,
    pub cgroup_namespace: bool,
}

/// The settings of a container that its image and its specification decide together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EffectiveConfig {
    /// How many words of the command are its entrypoint.
    pub entrypoint_words: usize,
    /// Those of the image, as `80/tcp`.
    pub exposed_ports: Vec<String>,
    /// Where the image declares volumes.
    pub volumes: Vec<String>,
    /// The rest is the image's.
    program_kind: ProgramKind,
    env: Vec<String>,
    labels: BTreeMap<String, String>,
    user: String,
    workdir: String,
    stop_signal: String,
}

impl EffectiveConfig {
    pub(crate) fn new(spec: &ContainerSpec, image: &ImageDefaults) -> Self {
        let entrypoint = if spec.command.is_empty() {
            &image.entrypoint
        } else {
            &spec.command
        };
        Self {
            entrypoint_words: entrypoint.iter().skip_while(|word| word.is_empty()).count(),
            exposed_ports: image.exposed_ports.clone(),
            volumes: image.volumes.clone(),
            program_kind: kind_of_command(&[&image.entrypoint[..], &image.cmd].concat()),
            env: image.env.clone(),
            labels: image.labels.clone(),
            user: image.user.clone(),
            workdir: image.workdir.clone(),
            stop_signal: image.stop_signal.clone().unwrap_or_default(),
        }
    }

    /// Adds what the image says where the specification is silent.
    pub fn apply(&self, spec: &mut ContainerSpec) {
        let name = |entry: &String| entry.split('=').next().map(str::to_owned);
        let own: BTreeSet<_> = spec.env.iter().map(name).collect();
        let inherited = self.env.iter().filter(|entry| !own.contains(&name(entry)));
        spec.env.extend(inherited.cloned());
        for (name, value) in &self.labels {
            spec.labels
                .entry(name.clone())
                .or_insert_with(|| value.clone());
        }
        for (own, of_image) in [
            (&mut spec.user, &self.user),
            (&mut spec.dir, &self.workdir),
            (&mut spec.stop_signal, &self.stop_signal),
        ] {
            if own.is_empty() {
                own.clone_from(of_image);
            }
        }
    }
}

/// How a container ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// 128 plus the signal's number if a signal ended it.
    pub code: u32,
    pub at: Timestamp,
    /// It has ended with SIGKILL, after its memory had run out.
    pub oom_killed: bool,
    /// The memory that has run out was the host's: the container was below its own limit.
    #[serde(default)]
    pub oom_of_host: bool,
    /// Why the container could not be started.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    Created,
    Running {
        pid: u32,
        started_at: Timestamp,
    },
    Exited {
        /// `None` if it never ran.
        started_at: Option<Timestamp>,
        exit: Exit,
    },
    /// The container ran, and neither its process nor its exit code can be found. Usually the
    /// machine was restarted.
    Lost {
        started_at: Timestamp,
    },
}

/// A container of this executor with everything known about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    pub id: ContainerId,
    /// As in [`ContainerSetup`].
    pub name: String,
    pub spec: ContainerSpec,
    pub resources: ResourceRequirements,
    /// As in [`ContainerSetup`].
    pub host_network: bool,
    pub host_access: HostAccess,
    pub netns: Option<PathBuf>,
    pub netns_sysctls: BTreeMap<String, String>,
    pub isolation: Isolation,
    /// Empty for a container of a release before 0.3.0.
    pub effective: EffectiveConfig,
    /// Digest of the image's configuration.
    pub image_id: String,
    /// What the process runs, ENTRYPOINT and CMD combined.
    pub command: Vec<String>,
    pub created_at: Timestamp,
    pub status: Status,
    /// It runs, and its processes are frozen.
    pub paused: bool,
    /// In its latest run, the kernel has killed one of its processes for lack of memory.
    pub oom_killed: bool,
    /// How its health is checked; `None` if it is not.
    pub health_plan: Option<HealthPlan>,
    /// What the check has found since the container, or this agent, was started.
    pub health: Option<Health>,
    /// `None` for the node's default.
    pub log_driver: Option<LogDriver>,
    /// `None` where logs are not files.
    pub log_path: Option<PathBuf>,
    /// Where its `/etc/hostname`, `/etc/hosts` and `/etc/resolv.conf` are on the host.
    pub name_files: [PathBuf; 3],
}

impl Container {
    /// The first path at which its image declares a volume, and its service mounts nothing.
    pub fn image_volume(&self) -> Option<&String> {
        let mut own = task_volumes::named(&self.id, &self.spec);
        if let Some((target, ..)) = own.find(|(.., origin)| *origin == Origin::Image) {
            return Some(target);
        }
        let is_mounted = |path: &String| {
            let mut targets = self.spec.mounts.iter().map(|mount| &mount.target);
            targets.any(|target| Path::new(target) == Path::new(path))
        };
        self.effective.volumes.iter().find(|path| !is_mounted(path))
    }

    /// The kind of its program. The entrypoints of images put their program before mere options.
    pub fn program_kind(&self) -> ProgramKind {
        let of_image = self.effective.program_kind;
        if tunes_image_command(&self.spec) && !of_image.is_other() {
            return of_image;
        }
        kind_of_command(&self.command)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Created {
        id: ContainerId,
    },
    Started {
        id: ContainerId,
        pid: u32,
    },
    Exited {
        id: ContainerId,
        exit: Exit,
    },
    OutOfMemory {
        id: ContainerId,
    },
    Signalled {
        id: ContainerId,
        signal: u32,
    },
    Paused {
        id: ContainerId,
    },
    Resumed {
        id: ContainerId,
    },
    /// It ran, and has ended after [`Executor::stop`].
    Stopped {
        id: ContainerId,
    },
    HealthChanged {
        id: ContainerId,
        status: HealthStatus,
    },
    Deleted {
        id: ContainerId,
    },
    /// A volume was created for a container.
    VolumeCreated {
        name: String,
        driver: VolumeDriver,
    },
    /// The garbage collector has removed a name of an image.
    ImageCollected {
        name: String,
        image_id: String,
        /// The image had no other name, and is gone.
        is_deleted: bool,
    },
    /// Events may have been missed, because the connection was lost or the listener was too slow.
    /// Call `list`.
    Resynced,
}

pub type EventStream = BoxStream<'static, Event>;

/// What a finished command left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecOutput {
    pub exit_code: u32,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

/// A command that runs in a container.
pub struct ExecStream {
    /// Its process identifier on the host.
    pub pid: u32,
    /// The command's output, until it has ended.
    pub output: BoxStream<'static, (LogSource, Bytes)>,
    /// Its exit code, after the last output.
    pub exit_code: oneshot::Receiver<Result<u32, Error>>,
    /// Its standard input if asked for; ends when dropped.
    pub stdin: Option<mpsc::Sender<Bytes>>,
    /// Takes height and width of its terminal, if it has one.
    pub resize: Option<mpsc::Sender<[u16; 2]>>,
}

impl fmt::Debug for ExecStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecStream").finish_non_exhaustive()
    }
}

/// A client's connection to the process of a container.
#[derive(derive_more::Debug)]
pub struct Attachment {
    /// What the process writes, unchanged. It ends with the run, or when its start fails.
    #[debug(skip)]
    pub output: BoxStream<'static, (LogSource, Bytes)>,
    /// Its standard input, if that is open and was asked for.
    pub stdin: Option<mpsc::Sender<Bytes>>,
    /// Whether dropping `stdin` closes the process's. Otherwise it stays open for other clients.
    pub closes_stdin: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_fills_in_what_the_specification_leaves_out() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let image = ImageDefaults {
            entrypoint: words("tini --"),
            env: words("A=image B=image"),
            labels: [("l".to_owned(), "image".to_owned())].into(),
            user: "image".to_owned(),
            workdir: "/image".to_owned(),
            ..ImageDefaults::default()
        };
        let mut spec = ContainerSpec {
            env: words("B=own"),
            user: "own".to_owned(),
            ..ContainerSpec::default()
        };
        let effective = EffectiveConfig::new(&spec, &image);
        effective.apply(&mut spec);
        assert_eq!(effective.entrypoint_words, 2);
        assert_eq!(spec.env, ["B=own", "A=image"]);
        assert_eq!([spec.user, spec.dir], ["own", "/image"]);
        assert_eq!(spec.labels, image.labels);
    }
}
