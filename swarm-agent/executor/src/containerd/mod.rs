//! The executor over containerd's gRPC (1.6 and later), in a containerd namespace of its own. Only
//! calls that every version from 1.6 on has are used: no transfer service, no CRI.
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | `events`, `cleanup` | exit events and resync; leftovers of an earlier agent |
//! | `trial` | the trial start |
//! | `operations`, `plugins` | what users do with images; managed plugins |
//! | `container` | create, start, stop, delete, exec, health checks |
//! | `image` | pull, store, garbage collection |
//! | `config`, `runtime` | the settings; the OCI runtime and snapshotter |
//! | `client`, `cgroup`, `shims` | the connection; processes that containerd has lost |
//! | `deadline`, `publisher` | how long each call may take; events for subscribers |
//!
//! # Parts
//!
//! [`Engine`] creates, starts, ends and removes containers. Each other subject has a type that
//! holds only what it uses.
//!
//! | type | subject |
//! |---|---|
//! | [`ContainerStore`] | a container's record, task, directory and lock |
//! | [`ImageStore`] | pulls, names, archives and garbage collection of images |
//! | [`VolumeMounts`] | volumes and bind sources during a run |
//! | [`ExecRunner`] | commands in running containers |
//! | [`HealthMonitors`] | health checks |
//! | [`Attachments`] | clients of a container's output and stdin |
//!
//! # Lock order
//!
//! A caller that holds several [`KeyedLock`]s takes them from top to bottom.
//!
//! | lock | key | how many at once |
//! |---|---|---|
//! | `Engine::commits` | a container's ID | one |
//! | [`ContainerStore::lock`] | a container's ID | one |
//! | [`VolumeMounts::lock_volumes`] | a volume's name | several, in the order of their names |
//!
//! A lock of [`ImageStore`] (an image name, a digest or a chain ID) is held alone.

mod cgroup;
mod cleanup;
mod client;
mod config;
pub(crate) mod container;
mod deadline;
mod events;
pub(crate) mod image;
mod operations;
pub(crate) mod plugins;
mod publisher;
mod runtime;
mod shims;
mod trial;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use swarm_agent_logs::{LogLosses, LogQuery, LogStream};
use swarm_agent_volumes::VolumeStore;
use swarm_agent_volumes::plugin::PluginVolumes;
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::sys::dir_tree::make_private;
use swarm_executor_base::sys::keyed_lock::KeyedLock;
use swarm_executor_base::sys::time;
use swarm_model::health_check::Health;
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::{ResourceRequirements, Ulimit};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::client::Api;
pub use self::config::ContainerdConfig;
use self::container::attach::{Attachments, read_log};
use self::container::exec::ExecRunner;
use self::container::exec::health::HealthMonitors;
use self::container::interrupts::Interrupts;
use self::container::oom_scores::OomScores;
use self::container::stdio::StreamDirs;
use self::container::store::ContainerStore;
use self::container::unfinished::UnfinishedSet;
use self::container::volumes::VolumeMounts;
use self::image::ImageStore;
use self::publisher::Publisher;
use crate::container_dir::ContainerDirs;
use crate::executor::{
    Attachment, Change, Container, DiskUsage, EventStream, ExecOutput, ExecStream, Executor, Exit,
    ProbeCounts, Runtime,
};
use crate::host::HostFeatures;
use crate::host::apparmor::AppArmor;
use crate::oci::init;
use crate::secrets_tmpfs::SecretsTmpfs;
use crate::spec::{AttachSpec, ContainerId, ContainerSetup, ExecSpec};
use crate::{ContainerFiles, Error, Volume};

/// Events a slow listener may be behind before it gets [`Event::Resynced`](crate::Event::Resynced).
const EVENT_BACKLOG: usize = 1024;

/// Runs containers through containerd.
#[derive(Debug)]
pub struct ContainerdExecutor {
    engine: Arc<Engine>,
    /// Watches events, removes unused images, and finishes interrupted operations.
    watchers: [JoinHandle<()>; 3],
    last_trial: tokio::sync::Mutex<Option<trial::Trial>>,
    /// The commands of users, each with a token that its output holds.
    exec_sessions: parking_lot::Mutex<Vec<(ContainerId, std::sync::Weak<()>)>>,
}

/// The lifecycle of containers, from creation to removal, and the parts that it drives. No part
/// refers back to it.
#[derive(Debug)]
struct Engine {
    api: Api,
    config: Arc<ContainerdConfig>,
    events: Publisher,

