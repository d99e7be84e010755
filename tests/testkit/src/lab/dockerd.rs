//! dockerd on a host of a lab: the peer of our agent, manager and containerd. It has a mount
//! namespace of its own, because it keeps files at fixed places below /run, and a process
//! namespace, so that everything it has started ends with it.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};

use super::{Host, Lab};
use crate::{processes, wait};

/// Arguments: dockerd's binary, the directory for its files, its socket, the registry, and the
/// name of its host. A containerd beside the binary takes precedence.
const SCRIPT: &str = r#"
mount -t tmpfs run /run
echo "$5" >/proc/sys/kernel/hostname
PATH=${1%/*}:$PATH
exec "$1" --data-root "$2/data" --exec-root "$2/exec" --pidfile "$2/pid" --userland-proxy=false --host "unix://$3" --insecure-registry "$4" --registry-mirror "http://$4"
"#;

/// A running dockerd.
#[derive(Debug)]
pub struct Dockerd {
    process: Child,
    /// All of its files are below.
    pub directory: PathBuf,
}

impl Dockerd {
    /// Starts it in the place of the host's agent, and waits until it responds.
    pub fn start(host: &Host, binary: &Path, registry: &str) -> anyhow::Result<Self> {
        Self::listen(host, binary, registry, &host.socket())
    }

    /// Starts it beside the host's agent, which imports from it.
    pub fn beside(host: &Host, binary: &Path, registry: &str) -> anyhow::Result<Self> {
        Self::listen(host, binary, registry, &host.dockerd_socket())
    }

    fn listen(host: &Host, binary: &Path, registry: &str, socket: &Path) -> anyhow::Result<Self> {
        let directory = host.state_dir().join("docker");
        fs::create_dir_all(&directory)?;
        let log = directory.join("log");
        let output = File::create(&log)?;
        let namespaces = [
            "--mount",
            "--propagation=private",
            "--uts",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
        ];
        let process = host
            .netns()
            .command("unshare")
            .args(namespaces)
            .args(["sh", "-ec", SCRIPT, "dockerd"])
            .args([binary, &directory, socket])
            .args([registry, host.name()])
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()
            .context("cannot start unshare")?;
        let dockerd = Self { process, directory };
        wait::until("dockerd to respond", Duration::from_mins(1), || {
            super::host::ping(socket)
        })
        .with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        Ok(dockerd)
    }

    /// Makes it find the plugin that listens at `socket`, which is `NAME.sock`.
    pub fn add_plugin(&self, socket: &Path) -> anyhow::Result<()> {
        let directory = PathBuf::from(format!("/proc/{}/root/run", self.process.id()));
        let directory = directory.join("docker/plugins");
        fs::create_dir_all(&directory)?;
        let name = socket.file_name().context("a socket has a name")?;
        Ok(std::os::unix::fs::symlink(socket, directory.join(name))?)
    }

    /// Starts one on every host of a lab, and makes them a swarm whose manager is host 1.
    pub fn swarm(lab: &Lab, binary: &Path) -> anyhow::Result<Vec<Self>> {
        let start = |host| Self::start(host, binary, lab.registry());
        let all = lab.hosts().iter().map(start).collect::<Result<_, _>>()?;
        let (manager, address) = (lab.host(1), lab.host(1).ip().to_string());
        manager.docker(&["swarm", "init", "--advertise-addr", &address])?;
        let token = manager.docker(&["swarm", "join-token", "--quiet", "worker"])?;
        for worker in &lab.hosts()[1..] {
            worker.docker(&["swarm", "join", "--token", token.trim(), &address])?;
        }
        Ok(all)
    }

    /// The ID and a process of the container that runs for a service on a host. The process is
    /// found by its cgroup, because the PID that dockerd reports is one of its own namespace.
    pub fn container(host: &Host, service: &str) -> anyhow::Result<(String, u32)> {
        let filter = format!("--filter=label=com.docker.swarm.service.name={service}");
        let id = host.docker(&["ps", "--quiet", "--no-trunc", &filter])?;
        let id = id.trim();
        ensure!(!id.is_empty(), "no container of {service} runs");
        let is_inside = |row: &processes::Row| {
            let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", row.pid));
            cgroups.is_ok_and(|cgroups| cgroups.contains(id))
        };
        let found = processes::table()?.into_iter().find(is_inside);
        let process = found.with_context(|| format!("no process of {id}"))?;
        Ok((id.to_owned(), process.pid.try_into()?))
    }
}

impl Drop for Dockerd {
    #[expect(clippy::print_stderr, reason = "a drop cannot return an error")]
    fn drop(&mut self) {
        if let Err(error) = self.process.kill().and_then(|()| self.process.wait()) {
            eprintln!("dockerd may still run: {error}");
        }
    }
}
