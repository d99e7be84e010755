//! Kills orphaned and stuck shims. When an agent exits while containerd starts a shim for it,
//! containerd gives up and forgets the shim, which would run for ever.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs_core::FromRead as _;
use procfs_core::process::Status;
use serde_json::Value;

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
            && is_childless(shim.pid)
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

/// Blanks an error in the runtime's log, which stays for as long as the container. It quotes the command
/// of a failed `exec`, which may be a password. The shim still needs the lines of other commands.
pub(super) fn erase_error(
    socket: &Path,
    namespace: &str,
    container: &str,
    error: &str,
) -> io::Result<()> {
    let shims = all(socket, namespace);
    let Some(shim) = shims.iter().find(|shim| shim.container == container) else {
        return Ok(());
    };
    let path = shim.process.join("cwd/log.json");

    let mut offset = 0;
    for line in fs::read(&path)?.split_inclusive(|byte| *byte == b'\n') {
        let entry: Value = serde_json::from_slice(line).unwrap_or_default();
        if entry["msg"]
            .as_str()
            .is_some_and(|logged| error.contains(logged))
        {
            let log = fs::File::options().write(true).open(&path)?;
            return log.write_all_at(&vec![b' '; line.trim_ascii_end().len()], offset);
        }
        offset += line.len() as u64;
    }
    Ok(())
}

/// The processes that were started from outside the given ones: a container's first, and those of `exec`.
pub(super) fn without_parent_among(processes: &[Pid]) -> impl Iterator<Item = Pid> {
    processes.iter().copied().filter(|process| {
        let parent = parent_of(Path::new(&format!("/proc/{process}")));
        parent.is_some_and(|parent| !processes.contains(&Pid::from_raw(parent)))
    })
}

/// Whether no process has this one as its parent.
fn is_childless(pid: i32) -> bool {
    let mut others = fs::read_dir("/proc").into_iter().flatten().flatten();
    !others.any(|other| parent_of(&other.path()) == Some(pid))
}

/// The parent of the process with this directory in `/proc`. `None` if the process is gone.
fn parent_of(process: &Path) -> Option<i32> {
    let status = fs::read(process.join("status")).ok()?;
    // A process may give itself any name, and the parser takes only UTF-8.
    let status = String::from_utf8_lossy(&status);
    Some(Status::from_read(status.as_bytes()).ok()?.ppid)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::fs::symlink;
    use std::process::{self, Command, Stdio};

    use super::*;

    #[test]
    fn a_child_is_found_whatever_its_name_until_it_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let binary = directory.path().join(OsStr::from_bytes(b"\xff\nPPid:\t1"));
        symlink("/bin/sh", &binary).unwrap();
        // The shell ends with its input, which `wait` closes.
        let mut child = Command::new(binary).stdin(Stdio::piped()).spawn().unwrap();
        let process = PathBuf::from(format!("/proc/{}", child.id()));
        let own = process::id().cast_signed();

        assert_eq!(parent_of(&process), Some(own));
        assert!(!is_childless(own));
        assert!(is_childless(child.id().cast_signed()));

        child.wait().unwrap();
        assert_eq!(parent_of(&process), None);
    }
}
