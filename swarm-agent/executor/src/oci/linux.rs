//! The Linux part of a container: namespaces, cgroup limits, devices, sysctls, hidden paths.

use std::path::PathBuf;

use oci_spec::runtime::{
    Capability, Linux, LinuxCpu, LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType, LinuxMemory,
    LinuxNamespace, LinuxNamespaceType, LinuxPids, LinuxResources,
};
use swarm_model::types::{ResourceRequirements, SeccompMode};

use super::{Prepared, mounts, seccomp, seccomp_profile, strings};
use crate::Error;
use crate::host::devices::DeviceNode;
use crate::host::{HostFeatures, Limit};
use crate::spec::ContainerSetup;

/// CFS period Docker uses for `--cpus`, in microseconds.
const CPU_PERIOD_MICROSECONDS: i64 = 100_000;
/// The kernel refuses smaller quotas.
const MIN_QUOTA_MICROSECONDS: i64 = 1000;
const NANOS_PER_CPU: i64 = 1_000_000_000;

/// Hidden from every container.
pub const MASKED_PATHS: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

/// Read-only in every container.
pub const READONLY_PATHS: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

/// Docker lets any user in a container ping and bind low ports: the namespace is the container's
/// own.
const DEFAULT_SYSCTLS: [(&str, &str); 2] = [
    ("net.ipv4.ip_unprivileged_port_start", "0"),
    ("net.ipv4.ping_group_range", "0 2147483647"),
];

/// Character devices a container may use besides making nodes: zero, null, urandom, random, tty,
/// console. runc adds pts and ptmx.
const DEVICES: [(i64, i64); 6] = [(1, 5), (1, 3), (1, 9), (1, 8), (5, 0), (5, 1)];

pub(crate) fn linux(
    setup: &ContainerSetup,
    prepared: &Prepared,
    capabilities: &[Capability],
) -> Result<Linux, Error> {
    let host = &prepared.host;
    // A prepared namespace has its settings already, and they may be the user's.
    let defaults = DEFAULT_SYSCTLS
        .into_iter()
        .filter(|_| setup.netns.is_none());
    let defaults = defaults.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let privileges = &setup.spec.privileges;
    let filter = match privileges.seccomp {
        SeccompMode::Default => Some(seccomp::profile(capabilities)?),
        SeccompMode::Unconfined => None,
        SeccompMode::Custom => {
            let profile = privileges.seccomp_profile.bytes();
            seccomp_profile::read(profile, capabilities, &host.kernel)?
        }
    };
    let propagation = mounts::root_propagation(&prepared.mounts);
    let limits = limits(&setup.resources, host);
    let mut linux = new(
        &prepared.cgroups_path,
        namespaces(setup, host),
        limits,
        host,
    );
    linux
        .set_sysctl(Some(defaults.chain(setup.spec.sysctls.clone()).collect()))
        .set_rootfs_propagation(propagation.map(str::to_owned))
        .set_seccomp(filter);
    Ok(linux)
}

/// With Docker's device rules and hidden paths, and without a seccomp filter.
pub(super) fn new(
    cgroups_path: &str,
    namespaces: Vec<LinuxNamespace>,
    mut limits: LinuxResources,
    host: &HostFeatures,
) -> Linux {
    limits.set_devices(Some(device_rules()));
    let mut masked = strings(&MASKED_PATHS);
    masked.extend_from_slice(&host.thermal_paths);
    let mut linux = Linux::default();
    linux
        .set_cgroups_path(Some(cgroups_path.into()))
        .set_namespaces(Some(namespaces))
        .set_resources(Some(limits))
        .set_masked_paths(Some(masked))
        .set_readonly_paths(Some(strings(&READONLY_PATHS)));
    linux
}

/// As with Docker, a container sees its own cgroup as the root only with cgroup v2. With v1 the
/// runtime gets the same effect by bind mounts.
fn namespaces(setup: &ContainerSetup, host: &HostFeatures) -> Vec<LinuxNamespace> {
    use LinuxNamespaceType::{Cgroup, Ipc, Mount, Network, Pid, Uts};
    let network = namespace(Network, setup.netns.clone());
    let kinds = [Mount, Uts, Pid, Ipc].into_iter();
    let kinds = kinds.chain(host.cgroup_v2.then_some(Cgroup));
    let new = kinds.map(|kind| namespace(kind, None));
    [network].into_iter().chain(new).collect()
}

