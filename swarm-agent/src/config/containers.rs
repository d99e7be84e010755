//! The options that say how containers are made, and the executor that follows from them.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::anyhow;
use clap::{Args, ValueEnum};
use swarm_agent_executor::{
    ContainerdConfig, ContainerdExecutor, Error, ImageRetention, LogRotation,
};
use swarm_agent_plugin::Plugins;
use swarm_model::types::Ulimit;

use crate::config::{Options, log_driver::LogDriverOptions};

/// How containers are made on this host.
#[derive(Clone, Debug, Args)]
pub(crate) struct ContainerOptions {
    /// containerd's snapshotter for images and new containers, such as btrfs, zfs or native
    #[arg(
        long,
        global = true,
        env = "SWARM_SNAPSHOTTER",
        default_value = "overlayfs",
        value_name = "NAME"
    )]
    pub(crate) snapshotter: String,
    /// OCI runtime of new containers: a binary with runc's command line (crun, /opt/bin/runc), a
    /// containerd shim (io.containerd.NAME.v2) or a name from --add-runtime
    #[arg(
        long,
        global = true,
        env = "SWARM_DEFAULT_RUNTIME",
        default_value = "runc",
        value_name = "BINARY|SHIM"
    )]
    pub(crate) default_runtime: String,
    /// Name for an OCI runtime's binary or shim, for `docker run --runtime NAME` (repeatable, or
    /// separated by commas)
    #[arg(
        long = "add-runtime",
        global = true,
        env = "SWARM_RUNTIMES",
        value_delimiter = ',',
        value_name = "NAME=PATH",
        value_parser = named_runtime
    )]
    runtimes: Vec<(String, String)>,
    /// Ulimit of tasks whose service does not set it (repeatable, or separated by commas) [default:
    /// nofile=1048576, at most containerd's hard limit]
    #[arg(
        long = "default-ulimit",
        global = true,
        env = "SWARM_DEFAULT_ULIMITS",
        value_delimiter = ',',
        value_name = "NAME=SOFT[:HARD]",
        value_parser = ulimit
    )]
    default_ulimits: Vec<Ulimit>,
    /// Whether new containers get the AppArmor profile swarm-default where the host has AppArmor
    #[arg(
        long,
        global = true,
        env = "SWARM_APPARMOR",
        default_value = "auto",
        value_name = "auto|disabled",
        hide_possible_values = true
    )]
    apparmor: AppArmor,
    /// Directory with CDI specifications, for tasks, `docker run --device VENDOR/CLASS=NAME` and
    /// `--gpus` (repeatable, or separated by commas; a later one takes precedence)
    #[arg(
        long = "cdi-spec-dir",
        global = true,
        env = "SWARM_CDI_SPEC_DIRS",
        value_delimiter = ',',
        default_value = "/etc/cdi,/var/run/cdi",
        value_name = "DIR"
    )]
    pub(crate) cdi_spec_dirs: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) logs: LogDriverOptions,
}

