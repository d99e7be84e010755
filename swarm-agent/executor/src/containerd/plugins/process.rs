//! A plugin's process. It runs under a shim of containerd, so it outlives the agent, and in a
//! containerd namespace of its own, so nothing that lists or sweeps containers finds it.
//!
//! Each run is a new container with the plugin's identifier as a label. What an interrupted start
//! has left in containerd, its shim or runc therefore cannot collide with the next one.

use std::collections::HashMap;
use std::convert::Infallible;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use containerd_client::services::v1::{
    Container, CreateContainerRequest, CreateTaskRequest, DeleteContainerRequest,
    DeleteTaskRequest, GetRequest, KillRequest, ListContainersRequest, StartRequest, WaitRequest,
};
use containerd_client::types::v1::Status;
use nix::mount::{MsFlags, mount};
use prost_types::Any;
use swarm_agent_logs::{collector::Environment, forward::Origin, shim::LogShimConfig};
use swarm_agent_plugin::{LOG_DIRECTORY, log_directory_in};
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::sys::{dir_tree, mount_table, mounts};
use swarm_model::{logs::driver::LogTarget, standalone::runtime::Device};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use crate::{
    ContainerId, Error, LogRotation, Registries, SIGKILL, SIGTERM,
    containerd::{
        ContainerdExecutor, Engine, cgroup,
        client::{Api, unless_missing},
        container::{create::SPEC_TYPE, stdio::logger_uri},
        runtime::stored_runtime,
        shims,
    },
    host::devices,
    oci,
};

/// Every host with dockerd has it, so plugins such as sshfs mount it for their state.
const DOCKERS_DIRECTORY: &str = "/var/lib/docker/plugins";
const LABEL: &str = "swarm.plugin";
/// Where a plugin makes its socket.
const SOCKET_DIRECTORY: &str = "/run/docker/plugins";
/// How long a plugin has for each of SIGTERM and SIGKILL, as in Docker.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a start may take, with the end of the run before.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a shim has, at least, to report that its plugin has exited.
const EXIT_POLL: Duration = Duration::from_secs(3);
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
const SOCKET_POLL: Duration = Duration::from_millis(20);
const LOG_ROTATION: LogRotation = LogRotation {
    max_size_bytes: Some(5 << 20),
    max_files: 2,
};

/// What a plugin's process is started with.
#[derive(Clone, derive_more::Debug)]
pub struct PluginProcess {
    pub rootfs: PathBuf,
    /// The file for its output, in a directory that exists.
    pub log: PathBuf,
    /// A directory of the host and its path in the plugin. Mounts below it appear on both sides.
    pub propagated: Option<(PathBuf, String)>,
    pub args: Vec<String>,
    #[debug(skip)]
    pub env: Vec<String>,
    pub workdir: String,
    pub mounts: Vec<PluginMount>,
    pub host_network: bool,
    pub host_pid: bool,
    pub host_ipc: bool,
    pub capabilities: Vec<String>,
    pub devices: Vec<String>,
    pub all_devices: bool,
}

/// A mount as the runtime specification has it.
#[derive(Clone, Debug)]
pub struct PluginMount {
    pub source: PathBuf,
    pub target: String,
    pub kind: String,
    pub options: Vec<String>,
}

/// Starts and stops plugins. The caller does only one of the two at a time for each plugin.
#[derive(Debug)]
pub struct PluginRunner {
    engine: Arc<Engine>,
    namespace: String,
    api: Api,
}

impl ContainerdExecutor {
    pub fn plugin_runner(&self) -> Result<PluginRunner, Error> {
        let namespace = format!("{}-plugins", self.engine.config.namespace);
        Ok(PluginRunner {
            engine: Arc::clone(&self.engine),
            api: self.engine.api.in_namespace(&namespace)?,
            namespace,
        })
    }
}

impl PluginRunner {
    pub fn registries(&self) -> &Registries {
        &self.engine.config.registries
    }

    /// The host's side of the plugin's `/run/docker/plugins`.
    pub fn socket_directory(&self, id: &ContainerId) -> PathBuf {
        self.engine.config.run_dir.join("plugins").join(id.as_str())
    }