    host: HostFeatures,
    apparmor: Arc<AppArmor>,
    /// Those of the configuration, after the built-in ones.
    default_ulimits: Vec<Ulimit>,
    /// Path on the host.
    init_binary: PathBuf,

    containers: Arc<ContainerStore>,
    images: Arc<ImageStore>,
    mounts: VolumeMounts,
    execs: Arc<ExecRunner>,
    health: Arc<HealthMonitors>,
    attachments: Attachments,

    volumes: VolumeStore,
    plugin_volumes: PluginVolumes,
    /// Secrets and configs.
    secrets: SecretsTmpfs,
    streams: StreamDirs,

    interrupts: Interrupts,
    /// Locks by container: one commit at a time may pause it.
    commits: KeyedLock,
    unfinished: UnfinishedSet,
    oom_scores: OomScores,
}

impl ContainerdExecutor {
    /// Connects, removes what an earlier agent left half-made, records which containers have ended
    /// in the meantime, and watches from then on. Containers that run are taken over as they are.
    pub async fn connect(config: ContainerdConfig) -> Result<Self, Error> {
        let engine = Arc::new(Engine::new(config).await?);
        for warning in engine.warnings() {
            tracing::warn!("{warning}");
        }
        tracing::info!(binary = %engine.init_binary.display(), "init process of containers with --init");
        if let Err(error) = blocking(|| engine.install_init()) {
            tracing::warn!(%error, "cannot install the init binary; the next container with --init retries");
        }
        engine.repair().await?;
        engine.clean_up().await?;
        engine.images.mark_earlier_pulls().await?;
        engine.clean_up_commits().await;
        engine.resync().await?;
        engine.mounts.release_leftover_volumes().await?;
        engine.monitor_running().await?;
        let watchers = [
            swarm_loops::spawn("containerd-events", Arc::clone(&engine).watch_events()),
            swarm_loops::spawn("image-gc", Arc::clone(&engine).run_image_gc()),
            swarm_loops::spawn("unfinished", Arc::clone(&engine).finish_operations()),
        ];
        Ok(Self {
            engine,
            watchers,
            last_trial: tokio::sync::Mutex::default(),
            exec_sessions: parking_lot::Mutex::default(),
        })
    }

    /// Removes the images that [`ContainerdConfig::images`] gives up now, and returns their names.
    /// It happens by itself every ten minutes.
    pub async fn remove_unused_images(&self) -> Result<Vec<String>, Error> {
        let used_images = || self.engine.containers.used_images();
        self.engine
            .images
            .collect_garbage(time::now(), used_images)
            .await
    }
}

/// Containers go on without us; only the watching ends.
impl Drop for ContainerdExecutor {
    fn drop(&mut self) {
        for watcher in &self.watchers {
            watcher.abort();
        }
        self.engine.health.end_all();
        self.engine.attachments.end_all();
    }
}

#[async_trait]
impl Executor for ContainerdExecutor {
    async fn runtime(&self) -> Result<Runtime, Error> {
        self.engine.runtime().await
    }

    async fn trial_start(&self) -> Result<Option<String>, Error> {
        self.shared_trial().await
    }

    async fn data_directories(&self) -> Result<Vec<PathBuf>, Error> {
        self.engine.data_directories().await
    }

    // The next two calls run to their end even if the caller stops waiting, so that no half-made
    // container is left.

    async fn create(&self, id: &ContainerId, setup: &ContainerSetup) -> Result<(), Error> {
        let (engine, id, setup) = (Arc::clone(&self.engine), id.clone(), setup.clone());
        let creating = async move { Box::pin(engine.create(&id, setup)).await };
        joined(tokio::spawn(creating)).await
    }

    async fn start(&self, id: &ContainerId) -> Result<u32, Error> {
        let (engine, id) = (Arc::clone(&self.engine), id.clone());
        let starting = async move {
            let (pid, record) = Box::pin(engine.start(&id)).await?;
            engine.health.monitor(&id, record);
            Ok(pid)
        };
        joined(tokio::spawn(starting)).await
    }

    async fn set_name_files(
        &self,
        id: &ContainerId,
        hosts: &str,
        resolv_conf: &str,
    ) -> Result<(), Error> {
        self.engine.set_name_files(id, hosts, resolv_conf).await
    }

    async fn share_name_files(&self, id: &ContainerId, other: &ContainerId) -> Result<(), Error> {
        self.engine.share_name_files(id, other).await
    }

    async fn pause(&self, id: &ContainerId) -> Result<(), Error> {
        self.engine.pause(id).await
    }