impl ContainerOptions {
    /// The binaries and shims of `--add-runtime`, by name.
    pub(crate) fn runtimes(&self) -> BTreeMap<String, String> {
        self.runtimes.iter().cloned().collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AppArmor {
    Auto,
    Disabled,
}

fn named_runtime(text: &str) -> Result<(String, String), &'static str> {
    let (name, path) = text.split_once('=').unwrap_or_default();
    if name.is_empty() || path.is_empty() {
        return Err("expected NAME=PATH");
    }
    if name == "runc" || name.starts_with("io.containerd.") {
        return Err("the name runc and the names of containerd's shims are reserved");
    }
    Ok((name.to_owned(), path.to_owned()))
}

fn ulimit(text: &str) -> Result<Ulimit, String> {
    swarm_api::container::ulimit::parse(text).map(|limit| Ulimit {
        name: limit.name,
        soft: limit.soft,
        hard: limit.hard,
    })
}

fn executor_config(options: &Options) -> ContainerdConfig {
    let containers = &options.containers;
    ContainerdConfig {
        snapshotter: containers.snapshotter.clone(),
        runtime: containers.default_runtime.clone(),
        runtimes: containers.runtimes(),
        default_ulimits: containers.default_ulimits.clone(),
        apparmor: containers.apparmor == AppArmor::Auto,
        cdi_spec_dirs: containers.cdi_spec_dirs.clone(),
        registries: options.registries(),
        init_binary: options.init_path.clone(),
        log_driver: containers.logs.driver(),
        log: LogRotation {
            max_size_bytes: Some(options.log_max_size).filter(|size| *size > 0),
            max_files: options.log_max_file,
        },
        images: ImageRetention {
            unused_for: Duration::from_hours(24 * u64::from(options.image_keep_days)),
            disk_percent: options.image_disk_limit,
        },
        ..ContainerdConfig::new(
            &options.containerd,
            &options.containerd_namespace,
            options.containers_dir(),
            options.run_dir.join("containers"),
        )
    }
}

/// Connects to containerd and takes over the containers of an earlier agent.
pub(crate) async fn connect_containerd(
    options: &Options,
    plugins: Plugins,
) -> anyhow::Result<ContainerdExecutor> {
    let config = ContainerdConfig {
        plugins,
        ..executor_config(options)
    };
    let arguments = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    options.containers.logs.check(arguments)?;
    let connected = ContainerdExecutor::connect(config).await;
    connected.map_err(|error| explain(&error, options))
}

/// Blames containerd only if it is the cause.
fn explain(error: &Error, options: &Options) -> anyhow::Error {
    let context = if matches!(error, Error::Unreachable { .. }) {
        let socket = options.containerd.display();
        format!("is containerd running? Its socket is named with --containerd (now {socket})")
    } else {
        String::from("cannot prepare this host for containers")
    };
    // The text includes that of the error's source.
    anyhow!("{error}").context(context)
}

#[cfg(test)]
mod tests {
    use std::{io, sync::Arc};

    use super::*;
    use crate::config::read;

    fn options(words: &str) -> Result<Options, String> {
        read::of_words(&words.split_whitespace().collect::<Vec<_>>())
    }

    #[test]
    fn the_options_of_containers_reach_the_executor() {
        let given = "--snapshotter native --default-runtime crun --apparmor disabled \
                     --default-ulimit nofile=64:128,core=-1 --cdi-spec-dir /a,/b \
                     --add-runtime gpu=/bin/gpu";
        let config = executor_config(&options(given).unwrap());
        let limits = config.default_ulimits.iter();
        let limits: Vec<_> = limits.map(|l| (l.name.as_str(), l.soft, l.hard)).collect();
        assert_eq!(limits, [("nofile", 64, 128), ("core", -1, -1)]);
        assert_eq!((&*config.snapshotter, &*config.runtime), ("native", "crun"));
        assert!(!config.apparmor);
        assert_eq!(config.runtimes["gpu"], "/bin/gpu");
        for wrong in ["gpu", "gpu=", "=a", "runc=a", "io.containerd.runc.v2=a"] {
            let refused = options(&format!("--add-runtime {wrong}")).unwrap_err();
            assert!(refused.contains("--add-runtime"), "{wrong}");
        }
        assert_eq!(config.cdi_spec_dirs, ["/a", "/b"].map(PathBuf::from));
        assert!(executor_config(&options("").unwrap()).apparmor);
        for wrong in ["files=1", "nofile=2:1", "nofile"] {
            let refused = options(&format!("--default-ulimit {wrong}")).unwrap_err();
            assert!(refused.contains("--default-ulimit"), "{wrong}");
        }
    }

    #[test]
    fn containerd_is_not_blamed_for_the_agents_own_files() {
        let error = Error::File {
            action: "create",
            path: "/state".into(),
            source: Arc::new(io::Error::other("read-only")),
        };
        assert_eq!(
            format!("{:#}", explain(&error, &options("").unwrap())),
            "cannot prepare this host for containers: create /state: read-only"
        );
    }
}