    /// Returns when the plugin's socket accepts connections.
    pub async fn until_listening(&self, id: &ContainerId, socket: &str) {
        loop {
            // Through a descriptor, because the path may be too long for a socket address.
            if let Ok(directory) = File::open(self.socket_directory(id)) {
                let path = dir_tree::descriptor_path(&directory).join(socket);
                if UnixStream::connect(path).await.is_ok() {
                    return;
                }
            }
            sleep(SOCKET_POLL).await;
        }
    }

    /// Starts a plugin, after it has ended what is left of an earlier run.
    pub async fn start(&self, id: &ContainerId, process: &PluginProcess) -> Result<(), Error> {
        let starting = Box::pin(self.start_run(id, process));
        let Ok(started) = timeout(START_TIMEOUT, starting).await else {
            self.kill_shims(id).await;
            let reason = format!("no reply within {START_TIMEOUT:?}");
            return Err(self.api.timed_out("start task", reason));
        };
        started
    }

    async fn start_run(&self, id: &ContainerId, process: &PluginProcess) -> Result<(), Error> {
        self.end_runs(id).await?;
        let cgroups_path = self.engine.cgroups_path(id);
        let spec = self.spec(id, process, &cgroups_path)?;
        let logger = blocking(|| self.prepare(id, process))?;
        let config = &self.engine.config;
        let run = format!("{}-{}", id.short(), random_hex()?);
        let runtime = stored_runtime(config.runtime_named(&config.runtime), &cgroups_path);
        let container = Some(Container {
            id: run.clone(),
            labels: HashMap::from([(LABEL.to_owned(), id.to_string())]),
            runtime: Some(runtime),
            spec: Some(Any {
                type_url: SPEC_TYPE.to_owned(),
                value: spec,
            }),
            ..Container::default()
        });
        let api = &self.api;
        let request = api.request(CreateContainerRequest { container });
        let created = api.containers().create(request).await;
        created.map_err(api.failed("create container"))?;
        let request = api.request(CreateTaskRequest {
            container_id: run.clone(),
            stdout: logger.clone(),
            stderr: logger,
            ..CreateTaskRequest::default()
        });
        let created = api.tasks().create(request).await;
        created.map_err(api.failed("create task"))?;
        let request = api.request(StartRequest {
            container_id: run,
            exec_id: String::new(),
        });
        let started = api.tasks().start(request).await;
        started.map(drop).map_err(api.failed("start task"))
    }

    pub async fn is_running(&self, id: &ContainerId) -> Result<bool, Error> {
        let Some(run) = self.runs(id).await?.pop() else {
            return Ok(false);
        };
        let status = self.status(&run).await?;
        Ok(!matches!(
            status,
            None | Some(Status::Created | Status::Stopped)
        ))
    }

    /// Returns when the plugin has no process, with the exit code if containerd has it.
    pub async fn wait(&self, id: &ContainerId) -> Option<u32> {
        let exiting = async {
            loop {
                match self.wait_for_last_run(id).await {
                    Ok(code) => return code,
                    // containerd is being restarted, or is cleaning up after a shim that died.
                    Err(_) => sleep(RECONNECT_DELAY).await,
                }
            }
        };
        tokio::select! {
            code = exiting => code,
            never = self.kill_silent_shims(id) => match never {},
        }
    }

    /// containerd reports the exit in the place of a shim that is killed.
    async fn kill_silent_shims(&self, id: &ContainerId) -> Infallible {
        let cgroups_path = self.engine.cgroups_path(id);
        // Another runtime may keep its processes elsewhere.
        while cgroup::is_empty(&cgroups_path) {
            sleep(EXIT_POLL).await;
        }
        loop {
            let was_empty = cgroup::is_empty(&cgroups_path);
            sleep(EXIT_POLL).await;
            if was_empty && cgroup::is_empty(&cgroups_path) {
                self.kill_shims(id).await;
            }
        }
    }

    async fn kill_shims(&self, id: &ContainerId) {
        for run in self.runs(id).await.unwrap_or_default() {
            shims::kill_stuck(&self.engine.config.socket, &self.namespace, &run);
        }
    }

    /// Stops a plugin if it runs, and unmounts everything below `directory`.
    pub async fn stop(&self, id: &ContainerId, directory: &Path) -> Result<(), Error> {
        self.end_runs(id).await?;
        blocking(|| unmount_below(directory)).map_err(Error::file("unmount", directory))?;
        let sockets = self.socket_directory(id);
        dir_tree::remove(&sockets).map_err(Error::file("remove", sockets))
    }

