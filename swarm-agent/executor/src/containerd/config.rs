//! The settings of the executor over containerd.

use std::collections::BTreeMap;
use std::path::PathBuf;

use swarm_agent_images::image::retention::ImageRetention;
use swarm_agent_images::registry::Registries;
use swarm_agent_plugin::Plugins;
use swarm_model::types::{LogDriver, Ulimit};

use super::runtime;
use crate::spec::LogRotation;

/// Where containerd is and where this executor keeps its own files.
#[derive(Clone, Debug)]
pub struct ContainerdConfig {
    pub socket: PathBuf,
    /// containerd namespace. Only this executor may use it: it removes what it does not know.
    pub namespace: String,
    /// Holds container directories, logs and volumes, and must survive a reboot.
    pub state_dir: PathBuf,
    /// Holds the pipes of running commands and the file systems with secrets and configs. May be
    /// empty after a reboot.
    pub run_dir: PathBuf,
    /// Of images and new containers. Existing containers keep theirs.
    pub snapshotter: String,
    /// A binary with runc's command line, a shim such as `io.containerd.kata.v2`, or a name in
    /// `runtimes`.
    pub runtime: String,
    /// The binaries and shims that containers may choose by name.
    pub runtimes: BTreeMap<String, String>,
    /// Ulimits of containers that do not set them.
    pub default_ulimits: Vec<Ulimit>,
    /// Whether containers get an AppArmor profile where the host has AppArmor.
    pub apparmor: bool,
    /// Below this cgroup every container gets its own.
    pub cgroup_parent: String,
    /// Where CDI specifications are. A later directory takes precedence.
    pub cdi_spec_dirs: Vec<PathBuf>,
    pub registries: Registries,
    /// Binary that is started as `<binary> log-shim <file>` beside each container; must call
    /// [`crate::log_shim_main`].
    pub log_shim: PathBuf,
    /// Runs as process 1 of containers with `--init`; must need no shared library. `None`: the one
    /// in this crate.
    pub init_binary: Option<PathBuf>,
    /// The node's default. `None`: `json-file` without options.
    pub log_driver: Option<LogDriver>,
    /// Log rotation of containers without settings of their own.
    pub log: LogRotation,
    pub images: ImageRetention,
    /// Finds volume plugins and log plugins.
    pub plugins: Plugins,
}

impl ContainerdConfig {
    /// The usual values; `log_shim` is this binary.
    pub fn new(
        socket: impl Into<PathBuf>,
        namespace: impl Into<String>,
        state_dir: impl Into<PathBuf>,
        run_dir: impl Into<PathBuf>,
    ) -> Self {
        let namespace = namespace.into();
        Self {
            socket: socket.into(),
            cgroup_parent: format!("/{namespace}"),
            namespace,
            state_dir: state_dir.into(),
            run_dir: run_dir.into(),
            snapshotter: "overlayfs".to_owned(),
            runtime: runtime::RUNC.to_owned(),
            runtimes: BTreeMap::new(),
            default_ulimits: Vec::new(),
            apparmor: true,
            cdi_spec_dirs: Vec::new(),
            registries: Registries::default(),
            log_shim: swarm_executor_base::sys::own_binary::path(),
            init_binary: None,
            log_driver: None,
            log: LogRotation::default(),
            images: ImageRetention::default(),
            plugins: Plugins::default(),
        }
    }

    /// The binary or the shim that the name of a runtime stands for.
    pub(super) fn runtime_named<'a>(&'a self, name: &'a str) -> &'a str {
        self.runtimes.get(name).map_or(name, String::as_str)
    }
}
