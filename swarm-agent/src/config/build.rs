//! The options of builds, and the BuildKit that follows from them.

use std::path::PathBuf;

use clap::Args;
use swarm_abi::config::HOST_GATEWAY;
use swarm_agent_build::{DaemonConfig, Runtime, Source};
use swarm_agent_executor::InsecureRegistry;

use crate::config::Options;

/// Which BuildKit builds images on this host.
#[derive(Clone, Debug, Args)]
pub(crate) struct BuildOptions {
    /// BuildKit's daemon, which the agent starts at the first build: a path, or a name in PATH
    #[arg(
        long,
        global = true,
        env = "SWARM_BUILDKITD_PATH",
        default_value = "buildkitd",
        value_name = "PATH"
    )]
    buildkitd_path: PathBuf,
    /// Socket of a buildkitd or dockerd that builds instead; it must use the agent's containerd
    /// namespace [default: none]
    #[arg(
        long,
        global = true,
        env = "SWARM_BUILDKIT_ADDR",
        value_name = "unix://PATH",
        value_parser = socket
    )]
    buildkit_addr: Option<PathBuf>,
}

fn socket(text: &str) -> Result<PathBuf, &'static str> {
    let path = PathBuf::from(text.strip_prefix("unix://").unwrap_or(text));
    let problem = "expected unix:///PATH: BuildKit must run on this host, to use its containerd";
    path.is_absolute().then_some(path).ok_or(problem)
}

pub(crate) fn source(options: &Options) -> Source {
    let address = options.build.buildkit_addr.clone();
    address.map_or(Source::Daemon, Source::Socket)
}

pub(crate) fn daemon_config(options: &Options) -> DaemonConfig {
    let name = &options.containers.default_runtime;
    let runtime = options.containers.runtimes().remove(name);
    let runtime = runtime.unwrap_or_else(|| name.clone());
    let mirrors = options.registry_mirrors.iter();
    // BuildKit knows registries only by name.
    let insecure = options.insecure_registries.iter();
    let insecure = insecure.filter(|registry| matches!(registry, InsecureRegistry::Name(_)));
    DaemonConfig {
        binary: options.build.buildkitd_path.clone(),
        state_dir: options.state_dir.join("buildkit"),
        run_dir: options.run_dir.join("buildkit"),
        containerd: options.containerd.clone(),
        namespace: options.containerd_namespace.clone(),
        snapshotter: options.containers.snapshotter.clone(),
        runtime: if runtime.starts_with("io.containerd.") {
            Runtime::Shim(runtime)
        } else {
            Runtime::Binary(runtime)
        },
        cdi_spec_dirs: options.containers.cdi_spec_dirs.clone(),
        gateway: HOST_GATEWAY.into(),
        mirrors: mirrors.map(ToString::to_string).collect(),
        insecure_registries: insecure.map(ToString::to_string).collect(),
        certs_dirs: options.registry_certs_dirs.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buildkit_is_reached_only_through_a_socket_of_this_host() {
        assert_eq!(socket("unix:///run/b.sock"), Ok("/run/b.sock".into()));
        assert_eq!(socket("/run/b.sock"), Ok("/run/b.sock".into()));
        for wrong in ["tcp://127.0.0.1:1234", "b.sock", ""] {
            socket(wrong).unwrap_err();
        }
    }
}
