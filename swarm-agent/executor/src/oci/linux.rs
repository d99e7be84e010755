//! The Linux part of a container: namespaces, cgroup limits, devices, sysctls, hidden paths.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use swarm_core::model::{ResourceRequirements, SeccompMode};

use super::{Prepared, mounts, seccomp, seccomp_profile};
use crate::Error;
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
    capabilities: &[&str],
) -> Result<Value, Error> {
    let host = &prepared.host;
    // A prepared namespace has its settings already, and they may be the user's.
    let defaults = DEFAULT_SYSCTLS
        .into_iter()
        .filter(|_| setup.netns.is_none());
    let thermal = host.thermal_paths.iter().map(String::as_str);
    let mut sysctls: BTreeMap<&str, &str> = defaults.collect();
    let own = setup.spec.sysctls.iter();
    sysctls.extend(own.map(|(name, value)| (name.as_str(), value.as_str())));
    let mut linux = json!({
        "cgroupsPath": prepared.cgroups_path,
        "namespaces": namespaces(setup, host),
        "resources": resources(&setup.resources, host),
        "sysctl": sysctls,
        "maskedPaths": MASKED_PATHS.into_iter().chain(thermal).collect::<Vec<_>>(),
        "readonlyPaths": READONLY_PATHS,
    });
    if let Some(propagation) = mounts::root_propagation(&prepared.mounts) {
        linux["rootfsPropagation"] = json!(propagation);
    }
    let privileges = &setup.spec.privileges;
    match privileges.seccomp {
        SeccompMode::Default => linux["seccomp"] = seccomp::profile(capabilities),
        SeccompMode::Unconfined => {}
        SeccompMode::Custom => {
            let profile = privileges.seccomp_profile.bytes();
            linux["seccomp"] = seccomp_profile::read(profile, capabilities, &host.kernel)?;
        }
    }
    Ok(linux)
}

/// As with Docker, a container sees its own cgroup as the root only with cgroup v2. With v1 the
/// runtime gets the same effect by bind mounts.
fn namespaces(setup: &ContainerSetup, host: &HostFeatures) -> Value {
    let network = match &setup.netns {
        Some(path) => json!({ "type": "network", "path": path }),
        None => json!({ "type": "network" }),
    };
    let kinds = ["mount", "uts", "pid", "ipc"].into_iter();
    let kinds = kinds.chain(host.cgroup_v2.then_some("cgroup"));
    let new = kinds.map(|kind| json!({ "type": kind }));
    [network].into_iter().chain(new).collect()
}

/// Zero is no limit everywhere.
pub(super) fn resources(wanted: &ResourceRequirements, host: &HostFeatures) -> Value {
    let mut value = Map::new();
    value.insert("devices".to_owned(), devices());
    let nano_cpus = wanted.limits.nano_cpus;
    if nano_cpus > 0 && host.has(Limit::Cpu) {
        let quota = nano_cpus / (NANOS_PER_CPU / CPU_PERIOD_MICROSECONDS);
        let quota = quota.max(MIN_QUOTA_MICROSECONDS);
        let cpu = json!({ "period": CPU_PERIOD_MICROSECONDS, "quota": quota });
        value.insert("cpu".to_owned(), cpu);
    }
    let mut memory = memory(wanted, host.has(Limit::Swap));
    if !host.has_swappiness() {
        memory.remove("swappiness");
    }
    if !memory.is_empty() && host.has(Limit::Memory) {
        value.insert("memory".to_owned(), Value::Object(memory));
    }
    if wanted.pids_limit > 0 && host.has(Limit::Pids) {
        value.insert("pids".to_owned(), json!({ "limit": wanted.pids_limit }));
    }
    Value::Object(value)
}

fn memory(wanted: &ResourceRequirements, swap_accounting: bool) -> Map<String, Value> {
    let mut memory = Map::new();
    let limit = wanted.limits.memory_bytes;
    if limit > 0 {
        memory.insert("limit".to_owned(), json!(limit));
        if swap_accounting {
            // Memory and swap together: as much swap as memory, Docker's default.
            let both = match wanted.swap_bytes {
                None => limit.saturating_mul(2),
                Some(unlimited @ ..0) => unlimited,
                Some(swap) => limit.saturating_add(swap),
            };
            memory.insert("swap".to_owned(), json!(both));
        }
    }
    if let Some(swappiness @ 0..) = wanted.memory_swappiness {
        memory.insert("swappiness".to_owned(), json!(swappiness));
    }
    let reservation = wanted.reservations.memory_bytes;
    if reservation > 0 {
        memory.insert("reservation".to_owned(), json!(reservation));
    }
    memory
}

fn devices() -> Value {
    let mut rules = vec![
        json!({ "allow": false, "access": "rwm" }),
        json!({ "allow": true, "type": "c", "access": "m" }),
        json!({ "allow": true, "type": "b", "access": "m" }),
    ];
    rules.extend(DEVICES.map(|(major, minor)| {
        json!({ "allow": true, "type": "c", "major": major, "minor": minor, "access": "rwm" })
    }));
    Value::Array(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without(wanted: &ResourceRequirements, missing: &[Limit]) -> Value {
        let host = HostFeatures {
            missing_limits: missing.iter().copied().collect(),
            ..HostFeatures::default()
        };
        resources(wanted, &host)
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
        assert_eq!(resources(&wanted, &host).get("memory"), None);
        let warnings: Vec<_> = host.warnings(&wanted).collect();
        assert!(matches!(warnings[..], [text] if text.starts_with("No memory swappiness")));
    }

    #[test]
    fn the_sysctls_of_a_prepared_network_namespace_are_not_overwritten() {
        let setup = ContainerSetup {
            netns: Some("/run/swarm/netns/t1".into()),
            ..ContainerSetup::default()
        };
        let linux = linux(&setup, &crate::oci::tests::prepared(), &[]).unwrap();
        assert_eq!(linux["sysctl"], json!({}));
    }

    #[test]
    fn limits_become_cgroup_values() {
        let none = without(&ResourceRequirements::default(), &[]);
        assert_eq!(
            none.as_object().unwrap().len(),
            1,
            "only the devices: {none}"
        );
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
        let linux = linux(&setup, &crate::oci::tests::prepared(), &[]).unwrap();
        assert_eq!(
            linux["sysctl"]["net.ipv4.ip_unprivileged_port_start"],
            "1024"
        );
        assert_eq!(linux["sysctl"]["net.ipv4.ping_group_range"], "0 2147483647");
    }
}
