//! The lab's own containerd. A containerd of the machine is neither used nor changed.

use std::{
    fs::{self, File},
    os::unix::{net::UnixStream, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::image::{find_binary, write_script};
use crate::{netns, wait};

/// The containerd of all hosts of a lab, or of one.
#[derive(Debug)]
pub struct Containerd {
    directory: PathBuf,
    socket: PathBuf,
    process: Option<Child>,
}

/// A running task as containerd names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskProcess {
    /// The container's id.
    pub id: String,
    /// The first process in it.
    pub pid: u32,
}

impl Containerd {
    pub(super) fn start(parent: &Path) -> anyhow::Result<Self> {
        let directory = parent.join("containerd");
        fs::create_dir_all(&directory)?;
        fs::write(
            directory.join("config.toml"),
            configuration_text(&directory),
        )?;
        let mut containerd = Self {
            socket: directory.join("containerd.sock"),
            directory,
            process: None,
        };
        containerd.spawn()?;
        Ok(containerd)
    }

    /// Starts the process and waits until it responds.
    pub fn spawn(&mut self) -> anyhow::Result<()> {
        let path = self.directory.join("log");
        let log = File::options().create(true).append(true).open(&path)?;
        let (own, inherited) = (self.directory.join("bin"), std::env::var("PATH")?);
        let process = Command::new("containerd")
            .env("PATH", format!("{}:{inherited}", own.display()))
            .arg("--config")
            .arg(self.directory.join("config.toml"))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .context("cannot start containerd")?;
        self.process = Some(process);
        wait::until("containerd to respond", Duration::from_secs(20), || {
            UnixStream::connect(&self.socket)?;
            self.ctr(&["version"])
        })
        .with_context(|| format!("its log is {}", path.display()))?;
        Ok(())
    }

    /// Kills the process. Containers go on.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        let mut process = self.process.take().context("containerd does not run")?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    /// Stops the process with SIGSTOP, or lets it continue. Its socket still takes connections.
    pub fn set_hung(&self, is_hung: bool) -> anyhow::Result<()> {
        let signal = if is_hung {
            Signal::SIGSTOP
        } else {
            Signal::SIGCONT
        };
        Ok(kill(Pid::from_raw(self.pid()?), signal)?)
    }

    pub fn pid(&self) -> anyhow::Result<i32> {
        let process = self.process.as_ref().context("containerd does not run")?;
        Ok(process.id().try_into()?)
    }

    /// Makes `runc create` fail with "input/output error", until [`Self::repair_runc`].
    pub fn break_runc(&self) -> anyhow::Result<()> {
        let script = format!(
            r#"#!/bin/sh
case "$*" in *" create "*)
    while [ "$1" != --log ]; do shift; done
    echo '{{"level":"error","msg":"input/output error"}}' >"$2"
    exit 1
esac
exec {} "$@"
"#,
            find_binary("runc")?.display()
        );
        write_script(&self.directory, "bin/runc", &script)
    }

    pub fn repair_runc(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.directory.join("bin/runc"))?)
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Tasks that are running in a containerd namespace.
    pub(super) fn tasks(&self, namespace: &str) -> anyhow::Result<Vec<TaskProcess>> {
        Ok(running(&self.ctr(&[
            "--namespace",
            namespace,
            "tasks",
            "list",
        ])?))
    }

    pub fn ctr(&self, words: &[&str]) -> anyhow::Result<String> {
        netns::run(
            Command::new("ctr")
                .arg("--address")
                .arg(&self.socket)
                .args(words),
        )
    }

    pub(super) fn detach(mut self) {
        self.process = None;
    }
}

/// Rows of `ctr tasks list` that are running: `ID PID STATUS`.
fn running(table: &str) -> Vec<TaskProcess> {
    table
        .lines()
        .skip(1)
        .filter_map(|row| {
            let mut words = row.split_whitespace();
            let (id, pid, status) = (words.next()?, words.next()?, words.next()?);
            let pid = pid.parse().ok()?;
            (status == "RUNNING").then(|| TaskProcess {
                id: id.to_owned(),
                pid,
            })
        })
        .collect()
}

fn configuration_text(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        r#"version = 2
root = "{directory}/root"
state = "{directory}/state"
disabled_plugins = [
    "io.containerd.grpc.v1.cri",
    "io.containerd.internal.v1.opt",
    "io.containerd.snapshotter.v1.aufs",
    "io.containerd.snapshotter.v1.btrfs",
    "io.containerd.snapshotter.v1.devmapper",
    "io.containerd.snapshotter.v1.zfs",
]

[grpc]
address = "{directory}/containerd.sock"

[ttrpc]
address = "{directory}/containerd.sock.ttrpc"

# Each namespace stands for a host of its own, which knows nothing of the others' blobs.
[plugins."io.containerd.metadata.v1.bolt"]
content_sharing_policy = "isolated"
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_tasks_are_listed() {
        let table = "TASK    PID      STATUS    \nabc     123      RUNNING\nold     99  STOPPED\n";
        assert_eq!(
            running(table),
            [TaskProcess {
                id: "abc".to_owned(),
                pid: 123
            }]
        );
    }
}