/// The one at `path`, or a new one.
pub(super) fn namespace(kind: LinuxNamespaceType, path: Option<PathBuf>) -> LinuxNamespace {
    let mut namespace = LinuxNamespace::default();
    namespace.set_typ(kind).set_path(path);
    namespace
}

/// Zero is no limit everywhere.
pub(super) fn limits(wanted: &ResourceRequirements, host: &HostFeatures) -> LinuxResources {
    let mut limits = LinuxResources::default();
    let nano_cpus = wanted.limits.nano_cpus;
    if nano_cpus > 0 && host.has(Limit::Cpu) {
        let quota = nano_cpus / (NANOS_PER_CPU / CPU_PERIOD_MICROSECONDS);
        let mut cpu = LinuxCpu::default();
        cpu.set_period(Some(CPU_PERIOD_MICROSECONDS.unsigned_abs()))
            .set_quota(Some(quota.max(MIN_QUOTA_MICROSECONDS)));
        limits.set_cpu(Some(cpu));
    }
    let memory = memory(wanted, host);
    if memory != LinuxMemory::default() && host.has(Limit::Memory) {
        limits.set_memory(Some(memory));
    }
    if wanted.pids_limit > 0 && host.has(Limit::Pids) {
        limits.set_pids(Some(pids(wanted.pids_limit)));
    }
    limits
}

pub(super) fn pids(limit: i64) -> LinuxPids {
    let mut pids = LinuxPids::default();
    pids.set_limit(limit);
    pids
}

fn memory(wanted: &ResourceRequirements, host: &HostFeatures) -> LinuxMemory {
    let mut memory = LinuxMemory::default();
    let limit = wanted.limits.memory_bytes;
    if limit > 0 {
        // Memory and swap together: as much swap as memory, Docker's default.
        let both = match wanted.swap_bytes {
            None => limit.saturating_mul(2),
            Some(unlimited @ ..0) => unlimited,
            Some(swap) => limit.saturating_add(swap),
        };
        memory
            .set_limit(Some(limit))
            .set_swap(host.has(Limit::Swap).then_some(both));
    }
    let swappiness = wanted.memory_swappiness.filter(|_| host.has_swappiness());
    let reservation = wanted.reservations.memory_bytes;
    memory
        .set_swappiness(swappiness.and_then(|value| u64::try_from(value).ok()))
        .set_reservation((reservation > 0).then_some(reservation));
    memory
}

fn device_rules() -> Vec<LinuxDeviceCgroup> {
    use LinuxDeviceType::{B, C};
    let mut deny = allow(None, None, None, "rwm");
    deny.set_allow(false);
    let nodes = [C, B].map(|kind| allow(Some(kind), None, None, "m"));
    let usable = DEVICES.map(|(major, minor)| allow(Some(C), Some(major), Some(minor), "rwm"));
    [deny].into_iter().chain(nodes).chain(usable).collect()
}

/// A rule of the device cgroup. `None` stands for any.
pub(super) fn allow(
    kind: Option<LinuxDeviceType>,
    major: Option<i64>,
    minor: Option<i64>,
    access: &str,
) -> LinuxDeviceCgroup {
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(true)
        .set_typ(kind)
        .set_major(major)
        .set_minor(minor)
        .set_access(Some(access.to_owned()));
    rule
}

pub(super) fn device_rules_mut(linux: &mut Linux) -> &mut Vec<LinuxDeviceCgroup> {
    let resources = linux.resources_mut().get_or_insert_default();
    resources.devices_mut().get_or_insert_default()
}

pub(super) fn allow_all_devices(linux: &mut Linux) {
    *device_rules_mut(linux) = vec![allow(None, None, None, "rwm")];
}

