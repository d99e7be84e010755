//! The cgroup of a container: the only place that still lists its processes when containerd does
//! not. `cgroups_path` is always the one in the runtime specification.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::Error;
use crate::host::cgroup_tree::{cgroup_processes, directory};
use crate::spec::ContainerId;

/// Between polls of processes that were killed. They go in at most ten seconds, or hang in the
/// kernel.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLLS: u32 = 500;

/// Whether the kernel killed a process of the container for lack of memory. To be asked before
/// the deletion of its task, which removes the cgroup. False when the cgroup cannot be read.
pub(crate) fn was_oom_killed(cgroups_path: &str) -> bool {
    let [v1, v2] = directories(cgroups_path);
    [v1.join("memory.oom_control"), v2.join("memory.events")]
        .iter()
        .any(|file| fs::read_to_string(file).is_ok_and(|text| kills(&text) > 0))
}

/// Whether the container's own limit has caused an OOM kill, and not that of the host or a parent
/// cgroup. `None` when the cgroup cannot be read.
pub(crate) fn has_hit_memory_limit(cgroups_path: &str) -> Option<bool> {
    directories(cgroups_path)
        .iter()
        .find_map(|it| hit_limit_in(it))
}

fn hit_limit_in(cgroup: &Path) -> Option<bool> {
    // Version 2 counts `oom` where the limit is, and `oom_kill` where the victim is.
    if let Ok(events) = fs::read_to_string(cgroup.join("memory.events")) {
        let count = events.lines().find_map(|line| line.strip_prefix("oom "))?;
        return Some(count != "0");
    }
    // Version 1 has only the peak. The charge that has failed may be of several pages.
    let peak = number(&cgroup.join("memory.max_usage_in_bytes"))?;
    Some(number(&cgroup.join("memory.limit_in_bytes"))? - peak < 1 << 20)
}

/// The host's memory in bytes, or the limit of the containers' parent cgroup if that is less.
pub(crate) fn shared_memory(parent: &str) -> i64 {
    let [v1, v2] = directories(parent);
    let limits = [v1.join("memory.limit_in_bytes"), v2.join("memory.max")];
    let total = nix::sys::sysinfo::sysinfo().map_or(0, |it| it.ram_total().cast_signed());
    limits
        .iter()
        .filter_map(|it| number(it))
        .fold(total, i64::min)
}

fn number(file: &Path) -> Option<i64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Ends what still runs in the container's cgroup: processes that containerd has forgotten, for
/// example because its own files were lost. Returns when none is left.
pub(crate) async fn kill_processes(id: &ContainerId, cgroups_path: &str) -> Result<(), Error> {
    // A damaged record may have no path, and the root cgroup has the host's processes.
    if cgroups_path.trim_matches('/').is_empty() {
        return Ok(());
    }
    for _ in 0..MAX_POLLS {
        let processes = processes(cgroups_path);
        if processes.is_empty() {
            return Ok(());
        }
        tracing::warn!(container = %id, ?processes, "killing processes that containerd has lost track of");
        let [_, v2] = directories(cgroups_path);
        // Version 2 kills the whole cgroup at once; with version 1 new processes may appear in
        // between.
        if fs::write(v2.join("cgroup.kill"), "1").is_err() {
            for process in processes {
                if let Err(errno) = kill(process, Signal::SIGKILL) {
                    tracing::debug!(%process, %errno, "cannot kill a process");
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Error::Unkillable { id: id.clone() })
}

/// Signals a process if it is in the container's cgroup. Returns false if it is and gets no signal.
pub(crate) fn signal(cgroups_path: &str, process: Pid, signal: u32) -> bool {
    // nix has no real-time signals, such as systemd's stop signal. A stop then ends with SIGKILL.
    let signal = Signal::try_from(signal.cast_signed()).ok();
    !processes(cgroups_path).contains(&process) || kill(process, signal).is_ok()
}

/// Sets `oom_score_adj` for all processes of the container, whose children inherit it.
pub(crate) fn set_oom_score(cgroups_path: &str, score: i64) {
    for process in processes(cgroups_path) {
        if let Err(error) = fs::write(format!("/proc/{process}/oom_score_adj"), score.to_string()) {
            tracing::debug!(%process, %error, "cannot set an OOM score; the process may have ended");
        }
    }
}

pub(crate) fn is_empty(cgroups_path: &str) -> bool {
    processes(cgroups_path).is_empty()
}

pub(crate) fn processes(cgroups_path: &str) -> Vec<Pid> {
    let [memory, v2] = directories(cgroups_path);
    // With version 1 the memory controller is optional; the runtime insists on that of devices.
    let devices = Path::new("/sys/fs/cgroup/devices").join(directory(cgroups_path));
    let v1 = if memory.exists() { memory } else { devices };
    let numbers = [cgroup_processes(&v1), cgroup_processes(&v2)].concat();
    let numbers = numbers.into_iter().filter_map(|pid| pid.try_into().ok());
    numbers.map(Pid::from_raw).collect()
}

/// Where the cgroup is with version 1 and with version 2.
fn directories(cgroups_path: &str) -> [PathBuf; 2] {
    let relative = directory(cgroups_path);
    ["/sys/fs/cgroup/memory", "/sys/fs/cgroup"].map(|root| Path::new(root).join(&relative))
}

/// Both versions write a line `oom_kill <count>`.
fn kills(text: &str) -> u64 {
    let count = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
    count
        .and_then(|count| count.trim().parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_is_the_limits_only_if_the_container_has_reached_it() {
        for (file, text, expected) in [
            ("memory.events", "max 9\noom 1\noom_kill 1\n", Some(true)),
            ("memory.events", "max 9\noom 0\noom_kill 1\n", Some(false)),
            ("memory.max_usage_in_bytes", "16773120\n", Some(true)),
            ("memory.max_usage_in_bytes", "9000000\n", Some(false)),
            ("cgroup.procs", "", None),
        ] {
            let cgroup = tempfile::tempdir().unwrap();
            fs::write(cgroup.path().join("memory.limit_in_bytes"), "16777216\n").unwrap();
            fs::write(cgroup.path().join(file), text).unwrap();
            assert_eq!(hit_limit_in(cgroup.path()), expected, "{text}");
        }
    }

    #[test]
    fn oom_kills_are_counted_with_both_cgroup_versions() {
        assert_eq!(kills("oom_kill_disable 0\nunder_oom 0\noom_kill 2\n"), 2);
        assert_eq!(
            kills("low 0\nhigh 0\nmax 9\noom 1\noom_kill 1\noom_group_kill 0\n"),
            1
        );
        assert_eq!(kills("oom_kill_disable 0\n"), 0);
    }
}
