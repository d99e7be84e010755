//! What this host's kernel offers to containers. The runtime specification is a pure function of
//! these facts, so that it can be tested for hosts other than the one that runs the tests.

pub(crate) mod apparmor;
pub(crate) mod cdi;
pub(crate) mod cgroup_tree;
pub(crate) mod cgroups;
pub(crate) mod devices;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use swarm_model::types::ResourceRequirements;

/// The open-file limit of tasks, unless the service or the node names one. Without it they would
/// inherit a billion from the unit of containerd 1.x, and 1024 from that of 2.x.
const OPEN_FILES: i64 = 1 << 20;

/// A resource that cgroups can limit if the kernel has the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    Memory,
    Swap,
    Cpu,
    Pids,
}

impl Limit {
    /// What `docker info` and the log say if the kernel lacks it.
    pub(crate) fn warning(self) -> &'static str {
        match self {
            Self::Memory => {
                "No memory limit support: tasks run without their memory limits; boot the kernel \
                 with cgroup_enable=memory"
            }
            Self::Swap => "No swap limit support",
            Self::Cpu => "No cpu cfs quota support: tasks run without their CPU limits",
            Self::Pids => "No pids limit support: tasks run without their process limits",
        }
    }

    /// Whether a task asks for it.
    fn is_set(self, wanted: &ResourceRequirements) -> bool {
        match self {
            Self::Memory => wanted.limits.memory_bytes > 0,
            Self::Swap => wanted.swap_bytes.is_some_and(|bytes| bytes >= 0),
            Self::Cpu => wanted.limits.nano_cpus > 0,
            Self::Pids => wanted.pids_limit > 0,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostFeatures {
    /// The host has the unified hierarchy alone.
    pub(crate) cgroup_v2: bool,
    /// systemd manages that hierarchy.
    pub(crate) systemd_cgroups: bool,
    /// SELinux is enabled, whether it enforces or not.
    pub(crate) selinux: bool,
    /// The runtime fails on these, so they are left out, as Docker does.
    pub(crate) missing_limits: BTreeSet<Limit>,
    /// The kernel's release, as `uname -r` prints it.
    pub(crate) kernel: String,
    /// The thermal counters of the CPUs, which are a side channel (GHSA-6fw5-f8r9-fgfm).
    pub(crate) thermal_paths: Vec<String>,
    /// The capabilities that containerd cannot give, as a mask of their numbers.
    pub(crate) missing_capabilities: u64,
    /// containerd lacks `CAP_SYS_RESOURCE` in the initial user namespace, as in an LXC container.
    pub(crate) refuses_negative_oom_scores: bool,
    /// The memory that all containers share. 0 if it is not known.
    pub(crate) memory_bytes: i64,
}

impl HostFeatures {
    /// Reads below `root`, which is `/` except in tests.
    pub(crate) fn read(root: &Path) -> Self {
        let cgroups = root.join("sys/fs/cgroup");
        let controllers = fs::read_to_string(cgroups.join("cgroup.controllers"));
        let kernel = fs::read_to_string(root.join("proc/sys/kernel/osrelease"));
        let cpus = children(&root.join("sys/devices/system/cpu"));
        let counters = cpus.iter().map(|cpu| cpu.join("thermal_throttle"));
        let counters = counters.filter(|path| path.exists()).filter_map(|path| {
            let relative = path.strip_prefix(root).ok()?;
            Some(format!("/{}", relative.display()))
        });
        Self {
            cgroup_v2: controllers.is_ok(),
            // The test of sd_booted(3).
            systemd_cgroups: controllers.is_ok() && root.join("run/systemd/system").is_dir(),
            selinux: root.join("sys/fs/selinux/enforce").exists(),
            missing_limits: match &controllers {
                Ok(controllers) => missing_in_v2(&cgroups, controllers),
                Err(_) => missing_in_v1(&cgroups),
            },
            kernel: kernel.unwrap_or_default().trim().to_owned(),
            thermal_paths: counters.collect(),
            ..Self::default()
        }
    }

    pub(crate) fn has(&self, limit: Limit) -> bool {
        !self.missing_limits.contains(&limit)
    }

    /// What a task asks for and runs without.
    pub(crate) fn warnings(
        &self,
        wanted: &ResourceRequirements,
    ) -> impl Iterator<Item = &'static str> {
        let missing = self
            .missing_limits
            .iter()
            .filter(|limit| limit.is_set(wanted));
        let no_swappiness = matches!(wanted.memory_swappiness, Some(0..)) && !self.has_swappiness();
        let swappiness = "No memory swappiness support: the task has the node's vm.swappiness";
        missing
            .map(|limit| limit.warning())
            .chain(no_swappiness.then_some(swappiness))
    }

    /// Only cgroup v1 has a swappiness for single containers.
    pub(crate) fn has_swappiness(&self) -> bool {
        !self.cgroup_v2 && self.has(Limit::Memory)
    }
}

fn missing_in_v1(cgroups: &Path) -> BTreeSet<Limit> {
    let files = [
        (Limit::Memory, "memory/memory.limit_in_bytes"),
        (Limit::Swap, "memory/memory.memsw.limit_in_bytes"),
        (Limit::Cpu, "cpu/cpu.cfs_quota_us"),
        (Limit::Pids, "pids/cgroup.procs"),
    ];
    let missing = files.iter().filter(|row| !cgroups.join(row.1).exists());
    missing.map(|row| row.0).collect()
}

fn missing_in_v2(cgroups: &Path, controllers: &str) -> BTreeSet<Limit> {
    let has = |name| controllers.split_whitespace().any(|found| found == name);
    // The root cgroup has no files for limits, so its children show whether swap is counted.
    let lacks_swap = children(cgroups)
        .iter()
        .any(|child| child.join("memory.max").exists() && !child.join("memory.swap.max").exists());
    let present = [
        (Limit::Memory, has("memory")),
        (Limit::Swap, has("memory") && !lacks_swap),
        (Limit::Cpu, has("cpu")),
        (Limit::Pids, has("pids")),
    ];
    let missing = present.iter().filter(|row| !row.1);
    missing.map(|row| row.0).collect()
}

fn children(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// The default open-file limit of tasks, from containerd's `/proc/PID/limits`. It stays within
/// containerd's hard limit, which the runtime may lack the capability to raise.
pub(crate) fn open_files(limits: &str) -> Option<i64> {
    let mut lines = limits.lines();
    let line = lines.find_map(|line| line.strip_prefix("Max open files"))?;
    let hard: i64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(hard.min(OPEN_FILES))
}

/// What the bounding set lacks in containerd's `/proc/PID/status`.
pub(crate) fn missing_capabilities(status: &str) -> Option<u64> {
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("CapBnd:"))?;
    Some(!u64::from_str_radix(mask.trim(), 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The features of a host with these files, each with the same content.
    fn host(files: &str, content: &str) -> HostFeatures {
        let root = tempfile::tempdir().unwrap();
        for file in files.split_whitespace() {
            let path = root.path().join("sys/fs/cgroup").join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        HostFeatures::read(root.path())
    }

    #[test]
    fn controllers_are_found_with_both_cgroup_versions() {
        const V1: &str = "cpu/cpu.cfs_quota_us pids/cgroup.procs";
        const V2: &str = "cgroup.controllers init.scope/memory.max";
        const ALL: &str = "cpuset cpu io memory pids\n";
        for (files, content, cgroup_v2, missing) in [
            (
                format!("{V2} init.scope/memory.swap.max"),
                ALL,
                true,
                vec![],
            ),
            (V2.to_owned(), ALL, true, vec![Limit::Swap]),
            // Raspberry Pi OS.
            (
                "cgroup.controllers".to_owned(),
                "cpuset cpu io pids\n",
                true,
                vec![Limit::Memory, Limit::Swap],
            ),
            (V1.to_owned(), "", false, vec![Limit::Memory, Limit::Swap]),
            (
                format!("{V1} memory/memory.limit_in_bytes unified/cgroup.controllers"),
                "",
                false,
                vec![Limit::Swap],
            ),
        ] {
            let expected = HostFeatures {
                cgroup_v2,
                missing_limits: missing.into_iter().collect(),
                ..HostFeatures::default()
            };
            assert_eq!(host(&files, content), expected, "{files}");
        }
    }

    #[test]
    fn selinux_and_a_systemd_that_manages_cgroup_v2_are_found() {
        let systemd = "../../../run/systemd/system/a.unit";
        for (files, expected) in [
            (format!("cgroup.controllers {systemd}"), (true, false)),
            (format!("cpu/tasks {systemd}"), (false, false)),
            (
                "cgroup.controllers ../selinux/enforce".into(),
                (false, true),
            ),
        ] {
            let found = host(&files, "");
            assert_eq!((found.systemd_cgroups, found.selinux), expected, "{files}");
        }
    }

    #[test]
    fn thermal_counters_are_found_where_a_cpu_has_them() {
        let cpus = "../../devices/system/cpu";
        let files = format!("{cpus}/cpu0/online {cpus}/cpu1/thermal_throttle/count");
        let expected = ["/sys/devices/system/cpu/cpu1/thermal_throttle"];
        assert_eq!(host(&files, "").thermal_paths, expected);
    }

    #[test]
    fn tasks_may_open_many_files_with_every_containerd_but_not_a_billion() {
        let limits = |values| format!("Max processes 5 5 processes\nMax open files {values} files");
        assert_eq!(open_files(&limits("1073741816 1073741816")), Some(1 << 20));
        assert_eq!(open_files(&limits("1024 524288")), Some(524_288));
        assert_eq!(open_files(""), None);
    }
}
