//! Fits the limits of a standalone container to this host, as Docker does: what the kernel has no
//! controller for is discarded with a warning, and CPUs that do not exist are refused.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use swarm_model::standalone::runtime::{CgroupLimits, IoLimitKind};
use swarm_model::types::ResourceRequirements;

use super::{HostFeatures, Limit};
use crate::Error;

const NANOS_PER_CPU: i64 = 1_000_000_000;

/// What the host offers besides the controllers of [`Limit`]. CPUs come and go, so this is read
/// for each request.
#[derive(Debug, Default)]
pub(crate) struct CgroupSupport {
    /// The CPUs and memory nodes that are online, as `0-3`.
    cpus: String,
    mems: String,
    cpuset: bool,
    realtime: bool,
    io_weight: bool,
    io_throttle: bool,
}

impl CgroupSupport {
    /// Reads below `root`, which is `/` except in tests.
    pub(crate) fn read(root: &Path) -> Self {
        let text = |path: &str| fs::read_to_string(root.join(path)).map(|it| it.trim().to_owned());
        let v2 = text("sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
        let in_v2 = |name| v2.split(' ').any(|found| found == name);
        let in_v1 = |file| root.join("sys/fs/cgroup").join(file).exists();
        Self {
            cpus: text("sys/devices/system/cpu/online").unwrap_or_default(),
            mems: text("sys/devices/system/node/online").unwrap_or_else(|_| "0".to_owned()),
            cpuset: in_v2("cpuset") || in_v1("cpuset/cpuset.cpus"),
            realtime: in_v1("cpu/cpu.rt_period_us"),
            io_weight: in_v2("io") || in_v1("blkio/blkio.weight"),
            io_throttle: in_v2("io") || in_v1("blkio/blkio.throttle.read_bps_device"),
        }
    }

    /// Removes what this host cannot do from `limits`, and returns a warning for each setting that
    /// will have no effect.
    pub(crate) fn fit(
        &self,
        host: &HostFeatures,
        wanted: &ResourceRequirements,
        limits: &mut CgroupLimits,
    ) -> Result<Vec<String>, Error> {
        self.check(wanted, limits).map_err(Error::invalid_setting)?;
        let asked = limits.clone();
        if !host.has(Limit::Cpu) {
            (limits.cpu_shares, limits.cpu_period, limits.cpu_quota) = (0, 0, 0);
        }
        if !self.cpuset {
            limits.cpuset_cpus.clear();
            limits.cpuset_mems.clear();
        }
        // cgroup v2 cannot turn the OOM killer off.
        limits.oom_kill_disable &= !host.cgroup_v2 && host.has(Limit::Memory);
        if !self.io_weight {
            limits.io_weight = 0;
        }
        limits.io_devices.retain(|limit| {
            if limit.kind == IoLimitKind::Weight {
                self.io_weight
            } else {
                self.io_throttle
            }
        });
        Ok(warnings(host, wanted, &asked, limits))
    }

    fn check(&self, wanted: &ResourceRequirements, limits: &CgroupLimits) -> Result<(), String> {
        let online = parse_list(&self.cpus).unwrap_or_default();
        let count: i64 = online
            .iter()
            .map(|it| i64::from(it.end() - it.start()) + 1)
            .sum();
        let nano_cpus = wanted.limits.nano_cpus;
        if nano_cpus < 0 || (count > 0 && nano_cpus > count * NANOS_PER_CPU) {
            return Err(format!(
                "range of CPUs is from 0.01 to {count}.00, as there are only {count} CPUs available"
            ));
        }
        if !self.realtime && (limits.realtime_period != 0 || limits.realtime_runtime != 0) {
            return Err("Your kernel does not support CPU real-time scheduler".to_owned());
        }
        for (file, what, asked, online) in [
            ("cpus", "CPUs", &limits.cpuset_cpus, &self.cpus),
            ("mems", "memory nodes", &limits.cpuset_mems, &self.mems),
        ] {
            let ranges = parse_list(asked)
                .ok_or_else(|| format!("Invalid value {asked} for cpuset {file}"))?;
            let available = parse_list(online).unwrap_or_default();
            // The kernel joins adjacent ranges.
            let is_online = |range: &RangeInclusive<u32>| {
                available
                    .iter()
                    .any(|it| it.contains(range.start()) && it.contains(range.end()))
            };
            if !ranges.iter().all(is_online) {
                return Err(format!(
                    "Requested {what} are not available - requested {asked}, available: {online}"
                ));
            }
        }
        Ok(())
    }
}

fn warnings(
    host: &HostFeatures,
    wanted: &ResourceRequirements,
    asked: &CgroupLimits,
    kept: &CgroupLimits,
) -> Vec<String> {
    let lacks = |limit: Limit| limit.is_set(wanted) && !host.has(limit);
    let quota = |it: &CgroupLimits| (it.cpu_period, it.cpu_quota);
    let swappiness = wanted.memory_swappiness.is_some() && !host.has_swappiness();
    let cpuset = asked.cpuset_cpus != kept.cpuset_cpus || asked.cpuset_mems != kept.cpuset_mems;
    let discarded = [
        (lacks(Limit::Memory), "memory limits"),
        (lacks(Limit::Swap), "swap limits"),
        (swappiness, "memory swappiness"),
        (
            asked.oom_kill_disable != kept.oom_kill_disable,
            "OomKillDisable",
        ),
        (lacks(Limit::Pids), "PIDs limits"),
        (
            lacks(Limit::Cpu) || quota(asked) != quota(kept),
            "CPU CFS quotas",
        ),
        (asked.cpu_shares != kept.cpu_shares, "CPU shares"),
        (cpuset, "cpuset"),
        (asked.io_weight != kept.io_weight, "Block I/O weight"),
        (
            asked.io_devices != kept.io_devices,
            "Block I/O limits of devices",
        ),
    ];
    let names = discarded.into_iter().filter(|(applies, _)| *applies);
    let text = |(_, name)| {
        format!(
            "Your kernel does not support {name} or the cgroup is not mounted. The setting is discarded."
        )
    };
    names.map(text).collect()
}

/// Reads the list format of cpuset(7): `0-2,4`.
fn parse_list(text: &str) -> Option<Vec<RangeInclusive<u32>>> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
    };
    text.split(',')
        .filter(|_| !text.is_empty())
        .map(range)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit(nano_cpus: i64, limits: &mut CgroupLimits) -> Result<Vec<String>, String> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            (
                "sys/fs/cgroup/cgroup.controllers",
                "cpuset cpu memory pids\n",
            ),
            ("sys/devices/system/cpu/online", "0-2,5\n"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let mut wanted = ResourceRequirements::default();
        wanted.limits.nano_cpus = nano_cpus;
        let host = HostFeatures::read(root.path());
        let fitted = CgroupSupport::read(root.path()).fit(&host, &wanted, limits);
        fitted.map_err(|error| error.to_string())
    }

    #[test]
    fn limits_that_the_kernel_lacks_are_discarded_with_a_warning() {
        let kept = CgroupLimits {
            cpu_shares: 512,
            cpuset_cpus: "1-2,5".to_owned(),
            ..CgroupLimits::default()
        };
        let mut limits = CgroupLimits {
            oom_kill_disable: true,
            io_weight: 100,
            ..kept.clone()
        };
        let warnings = fit(4 * NANOS_PER_CPU, &mut limits).unwrap();
        assert_eq!(limits, kept);
        assert!(
            matches!(&warnings[..], [oom, io] if oom.contains("OomKillDisable") && io.contains("Block I/O weight")),
            "{warnings:?}"
        );
    }

    #[test]
    fn cpus_that_do_not_exist_are_refused() {
        for (cpus, list, refusal) in [
            (
                5,
                "",
                "range of CPUs is from 0.01 to 4.00, as there are only 4 CPUs available",
            ),
            (
                0,
                "2-5",
                "Requested CPUs are not available - requested 2-5, available: 0-2,5",
            ),
            (0, "2-1", "Invalid value 2-1 for cpuset cpus"),
            (0, "1,", "Invalid value 1, for cpuset cpus"),
        ] {
            let mut limits = CgroupLimits {
                cpuset_cpus: list.to_owned(),
                ..CgroupLimits::default()
            };
            assert_eq!(fit(cpus * NANOS_PER_CPU, &mut limits).unwrap_err(), refusal);
        }
    }
}
