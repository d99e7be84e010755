//! A builder for `--buildkit-addr`: the BuildKit inside dockerd. Also Docker's client with its
//! plugins. `cargo xtask setup` provides the binaries.

use std::{
    fs::{self, File},
    io::ErrorKind,
    os::unix::{fs::symlink, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::Context as _;

use super::image::find_binary;
use crate::{
    netns::{Netns, run},
    wait,
};

/// The release of Docker's client that builds with buildx.
pub(super) const CLIENT: &str = "docker-new";

/// The address of `docker0`, on which the steps of builds run. It is outside of the agent's
/// subnets. Without iptables rules the steps reach only their own host.
const BRIDGE: &str = "192.168.255.1/24";

/// Where a builder runs, and whose images it makes.
#[derive(Debug)]
pub(super) struct Setup<'a> {
    pub(super) netns: &'a Netns,
    pub(super) directory: &'a Path,
    pub(super) containerd: &'a Path,
    /// The host's containerd namespace.
    pub(super) namespace: &'a str,
    /// `HOST:PORT` of the lab's registry, which also mirrors Docker Hub.
    pub(super) registry: &'a str,
}

/// Starts dockerd, waits until it responds, and returns its socket. It ends with the lab.
pub(super) fn start(setup: &Setup<'_>) -> anyhow::Result<PathBuf> {
    let path = |name: &str| setup.directory.join(name);
    fs::create_dir_all(setup.directory)?;
    fs::write(path("daemon.json"), configuration(setup))?;
    let log = File::create(path("log"))?;
    let mut dockerd = setup
        .netns
        .command(find_binary("dockerd-new")?)
        .arg("--config-file")
        .arg(path("daemon.json"))
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .spawn()
        .context("cannot start dockerd")?;
    let address = format!("unix://{}", path("sock").display());
    let ended = wait::until("dockerd to respond", Duration::from_mins(1), || {
        if let Some(status) = dockerd.try_wait()? {
            return Ok(Some(status));
        }
        run(Command::new(CLIENT).args(["--host", &address, "version"]))?;
        Ok(None)
    });
    let log = || fs::read_to_string(path("log")).unwrap_or_default();
    match ended.with_context(log)? {
        Some(status) => anyhow::bail!("dockerd ended ({status}): {}", log()),
        None => Ok(path("sock")),
    }
}

fn configuration(setup: &Setup<'_>) -> String {
    let (directory, containerd) = (setup.directory.display(), setup.containerd.display());
    let (namespace, registry) = (setup.namespace, setup.registry);
    format!(
        r#"{{
  "hosts": ["unix://{directory}/sock"],
  "data-root": "{directory}/data",
  "exec-root": "{directory}/exec",
  "pidfile": "{directory}/pid",
  "containerd": "{containerd}",
  "containerd-namespace": "{namespace}",
  "containerd-plugins-namespace": "{namespace}-plugins",
  "features": {{ "containerd-snapshotter": true }},
  "exec-opts": ["native.cgroupdriver=cgroupfs"],
  "cgroup-parent": "/{namespace}",
  "insecure-registries": ["{registry}"],
  "registry-mirrors": ["http://{registry}"],
  "bip": "{BRIDGE}",
  "iptables": false,
  "ip6tables": false,
  "ip-forward": false,
  "ip-masq": false,
  "userland-proxy": false
}}"#
    )
}

/// Adds the plugins to a configuration directory of Docker's client.
pub(super) fn link_plugins(configuration: &Path) -> anyhow::Result<()> {
    let plugins = configuration.join("cli-plugins");
    fs::create_dir_all(&plugins)?;
    for plugin in ["buildx", "compose"] {
        let binary = find_binary(&format!("{plugin}-new"))?;
        match symlink(binary, plugins.join(format!("docker-{plugin}"))) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}