    fn spec(
        &self,
        id: &ContainerId,
        process: &PluginProcess,
        cgroups_path: &str,
    ) -> Result<Vec<u8>, Error> {
        let mut mounts = Vec::new();
        if let Some((host, inside)) = &process.propagated {
            mounts.push(oci::mounts::bind(host, inside, &["rbind", "rw", "rshared"]));
        }
        for it in &process.mounts {
            let options: Vec<_> = it.options.iter().map(String::as_str).collect();
            mounts.push(oci::mounts::mount(
                &it.target, &it.kind, &it.source, &options,
            ));
        }
        let sockets = self.socket_directory(id);
        mounts.push(oci::mounts::bind(&sockets, SOCKET_DIRECTORY, &["rbind"]));
        let fifos = log_directory_in(&sockets);
        mounts.push(oci::mounts::bind(&fifos, LOG_DIRECTORY, &["rbind"]));
        let mut nodes = Vec::new();
        for path in &process.devices {
            nodes.extend(devices::of_user(&Device {
                source: path.clone(),
                target: path.clone(),
                access: String::from("rwm"),
            })?);
        }
        let plugin = oci::plugin::Plugin {
            root: process.rootfs.clone(),
            args: process.args.clone(),
            env: process.env.clone(),
            workdir: process.workdir.clone(),
            mounts,
            host_network: process.host_network,
            host_pid: process.host_pid,
            host_ipc: process.host_ipc,
            capabilities: process.capabilities.clone(),
            devices: nodes,
            all_devices: process.all_devices,
            cgroups_path: cgroups_path.to_owned(),
        };
        oci::encode(&oci::plugin::build(&plugin, &self.engine.host)?)
    }

    /// Makes the directories and the mount of a run. Returns the URI of its logger.
    fn prepare(&self, id: &ContainerId, process: &PluginProcess) -> Result<String, Error> {
        let sockets = self.socket_directory(id);
        dir_tree::remove(&sockets).map_err(Error::file("remove", &sockets))?;
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(log_directory_in(&sockets));
        created.map_err(Error::file("create", &sockets))?;
        make_if_mounted(Path::new(DOCKERS_DIRECTORY), &process.mounts)
            .map_err(Error::file("create", DOCKERS_DIRECTORY))?;
        if let Some((host, _)) = &process.propagated {
            share(host).map_err(Error::file("mount", host))?;
        }
        let path = process.log.with_file_name("log-shim.json");
        let config = LogShimConfig {
            log: process.log.clone(),
            rotation: LOG_ROTATION,
            target: LogTarget::default(),
            origin: Origin::default(),
            compress: false,
            no_files: false,
            buffer_bytes: None,
            blocks: false,
            streams: None,
            reads_fifos: false,
            environment: Environment::default(),
            plugin: None,
        };
        let json = serde_json::to_vec(&config).map_err(io::Error::from);
        // A restart must not need room on the disk.
        let written = json.and_then(|json| match fs::read(&path) {
            Ok(present) if present == json => Ok(()),
            Ok(_) | Err(_) => fs::write(&path, json),
        });
        written.map_err(Error::file("write", &path))?;
        Ok(logger_uri(&self.engine.config.log_shim, &path))
    }

    /// The containers of a plugin. There is at most one, because a start removes the others first.
    async fn runs(&self, id: &ContainerId) -> Result<Vec<String>, Error> {
        let filters = vec![format!("labels.\"{LABEL}\"==\"{id}\"")];
        let request = self.api.request(ListContainersRequest { filters });
        let listed = self.api.containers().list(request).await;
        let listed = listed.map_err(self.api.failed("list containers"))?;
        let containers = listed.into_inner().containers.into_iter();
        Ok(containers.map(|container| container.id).collect())
    }

    async fn status(&self, run: &str) -> Result<Option<Status>, Error> {
        let request = self.api.request(GetRequest {
            container_id: run.to_owned(),
            exec_id: String::new(),
        });
        let found = unless_missing(self.api.tasks().get(request).await);
        let found = found.map_err(self.api.failed("get task"))?;
        Ok(found.and_then(|found| Some(found.into_inner().process?.status())))
    }

    async fn wait_for_last_run(&self, id: &ContainerId) -> Result<Option<u32>, Error> {
        let Some(run) = self.runs(id).await?.pop() else {
            return Ok(None);
        };
        if matches!(self.status(&run).await?, None | Some(Status::Created)) {
            return Ok(None);
        }
        self.exit_code(&run).await
    }

