//! The cgroup limits of a request. The executor makes the checks that depend on the host.

use swarm_model::{
    standalone::runtime::{CgroupLimits, IoLimit, IoLimitKind},
    types::{ResourceRequirements, Resources},
};

use super::{HostConfig, require};
use crate::HttpError;

/// The runtime needs this much to start a process.
const MIN_MEMORY_BYTES: i64 = 6 << 20;

pub(super) fn read(
    host: &HostConfig,
    warnings: &mut Vec<String>,
) -> Result<(ResourceRequirements, CgroupLimits), HttpError> {
    check_memory(host)?;
    check_cpu(host)?;
    if host.oom_kill_disable == Some(true) && host.memory == 0 {
        warnings.push("OOM killer is disabled for the container, but no memory limit is set, this can result in the system running out of resources.".to_owned());
    }
    let resources = ResourceRequirements {
        limits: Resources {
            nano_cpus: host.nano_cpus,
            memory_bytes: host.memory,
        },
        pids_limit: host.pids_limit.unwrap_or(0).max(0),
        swap_bytes: match host.memory_swap {
            0 => None,
            ..0 => Some(-1),
            both => Some(both - host.memory),
        },
        memory_swappiness: host.memory_swappiness.filter(|value| *value >= 0),
        reservations: Resources {
            nano_cpus: 0,
            memory_bytes: host.memory_reservation,
        },
        generic_reservations: Vec::new(),
    };
    Ok((resources, limits(host)?))
}

fn limits(host: &HostConfig) -> Result<CgroupLimits, HttpError> {
    Ok(CgroupLimits {
        cpu_shares: host.cpu_shares,
        cpu_period: host.cpu_period,
        cpu_quota: host.cpu_quota.max(-1),
        realtime_period: host.cpu_realtime_period,
        realtime_runtime: host.cpu_realtime_runtime,
        cpuset_cpus: host.cpuset_cpus.clone(),
        cpuset_mems: host.cpuset_mems.clone(),
        oom_kill_disable: host.oom_kill_disable == Some(true),
        io_weight: host.blkio_weight,
        io_devices: io_devices(host)?,
    })
}

/// The limit for both together. By default a container has as much swap as memory.
pub(in crate::container) fn memory_and_swap(resources: &ResourceRequirements) -> i64 {
    let memory = resources.limits.memory_bytes;
    match resources.swap_bytes.unwrap_or(memory) {
        unlimited @ ..0 => unlimited,
        swap => memory.saturating_add(swap),
    }
}

fn check_memory(host: &HostConfig) -> Result<(), HttpError> {
    let (memory, swap, reservation) = (host.memory, host.memory_swap, host.memory_reservation);
    let is_enough = |bytes| bytes == 0 || bytes >= MIN_MEMORY_BYTES;
    for (holds, message) in [
        (is_enough(memory), "Minimum memory limit allowed is 6MB"),
        (
            swap <= 0 || memory > 0,
            "You should always set the Memory limit when using Memoryswap limit, see usage",
        ),
        (
            swap <= 0 || swap >= memory,
            "Minimum memoryswap limit should be larger than memory limit, see usage",
        ),
        (
            is_enough(reservation),
            "Minimum memory reservation allowed is 6MB",
        ),
        (
            memory == 0 || memory >= reservation,
            "Minimum memory limit can not be less than memory reservation limit, see usage",
        ),
    ] {
        require(holds, || message)?;
    }
    let swappiness = host.memory_swappiness.unwrap_or(-1);
    require((-1..=100).contains(&swappiness), || {
        format!("Invalid value: {swappiness}, valid memory swappiness range is 0-100")
    })?;
    let score = host.oom_score_adj;
    require((-1000..=1000).contains(&score), || {
        format!("Invalid value {score}, range for oom score adj is [-1000, 1000]")
    })
}

fn check_cpu(host: &HostConfig) -> Result<(), HttpError> {
    let (period, quota) = (host.cpu_period, host.cpu_quota);
    let (realtime_period, realtime) = (host.cpu_realtime_period, host.cpu_realtime_runtime);
    for (holds, message) in [
        (
            host.nano_cpus == 0 || period <= 0,
            "Conflicting options: Nano CPUs and CPU Period cannot both be set",
        ),
        (
            host.nano_cpus == 0 || quota <= 0,
            "Conflicting options: Nano CPUs and CPU Quota cannot both be set",
        ),
        (
            period == 0 || (1000..=1_000_000).contains(&period),
            "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)",
        ),
        (
            !(1..1000).contains(&quota),
            "CPU cfs quota can not be less than 1ms (i.e. 1000)",
        ),
        (
            realtime_period >= 0,
            "cpu real-time period cannot be negative",
        ),
        (
            realtime_period == 0 || realtime <= realtime_period,
            "cpu real-time runtime cannot be higher than cpu real-time period",
        ),
    ] {
        require(holds, || message)?;
    }
    let shares = host.cpu_shares;
    require(shares >= 0, || {
        format!("invalid CPU shares ({shares}): value must be a positive integer")
    })
}

fn io_devices(host: &HostConfig) -> Result<Vec<IoLimit>, HttpError> {
    let weights = host.blkio_weight_device.iter().map(|device| device.weight);
    for weight in weights.chain([host.blkio_weight]) {
        require(
            weight == 0 || (10..=1000).contains(&weight),
            || "Range of blkio weight is from 10 to 1000",
        )?;
    }
    let limit = |path: &str, kind, value| IoLimit {
        path: path.to_owned(),
        kind,
        value,
    };
    let weights = host.blkio_weight_device.iter();
    let weights = weights.map(|it| limit(&it.path, IoLimitKind::Weight, it.weight.into()));
    let mut limits: Vec<_> = weights.collect();
    for (kind, devices) in [
        (IoLimitKind::ReadBps, &host.blkio_device_read_bps),
        (IoLimitKind::WriteBps, &host.blkio_device_write_bps),
        (IoLimitKind::ReadIops, &host.blkio_device_read_iops),
        (IoLimitKind::WriteIops, &host.blkio_device_write_iops),
    ] {
        limits.extend(devices.iter().map(|it| limit(&it.path, kind, it.rate)));
    }
    Ok(limits)
}
