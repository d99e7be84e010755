//! Takes a lab down, also one of a killed run. Its parts are found in the system, because a killed
//! run may not have recorded them all: the lab's binaries with an argument below its directory, and
//! their descendants; mounts below the directory; namespaces with the lab's prefix; cgroups of its
//! containers.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, bail};
use nix::{
    mount::{MntFlags, umount2},
    sys::{
        signal::{Signal, kill},
        wait::{WaitPidFlag, waitpid},
    },
    unistd::Pid,
};

use super::{claim::Slot, evidence::Evidence};
use crate::{
    netns::{DIRECTORY as NAMESPACES, run},
    processes::{self, Row},
    wait,
};

/// Binaries that a lab or its test starts, as the kernel shortens their names (15 bytes).
const PROGRAMS: &[&str] = &[
    "swarm-agent",
    "swarm-manager",
    "swarm-demo",
    "containerd",
    "containerd-shim",
    "docker-registry",
    "dockerd",
    "dockerd-new",
    "buildkitd",
    "prometheus",
    "qemu-system-aar",
    "qemu-system-x86",
    "restic-rest-ser",
    "ssh",
    "sshd",
];

/// Deadline for killed processes to disappear.
const TIMEOUT: Duration = Duration::from_secs(10);

#[expect(clippy::print_stderr, reason = "lost logs must not stop the teardown")]
pub(super) fn remove(slot: &Slot) -> anyhow::Result<()> {
    thaw_below(&slot.directory)?;
    let evidence = Evidence::of(slot);
    let counters = evidence.as_ref().map_or(Ok(()), Evidence::save_counters);
    stop(&slot.directory)?;
    let logs = evidence.as_ref().map_or(Ok(()), Evidence::save_logs);
    if let Err(error) = counters.and(logs) {
        eprintln!("cannot save the logs of {}*: {error}", slot.prefix());
    }
    delete_namespaces(&slot.prefix())?;
    remove_cgroups(&slot.prefix())?;
    if slot.directory.exists() {
        fs::remove_dir_all(&slot.directory)
            .with_context(|| slot.directory.display().to_string())?;
    }
    Ok(())
}

/// Ends the processes whose files are below `directory`, a part of the lab or all of it, and
/// removes what the kernel has of them.
pub(super) fn stop(directory: &Path) -> anyhow::Result<()> {
    // Read first, because containerd removes the file that names the socket when the shim dies.
    let shim_sockets = shim_sockets(directory);
    let cgroups = kill_all(directory)?;
    unmount_below(directory)?;
    // Deepest first. A cgroup that a process still uses stays, which harms nothing.
    for cgroup in cgroups.iter().rev() {
        remove_empty(cgroup)?;
    }
    for socket in shim_sockets {
        if socket.exists() {
            fs::remove_file(&socket).with_context(|| socket.display().to_string())?;
        }
    }
    Ok(())
}

/// Kills all processes of the lab, parents before their children, until none is left. Gives the
/// cgroups of its containers.
fn kill_all(directory: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
    let mut cgroups = BTreeSet::new();
    wait::until("the lab's processes to end", TIMEOUT, || {
        let ours = processes_of(directory)?;
        for process in &ours {
            if process.is_container {
                cgroups.extend(container_cgroups(process.pid));
            }
            match kill(Pid::from_raw(process.pid), Signal::SIGKILL) {
                Ok(()) | Err(nix::errno::Errno::ESRCH) => {}
                Err(error) => return Err(error).context(format!("process {}", process.pid)),
            }
            reap(process.pid)?;
        }
        if ours.is_empty() {
            Ok(())
        } else {
            bail!("{} are there", ours.len())
        }
    })?;
    Ok(cgroups)
}

/// Reaps a killed child of this process.
fn reap(pid: i32) -> anyhow::Result<()> {
    match waitpid(Pid::from_raw(pid), Some(WaitPidFlag::WNOHANG)) {
        Ok(_) | Err(nix::errno::Errno::ECHILD) => Ok(()),
        Err(error) => Err(error).context(format!("waiting for {pid}")),
    }
}

/// A process of a lab.
#[derive(Debug)]
struct Ours {
    pid: i32,
    /// Inside a container, so its cgroup goes with it.
    is_container: bool,
}

/// The lab's binaries, then all their descendants. Zombies are dead already.
fn processes_of(directory: &Path) -> anyhow::Result<Vec<Ours>> {
    let table = processes::table()?;
    let below = format!("{}/", directory.display());
    let is_root = |row: &Row| {
        PROGRAMS.contains(&row.name.as_str())
            && row
                .arguments
                .iter()
                .any(|argument| argument.contains(&below))
    };
    let mut ours: Vec<Ours> = Vec::new();
    let mut shims = BTreeSet::new();
    for row in table.iter().filter(|row| is_root(row)) {
        ours.push(Ours {
            pid: row.pid,
            is_container: false,
        });
        if row.name == "containerd-shim" {
            shims.insert(row.pid);
        }
    }
    let mut next = 0;
    while let Some(parent) = ours
        .get(next)
        .map(|process| (process.pid, process.is_container))
    {
        for row in table.iter().filter(|row| row.parent == parent.0) {
            if ours.iter().all(|process| process.pid != row.pid) {
                let is_container = parent.1 || shims.contains(&parent.0);
                ours.push(Ours {
                    pid: row.pid,
                    is_container,
                });
            }
        }
        next += 1;
    }
    Ok(ours)
}

