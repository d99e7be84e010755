//! Kills orphaned and stuck shims. When an agent exits while containerd starts a shim for it,
//! containerd gives up and forgets the shim, which would run for ever.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

struct Shim {
    pid: i32,
    /// Its directory in `/proc`.
    process: PathBuf,
    container: String,
}

impl Shim {
    fn end(&self, reason: &str) {
        let ended = kill(Pid::from_raw(self.pid), Signal::SIGKILL);
        let (container, pid) = (&self.container, self.pid);
        tracing::info!(container, pid, ?ended, "killing a shim that {reason}");
    }
}

/// The shims of a namespace of the containerd at `socket`.
fn all(socket: &Path, namespace: &str) -> Vec<Shim> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let shims = processes.filter_map(|process| {
        let pid = process.file_name().to_string_lossy().parse().ok()?;
        let command = fs::read_to_string(process.path().join("cmdline")).ok()?;
        let option = |name| command.split('\0').skip_while(|word| *word != name).nth(1);
        let is_ours = command.split('\0').next()?.contains("containerd-shim")
            && option("-namespace") == Some(namespace)
            && option("-address").map(Path::new) == Some(socket);
        let container = option("-id").filter(|_| is_ours)?.to_owned();
        Some(Shim {
            pid,
            process: process.path(),
            container,
        })
    });
    shims.collect()
}

/// Ends the shims that have neither a task nor a process.
pub(super) fn kill_idle(socket: &Path, namespace: &str, has_task: impl Fn(&str) -> bool) {
    for shim in all(socket, namespace) {
        if !has_task(&shim.container)
            // containerd removes the directory when it has given up. Before that it would take the
            // end for the container's.
            && fs::read_link(shim.process.join("cwd")).is_ok_and(|directory| !directory.exists())
            && is_childless(&shim.process)
        {
            shim.end("containerd has forgotten");
        }
    }
}

/// Ends the shim of a container without processes. containerd then reports the exit in its place.
pub(super) fn kill_stuck(socket: &Path, namespace: &str, container: &str) {
    let shims = all(socket, namespace);
    for shim in shims.iter().filter(|shim| shim.container == container) {
        shim.end("does not report the exit of its container");
    }
}

/// The first process of a container, which runc's shim notes in its working directory.
pub(super) fn init_pid(socket: &Path, namespace: &str, container: &str) -> Option<Pid> {
    let shims = all(socket, namespace);
    let shim = shims.iter().find(|shim| shim.container == container)?;
    let pid = fs::read_to_string(shim.process.join("cwd/init.pid")).ok()?;
    pid.trim().parse().ok().map(Pid::from_raw)
}

/// Whether no process has the one with this directory in `/proc` as its parent.
fn is_childless(process: &Path) -> bool {
    let line = format!(
        "\nPPid:\t{}\n",
        process.file_name().unwrap_or_default().display()
    );
    let mut others = fs::read_dir("/proc").into_iter().flatten().flatten();
    !others.any(|other| {
        fs::read_to_string(other.path().join("status")).is_ok_and(|status| status.contains(&line))
    })
}