/// Replaces a device at the same path. With an empty `access` it gets no rule.
pub(super) fn add_device(linux: &mut Linux, node: &DeviceNode, access: &str) {
    let mut device = LinuxDevice::default();
    device
        .set_path(node.path.as_str().into())
        .set_typ(node.kind)
        .set_major(node.major)
        .set_minor(node.minor)
        .set_file_mode(Some(node.file_mode))
        .set_uid(Some(node.uid))
        .set_gid(Some(node.gid));
    let devices = linux.devices_mut().get_or_insert_default();
    devices.retain(|other| other.path() != device.path());
    devices.push(device);
    if !access.is_empty() && matches!(node.kind, LinuxDeviceType::B | LinuxDeviceType::C) {
        let rule = allow(Some(node.kind), Some(node.major), Some(node.minor), access);
        device_rules_mut(linux).push(rule);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::oci::tests::{prepared, written};

    fn without(wanted: &ResourceRequirements, missing: &[Limit]) -> Value {
        let host = HostFeatures {
            missing_limits: missing.iter().copied().collect(),
            ..HostFeatures::default()
        };
        written(&limits(wanted, &host))
    }

    #[test]
    fn limits_without_their_controller_are_left_out() {
        let mut wanted = ResourceRequirements::default();
        wanted.limits.nano_cpus = 1;
        wanted.limits.memory_bytes = 100;
        wanted.reservations.memory_bytes = 50;
        wanted.pids_limit = 5;
        for (limit, key) in [
            (Limit::Memory, "memory"),
            (Limit::Cpu, "cpu"),
            (Limit::Pids, "pids"),
        ] {
            let mut expected = without(&wanted, &[]);
            expected.as_object_mut().unwrap().remove(key).unwrap();
            assert_eq!(without(&wanted, &[limit]), expected);
            let host = HostFeatures {
                missing_limits: [limit, Limit::Swap].into(),
                ..HostFeatures::default()
            };
            assert!(host.warnings(&wanted).eq([limit.warning()]));
        }
    }

    #[test]
    fn a_swappiness_is_left_out_with_a_warning_with_cgroup_v2() {
        let wanted = ResourceRequirements {
            memory_swappiness: Some(0),
            ..ResourceRequirements::default()
        };
        let host = HostFeatures {
            cgroup_v2: true,
            ..HostFeatures::default()
        };
        assert_eq!(limits(&wanted, &host), LinuxResources::default());
        let warnings: Vec<_> = host.warnings(&wanted).collect();
        assert!(matches!(warnings[..], [text] if text.starts_with("No memory swappiness")));
    }

    #[test]
    fn the_sysctls_of_a_prepared_network_namespace_are_not_overwritten() {
        let setup = ContainerSetup {
            netns: Some("/run/swarm/netns/t1".into()),
            ..ContainerSetup::default()
        };
        let linux = written(&linux(&setup, &prepared(), &[]).unwrap());
        assert_eq!(linux["sysctl"], json!({}));
    }

    #[test]
    fn limits_become_cgroup_values() {
        let none = without(&ResourceRequirements::default(), &[]);
        assert_eq!(none, json!({}));
        let mut wanted = ResourceRequirements::default();
        wanted.limits.nano_cpus = 1;
        wanted.limits.memory_bytes = 100;
        let tiny = without(&wanted, &[]);
        assert_eq!(tiny["cpu"]["quota"], 1000);
        assert_eq!(tiny["memory"], json!({ "limit": 100, "swap": 200 }));
        assert_eq!(
            without(&wanted, &[Limit::Swap])["memory"],
            json!({ "limit": 100 })
        );
        for (swap, both) in [(0, 100), (50, 150), (-1, -1)] {
            wanted.swap_bytes = Some(swap);
            assert_eq!(without(&wanted, &[])["memory"]["swap"], both, "{swap}");
        }
    }

    #[test]
    fn a_user_may_override_a_default_sysctl() {
        let mut setup = ContainerSetup::default();
        let port_start = "net.ipv4.ip_unprivileged_port_start".to_owned();
        setup.spec.sysctls.insert(port_start, "1024".to_owned());
        let linux = written(&linux(&setup, &prepared(), &[]).unwrap());
        assert_eq!(
            linux["sysctl"]["net.ipv4.ip_unprivileged_port_start"],
            "1024"
        );
        assert_eq!(linux["sysctl"]["net.ipv4.ping_group_range"], "0 2147483647");
    }
}