    async fn resume(&self, id: &ContainerId) -> Result<(), Error> {
        self.engine.resume(id).await
    }

    async fn attach(&self, id: &ContainerId, spec: AttachSpec) -> Result<Attachment, Error> {
        self.engine.attachments.attach(id, spec).await
    }

    async fn resize(&self, id: &ContainerId, size: [u16; 2]) -> Result<(), Error> {
        self.engine.resize(id, size).await
    }

    async fn update(
        &self,
        id: &ContainerId,
        resources: &ResourceRequirements,
        options: &RuntimeOptions,
    ) -> Result<(), Error> {
        self.engine.update(id, resources, options).await
    }

    fn warnings(&self, id: &ContainerId) -> Vec<String> {
        let text = std::fs::read_to_string(self.engine.containers.directory(id).warnings());
        text.unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    fn log_losses(&self, id: &ContainerId) -> LogLosses {
        LogLosses::read(&self.engine.containers.directory(id).log())
    }

    fn health(&self, id: &ContainerId) -> Option<watch::Receiver<Health>> {
        self.engine.health.subscribe(id)
    }

    fn freezes(&self) -> crate::Freezes {
        self.engine.execs.freezes().clone()
    }

    fn probe_counts(&self) -> ProbeCounts {
        self.engine.health.probe_counts()
    }

    async fn wait(&self, id: &ContainerId) -> Result<Exit, Error> {
        self.engine.wait(id).await
    }

    async fn kill(&self, id: &ContainerId, signal: u32) -> Result<(), Error> {
        self.engine.kill(id, signal).await
    }

    async fn stop(&self, id: &ContainerId, grace: Option<Duration>) -> Result<Exit, Error> {
        self.engine.stop(id, grace).await
    }

    async fn interrupt_start(&self, id: &ContainerId) -> Infallible {
        self.engine.interrupts.interrupt(id).await
    }

    async fn delete(&self, id: &ContainerId, force: bool) -> Result<(), Error> {
        self.engine.delete(id, force).await
    }

    async fn keep_anonymous_volumes(&self, id: &ContainerId) -> Result<(), Error> {
        self.engine.mounts.keep_anonymous_volumes(id).await
    }

    async fn anonymous_volumes(&self, task: &Container) -> Result<BTreeMap<String, String>, Error> {
        self.engine.mounts.anonymous_volumes(task).await
    }

    async fn has_network_binds(&self, spec: &swarm_model::types::ContainerSpec) -> bool {
        container::volumes::host_mounts::has_network_binds(spec).await
    }

    fn has_directory(&self, id: &ContainerId) -> bool {
        self.engine.containers.directory(id).exists()
    }

    async fn list(&self) -> Result<Vec<Container>, Error> {
        let containers = self.engine.containers.list().await?;
        let with_health = |container| self.engine.health.add_to(container);
        Ok(containers.into_iter().map(with_health).collect())
    }

    async fn names(&self) -> Result<BTreeMap<ContainerId, String>, Error> {
        self.engine.containers.names().await
    }

    async fn inspect(&self, id: &ContainerId) -> Result<Container, Error> {
        let container = self.engine.containers.inspect(id).await?;
        Ok(self.engine.health.add_to(container))
    }

    async fn exec(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecOutput, Error> {
        container::exec::collect(self.engine.execs.exec_stream(id, spec).await?, id).await
    }

    async fn exec_stream(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecStream, Error> {
        let mut stream = self.engine.execs.exec_stream(id, spec).await?;
        let (token, mut sessions) = (Arc::new(()), self.exec_sessions.lock());
        sessions.retain(|(_, token)| token.strong_count() > 0);
        sessions.push((id.clone(), Arc::downgrade(&token)));
        drop(sessions);
        stream.output = stream.output.inspect(move |_| _ = &token).boxed();
        Ok(stream)
    }

    fn has_exec_session(&self, id: &ContainerId) -> bool {
        let sessions = self.exec_sessions.lock();
        (sessions.iter()).any(|(known, token)| known == id && token.strong_count() > 0)
    }

    async fn files(&self, id: &ContainerId) -> Result<ContainerFiles, Error> {
        self.engine.files(id).await
    }

    async fn changes(&self, id: &ContainerId) -> Result<Vec<Change>, Error> {
        self.engine.changes(id).await
    }

    async fn logs(&self, id: &ContainerId, query: &LogQuery) -> Result<LogStream, Error> {
        let record = self.engine.containers.record(id).await?;
        let directory = self.engine.containers.directory(id);
        read_log(directory, &record, query.clone())
    }

    fn events(&self) -> EventStream {
        self.engine.events.subscribe()
    }

    async fn create_volume(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Result<Volume, Error> {
        let volumes = &self.engine.volumes;
        blocking(|| volumes.ensure(name, labels, options, time::now(), |_| Ok(())))
    }

    async fn volumes(&self) -> Result<Vec<Volume>, Error> {
        self.engine.volumes.list()
    }

    async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        self.engine.remove_volume(name).await
    }

    fn plugin_volumes(&self) -> Option<&PluginVolumes> {
        Some(&self.engine.plugin_volumes)
    }

    async fn disk_usage(&self) -> Result<DiskUsage, Error> {
        self.engine.disk_usage().await
    }
}

impl Engine {
    async fn new(config: ContainerdConfig) -> Result<Self, Error> {
        let api = Api::connect(&config.socket, &config.namespace).await?;
        api.snapshotter(&config.snapshotter).await?;
        // Pipes of commands and mounts of images are below it.
        make_private(&config.run_dir).map_err(Error::file("protect", &config.run_dir))?;

        let config = Arc::new(config);
        let volumes = VolumeStore::open(&config.state_dir)?;
        let host = runtime::host_features(&config).await;
        let apparmor = Arc::new(AppArmor::new(Path::new("/"), config.apparmor));
        let default_ulimits = runtime::default_ulimits(&config).await;
        let directories = ContainerDirs::open(&config.state_dir)?;
        let plugin_volumes =
            PluginVolumes::open(&config.state_dir, config.plugins.clone(), volumes.clone())?;
        let own_init = || init::path(&config.state_dir);
        let init_binary = config.init_binary.clone().unwrap_or_else(own_init);
        let secrets = SecretsTmpfs::new(&config.run_dir);
        let streams = StreamDirs::new(&config.run_dir);
        let interrupts = Interrupts::new();
        let events = Publisher::new();

        let containers = Arc::new(ContainerStore::new(api.clone(), directories));
        let images = ImageStore::new(api.clone(), Arc::clone(&config), events.clone());
        let mounts = VolumeMounts::new(
            Arc::clone(&containers),
            volumes.clone(),
            plugin_volumes.clone(),
            secrets.clone(),
            interrupts.clone(),
            events.clone(),
        );
        let execs = Arc::new(ExecRunner::new(
            api.clone(),
            Arc::clone(&containers),
            host.clone(),
            Arc::clone(&apparmor),
            &config.run_dir,
        ));
        let health = HealthMonitors::new(
            api.clone(),
            Arc::clone(&containers),
            Arc::clone(&execs),
            secrets.clone(),
            events.clone(),
        );
        let attachments = Attachments::new(api.clone(), Arc::clone(&containers), streams.clone());

        Ok(Self {
            api,
            config,
            events,
            host,
            apparmor,
            default_ulimits,
            init_binary,
            containers,
            images: Arc::new(images),
            mounts,
            execs,
            health: Arc::new(health),
            attachments,
            volumes,
            plugin_volumes,
            secrets,
            streams,
            interrupts,
            commits: KeyedLock::default(),
            unfinished: UnfinishedSet::default(),
            oom_scores: OomScores::default(),
        })
    }

    async fn run_image_gc(self: Arc<Self>) {
        self.images.run_gc(|| self.containers.used_images()).await;
    }

    /// Writes the built-in init, unless the operator has named another.
    fn install_init(&self) -> Result<(), Error> {
        match self.config.init_binary {
            Some(_) => Ok(()),
            None => init::install(&self.init_binary),
        }
    }

    fn cgroups_path(&self, id: &ContainerId) -> String {
        format!("{}/{id}", self.config.cgroup_parent)
    }
}

/// Logs the failure of a step that concerns one object, so that the others still get their turn.
/// Only a lost connection to containerd is passed on.
fn tolerate(step: &str, result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(error) if !matches!(error, Error::Unreachable { .. }) => {
            tracing::warn!(%error, "cannot {step}; skipping it");
            Ok(())
        }
        result => result,
    }
}

/// Waits for a task of our own and passes its panic on.
async fn joined<T>(task: JoinHandle<Result<T, Error>>) -> Result<T, Error> {
    match task.await {
        Ok(result) => result,
        // The runtime is shutting down, and drops the caller as well.
        Err(error) if error.is_cancelled() => std::future::pending().await,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