    async fn exit_code(&self, run: &str) -> Result<Option<u32>, Error> {
        let request = self.api.request(WaitRequest {
            container_id: run.to_owned(),
            exec_id: String::new(),
        });
        let exit = unless_missing(self.api.tasks().wait(request).await);
        let exit = exit.map_err(self.api.failed("wait for task"))?;
        Ok(exit.map(|exit| exit.into_inner().exit_status))
    }

    async fn end_runs(&self, id: &ContainerId) -> Result<(), Error> {
        let (api, socket) = (&self.api, &self.engine.config.socket);
        for run in self.runs(id).await? {
            match self.status(&run).await? {
                None => shims::kill_idle(socket, &self.namespace, |other| other != run),
                Some(Status::Stopped) => {}
                Some(Status::Running) => self.signal(id, &run, &[SIGTERM, SIGKILL]).await?,
                Some(Status::Created | Status::Paused | Status::Pausing | Status::Unknown) => {
                    self.signal(id, &run, &[SIGKILL]).await?;
                }
            }
            let container_id = run.clone();
            let request = api.request(DeleteTaskRequest { container_id });
            unless_missing(api.tasks().delete(request).await).map_err(api.failed("delete task"))?;
            let request = api.request(DeleteContainerRequest { id: run });
            let deleted = unless_missing(api.containers().delete(request).await);
            deleted.map_err(api.failed("delete container"))?;
        }
        cgroup::kill_processes(id, &self.engine.cgroups_path(id)).await
    }

    /// Sends one signal after the other until the process has ended.
    async fn signal(&self, id: &ContainerId, run: &str, signals: &[u32]) -> Result<(), Error> {
        for &signal in signals {
            let request = self.api.request(KillRequest {
                container_id: run.to_owned(),
                signal,
                ..KillRequest::default()
            });
            let sent = unless_missing(self.api.tasks().kill(request).await);
            sent.map_err(self.api.failed("kill task"))?;
            if let Ok(exit) = timeout(STOP_TIMEOUT, self.exit_code(run)).await {
                return exit.map(drop);
            }
        }
        Err(Error::Unkillable { id: id.clone() })
    }
}

fn make_if_mounted(directory: &Path, mounts: &[PluginMount]) -> io::Result<()> {
    if mounts.iter().any(|it| it.source == directory) {
        (DirBuilder::new().recursive(true).mode(0o700)).create(directory)?;
    }
    Ok(())
}

/// Makes a directory a shared mount of its own: runc makes the mount that a root is on private.
///
/// After a crash the plugin's mounts of the kernel's file systems still work, and stay. Those of
/// FUSE are dead, and would keep it from mounting them again.
fn share(directory: &Path) -> io::Result<()> {
    let none = None::<&str>;
    fs::create_dir_all(directory)?;
    if !mounts::is_mount_root(directory)? {
        let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
        mount(Some(directory), directory, none, flags, none)?;
    }
    let flags = MsFlags::MS_SHARED | MsFlags::MS_REC;
    mount(none, directory, none, flags, none)?;
    let is_dead =
        |point: &&PathBuf| rustix::fs::statfs(*point).err() == Some(rustix::io::Errno::NOTCONN);
    let points = mount_table::fuse_below(directory)?;
    let mut dead = points.iter().filter(is_dead);
    dead.try_for_each(|point| mounts::unmount(point))
}

fn unmount_below(directory: &Path) -> io::Result<()> {
    // Each mount may have a copy that it hides, made by propagation.
    const MAX_MOUNTS: usize = 10_000;
    for _ in 0..MAX_MOUNTS {
        match mount_table::first_below(directory)? {
            Some(point) => mounts::unmount(&point)?,
            None => return Ok(()),
        }
    }
    Err(io::ErrorKind::ResourceBusy.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_directory_is_made_only_for_a_plugin_that_mounts_it() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("docker/plugins");
        for (source, is_made) in [("docker/other", false), ("docker/plugins/", true)] {
            let mount = PluginMount {
                source: root.path().join(source),
                target: "/mnt/state".into(),
                kind: "bind".into(),
                options: Vec::new(),
            };
            make_if_mounted(&directory, &[mount]).unwrap();
            assert_eq!(directory.exists(), is_made, "{source}");
        }
    }
}