/// The cgroups a container's process is in, in every hierarchy; never the root's.
fn container_cgroups(pid: i32) -> Vec<PathBuf> {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    text.lines()
        .filter(|line| !own.lines().any(|mine| mine == *line))
        .filter_map(|line| {
            let mut parts = line.splitn(3, ':').skip(1);
            let controllers = parts.next()?;
            let path = parts.next()?.trim_start_matches('/');
            (!path.is_empty()).then(|| hierarchy(controllers).join(path))
        })
        .collect()
}

/// Where a hierarchy is mounted on systems with version 1, version 2 or both.
fn hierarchy(controllers: &str) -> PathBuf {
    let root = Path::new("/sys/fs/cgroup");
    let name = controllers.trim_start_matches("name=");
    if !name.is_empty() {
        return root.join(name);
    }
    let unified = root.join("unified");
    if unified.exists() {
        unified
    } else {
        root.to_owned()
    }
}

/// Removes the cgroups of the lab's hosts, with those of containers that had no process when the
/// lab ended.
fn remove_cgroups(prefix: &str) -> anyhow::Result<()> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = entries(root).into_iter().chain([root.to_owned()]);
    for host in hierarchies.flat_map(|hierarchy| entries(&hierarchy)) {
        let name = host.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with(prefix) {
            let containers = entries(&host).into_iter().filter(|path| path.is_dir());
            for cgroup in containers.chain([host.clone()]) {
                remove_empty(&cgroup)?;
            }
        }
    }
    Ok(())
}

/// Removes a cgroup if nothing is in it.
fn remove_empty(cgroup: &Path) -> anyhow::Result<()> {
    match fs::remove_dir(cgroup) {
        Ok(()) => Ok(()),
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::ResourceBusy
            ) =>
        {
            Ok(())
        }
        Err(error) => Err(error).with_context(|| cgroup.display().to_string()),
    }
}

/// Sockets of shims lie in one directory for the whole machine; each bundle names its own.
fn shim_sockets(directory: &Path) -> Vec<PathBuf> {
    // The directory is that of a lab, of a host or of a containerd.
    let owners = entries(directory).into_iter().chain([directory.to_owned()]);
    let bundles = owners
        .map(|it| it.join("containerd"))
        .chain([directory.to_owned()])
        .flat_map(|it| entries(&it.join("state/io.containerd.runtime.v2.task")))
        .flat_map(|namespace| entries(&namespace));
    bundles
        .filter_map(|bundle| fs::read_to_string(bundle.join("address")).ok())
        .filter_map(|address| address.strip_prefix("unix://").map(PathBuf::from))
        .collect()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory)
        .map_or_default(|entries| entries.flatten().map(|entry| entry.path()).collect())
}

/// Thaws the lab's disks, because a process that waits for a frozen one cannot be killed.
fn thaw_below(directory: &Path) -> anyhow::Result<()> {
    let mountinfo = fs::read_to_string("/proc/self/mountinfo")?;
    let disks = mountinfo.lines().filter(|it| it.contains(" /dev/loop"));
    for mount in disks.flat_map(|line| mounts_below(directory, line)) {
        // The command fails for a disk that is not frozen.
        Command::new("fsfreeze")
            .arg("--unfreeze")
            .arg(mount)
            .output()?;
    }
    Ok(())
}

/// Unmounts everything below a directory, the last mounted first. Unmounting a bpffs lets go of
/// every program, map and link pinned there.
fn unmount_below(directory: &Path) -> anyhow::Result<()> {
    let mounts = mounts_below(directory, &fs::read_to_string("/proc/self/mountinfo")?);
    for mount in mounts.iter().rev() {
        umount2(mount, MntFlags::MNT_DETACH).with_context(|| mount.display().to_string())?;
    }
    let left = mounts_below(directory, &fs::read_to_string("/proc/self/mountinfo")?);
    if let Some(mount) = left.first() {
        bail!("{} is still mounted", mount.display());
    }
    Ok(())
}

fn mounts_below(directory: &Path, mountinfo: &str) -> Vec<PathBuf> {
    mountinfo
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .map(PathBuf::from)
        .filter(|mount| mount.starts_with(directory))
        .collect()
}

fn delete_namespaces(prefix: &str) -> anyhow::Result<()> {
    for path in entries(Path::new(NAMESPACES)) {
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        if name.starts_with(prefix) {
            run(Command::new("ip").args(["netns", "delete", name]))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_those_below_the_directory_and_no_others() {
        let mountinfo = "1 0 8:1 / / rw - ext4 /dev/sda rw\n\
                         2 1 0:9 / /tmp/swarm-lab/1/host1/bpf rw - bpf bpf rw\n\
                         3 1 0:9 / /tmp/swarm-lab/10/host1/bpf rw - bpf bpf rw\n";
        let found = mounts_below(Path::new("/tmp/swarm-lab/1"), mountinfo);
        assert_eq!(found, [PathBuf::from("/tmp/swarm-lab/1/host1/bpf")]);
    }

    #[test]
    fn a_lab_that_never_was_has_no_processes() {
        let ours = processes_of(Path::new("/tmp/swarm-lab/none")).unwrap();
        assert!(ours.is_empty(), "{ours:?}");
    }
}
