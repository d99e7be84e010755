//! What a standalone container changes in the runtime specification that a task would have.

use std::path::Path;

use oci_spec::runtime::{
    Linux, LinuxCpu, LinuxNamespace, LinuxNamespaceType, LinuxResources, Mount, Spec,
};
use swarm_model::standalone::runtime::{
    CgroupLimits, DEFAULT_SHM_BYTES, Namespace, RuntimeOptions, Shm,
};
use swarm_model::types::{ResourceRequirements, SeccompMode};

use super::{invalid, linux, process};
use crate::Error;
use crate::host::{HostFeatures, Limit};
use crate::spec::ContainerSetup;

pub(super) fn apply(
    document: &mut Spec,
    setup: &ContainerSetup,
    options: &RuntimeOptions,
    host: &HostFeatures,
) -> Result<(), Error> {
    if options.host_uts {
        document.set_hostname(None);
    }
    let size = options.console_size.filter(|_| setup.spec.tty);
    if let (Some(size), Some(first)) = (size, document.process_mut()) {
        first.set_console_size(Some(process::console_size(size)?));
    }
    if !options.annotations.is_empty() {
        document.set_annotations(Some(options.annotations.clone().into_iter().collect()));
    }
    edit_mounts(document.mounts_mut().get_or_insert_default(), options);
    if let Some(linux) = document.linux_mut() {
        edit_namespaces(
            linux.namespaces_mut().get_or_insert_default(),
            options,
            host,
        );
        if !options.domain_name.is_empty() {
            let sysctls = linux.sysctl_mut().get_or_insert_default();
            sysctls.insert("kernel.domainname".to_owned(), options.domain_name.clone());
        }
        edit_confinement(linux, setup, options);
        edit_device_rules(linux, options)?;
    }
    set_limits(document, &limits(&setup.resources, &options.limits, host));
    Ok(())
}

fn edit_confinement(linux: &mut Linux, setup: &ContainerSetup, options: &RuntimeOptions) {
    let replacement =
        |paths: Option<Vec<String>>| paths.or_else(|| options.privileged.then(Vec::new));
    if let Some(paths) = replacement(options.masked_paths.clone()) {
        linux.set_masked_paths(Some(paths));
    }
    if let Some(paths) = replacement(options.read_only_paths.clone()) {
        linux.set_readonly_paths(Some(paths));
    }
    if options.privileged && setup.spec.privileges.seccomp == SeccompMode::Default {
        linux.set_seccomp(None);
    }
}

/// The size of a `/dev/shm` that is the container's own.
pub(crate) fn shm_bytes(options: &RuntimeOptions) -> u64 {
    match options.shm_bytes {
        0 => DEFAULT_SHM_BYTES,
        bytes => bytes,
    }
}

/// Whether this is the `/dev/shm` that every container gets, and not a mount of the user.
pub(super) fn is_default_shm(mount: &Mount) -> bool {
    mount.destination() == Path::new("/dev/shm")
        && mount.source().as_deref() == Some(Path::new("shm"))
}

fn edit_mounts(mounts: &mut Vec<Mount>, options: &RuntimeOptions) {
    mounts.retain(|mount| options.shm != Shm::None || !is_default_shm(mount));
    for mount in mounts {
        let is_shm = is_default_shm(mount);
        let is_writable = match mount.typ().as_deref() {
            Some("sysfs") => options.privileged,
            Some("cgroup") => options.privileged || options.writable_cgroups,
            Some(_) | None => false,
        };
        let list = mount.options_mut().get_or_insert_default();
        list.retain(|option| !is_writable || option != "ro");
        if is_shm {
            list.retain(|option| !option.starts_with("size="));
            list.push(format!("size={}", shm_bytes(options)));
        }
    }
}

/// A namespace that is not listed is the host's.
fn edit_namespaces(
    namespaces: &mut Vec<LinuxNamespace>,
    options: &RuntimeOptions,
    host: &HostFeatures,
) {
    use LinuxNamespaceType::{Cgroup, Ipc, Pid, Uts};
    for (kind, is_listed) in [
        (Pid, options.pid != Namespace::Host),
        (Ipc, options.ipc != Namespace::Host),
        (Uts, !options.host_uts),
        (Cgroup, options.cgroup_namespace.unwrap_or(host.cgroup_v2)),
    ] {
        namespaces.retain(|namespace| namespace.typ() != kind);
        namespaces.extend(is_listed.then(|| linux::namespace(kind, None)));
    }
}

fn edit_device_rules(linux: &mut Linux, options: &RuntimeOptions) -> Result<(), Error> {
    if options.privileged {
        linux::allow_all_devices(linux);
        return Ok(());
    }
    for rule in &options.device_rules {
        let kind = rule.kind.to_string().parse().map_err(invalid)?;
        let (major, minor) = (rule.major.map(i64::from), rule.minor.map(i64::from));
        linux::device_rules_mut(linux).push(linux::allow(Some(kind), major, minor, &rule.access));
    }
    Ok(())
}

/// The part of `linux.resources` that can change while the container runs.
pub(crate) fn limits(
    wanted: &ResourceRequirements,
    limits: &CgroupLimits,
    host: &HostFeatures,
) -> LinuxResources {
    let mut resources = LinuxResources::default();
    resources.set_cpu(Some(cpu(limits)).filter(|cpu| *cpu != LinuxCpu::default()));
    if limits.oom_kill_disable {
        let memory = resources.memory_mut().get_or_insert_default();
        memory.set_disable_oom_killer(Some(true));
    }
    if limits.io_weight != 0 {
        let block_io = resources.block_io_mut().get_or_insert_default();
        block_io.set_weight(Some(limits.io_weight));
    }
    // An update leaves a limit as it is unless it names one.
    resources.set_pids(host.has(Limit::Pids).then(|| linux::pids(-1)));
    overlay(&mut resources, &linux::limits(wanted, host));
    resources
}

fn cpu(limits: &CgroupLimits) -> LinuxCpu {
    let signed = |value: i64| (value != 0).then_some(value);
    let unsigned = |value: i64| u64::try_from(signed(value)?).ok();
    let list = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let mut cpu = LinuxCpu::default();
    cpu.set_shares(unsigned(limits.cpu_shares))
        .set_period(unsigned(limits.cpu_period))
        .set_quota(signed(limits.cpu_quota))
        .set_realtime_period(unsigned(limits.realtime_period))
        .set_realtime_runtime(signed(limits.realtime_runtime))
        .set_cpus(list(&limits.cpuset_cpus))
        .set_mems(list(&limits.cpuset_mems));
    cpu
}

/// Puts the result of [`limits`] into a runtime specification.
pub(crate) fn set_limits(document: &mut Spec, limits: &LinuxResources) {
    if let Some(linux) = document.linux_mut() {
        overlay(linux.resources_mut().get_or_insert_default(), limits);
    }
}

/// Takes each limit that `changes` names, and keeps the others.
fn overlay(resources: &mut LinuxResources, changes: &LinuxResources) {
    if let Some(new) = changes.cpu() {
        let cpu = resources.cpu_mut().get_or_insert_default();
        let old = cpu.clone();
        cpu.set_shares(new.shares().or_else(|| old.shares()))
            .set_period(new.period().or_else(|| old.period()))
            .set_quota(new.quota().or_else(|| old.quota()))
            .set_realtime_period(new.realtime_period().or_else(|| old.realtime_period()))
            .set_realtime_runtime(new.realtime_runtime().or_else(|| old.realtime_runtime()))
            .set_cpus(new.cpus().clone().or_else(|| old.cpus().clone()))
            .set_mems(new.mems().clone().or_else(|| old.mems().clone()));
    }
    if let Some(new) = changes.memory() {
        let memory = resources.memory_mut().get_or_insert_default();
        let old = *memory;
        memory
            .set_limit(new.limit().or_else(|| old.limit()))
            .set_swap(new.swap().or_else(|| old.swap()))
            .set_swappiness(new.swappiness().or_else(|| old.swappiness()))
            .set_reservation(new.reservation().or_else(|| old.reservation()))
            .set_disable_oom_killer(
                new.disable_oom_killer()
                    .or_else(|| old.disable_oom_killer()),
            );
    }
    if let Some(new) = changes.block_io() {
        let block_io = resources.block_io_mut().get_or_insert_default();
        block_io.set_weight(new.weight());
    }
    if changes.pids().is_some() {
        resources.set_pids(*changes.pids());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarm_agent_images::image::ImageDefaults;
    use swarm_model::standalone::runtime::DeviceRule;

    use super::*;
    use crate::oci::build;
    use crate::oci::tests::{prepared, written};
    use crate::spec::ContainerId;

    fn document(options: RuntimeOptions) -> Value {
        let mut setup = ContainerSetup {
            standalone: Some(options),
            ..ContainerSetup::default()
        };
        setup.spec.args.push("sh".to_owned());
        let mut prepared = prepared();
        prepared.host.cgroup_v2 = true;
        prepared.host.missing_capabilities = 1 << 24;
        let id = ContainerId::new("c1").unwrap();
        written(&build(&id, &setup, &ImageDefaults::default(), &prepared).unwrap())
    }

    #[test]
    fn limits_and_annotations_have_the_names_of_the_runtime_specification() {
        let document = document(RuntimeOptions {
            limits: CgroupLimits {
                cpu_shares: 512,
                cpu_period: 50_000,
                cpu_quota: -1,
                realtime_period: 1000,
                realtime_runtime: 500,
                cpuset_cpus: "0-1".to_owned(),
                cpuset_mems: "0".to_owned(),
                oom_kill_disable: true,
                io_weight: 300,
                io_devices: Vec::new(),
            },
            device_rules: vec![DeviceRule {
                kind: 'c',
                major: Some(7),
                minor: None,
                access: "r".to_owned(),
            }],
            annotations: [("a".to_owned(), "b".to_owned())].into(),
            ..RuntimeOptions::default()
        });
        let mut resources = document["linux"]["resources"].clone();
        let rule = json!({ "allow": true, "type": "c", "major": 7, "access": "r" });
        assert_eq!(
            resources["devices"].take().as_array().unwrap().last(),
            Some(&rule)
        );
        let expected = json!({
            "devices": null,
            "cpu": {
                "shares": 512, "period": 50_000, "quota": -1, "realtimePeriod": 1000,
                "realtimeRuntime": 500, "cpus": "0-1", "mems": "0",
            },
            "memory": { "disableOOMKiller": true },
            "blockIO": { "weight": 300 },
            "pids": { "limit": -1 },
        });
        assert_eq!(resources, expected);
        assert_eq!(document["annotations"], json!({ "a": "b" }));
    }

    #[test]
    fn an_update_changes_only_the_limits_that_it_names() {
        let host = HostFeatures::default();
        let mut wanted = ResourceRequirements::default();
        wanted.limits.nano_cpus = 500_000_000;
        wanted.limits.memory_bytes = 100;
        let own = CgroupLimits {
            cpu_shares: 512,
            cpu_quota: 7000,
            io_weight: 300,
            ..CgroupLimits::default()
        };
        let throttled = json!([{ "major": 8, "minor": 0, "rate": 5 }]);
        let stored = json!({
            "cpu": { "shares": 2, "cpus": "0" },
            "memory": { "limit": 50, "reservation": 20 },
            "blockIO": { "throttleReadBpsDevice": throttled },
            "pids": { "limit": 9 },
        });
        let mut resources: LinuxResources = serde_json::from_value(stored).unwrap();
        overlay(&mut resources, &limits(&wanted, &own, &host));
        let expected = json!({
            "cpu": { "shares": 512, "cpus": "0", "period": 100_000, "quota": 50_000 },
            "memory": { "limit": 100, "swap": 200, "reservation": 20 },
            "blockIO": { "weight": 300, "throttleReadBpsDevice": throttled },
            "pids": { "limit": -1 },
        });
        assert_eq!(written(&resources), expected);
    }

    #[test]
    fn a_privileged_container_has_the_capabilities_that_containerd_has() {
        let document = document(RuntimeOptions {
            privileged: true,
            ..RuntimeOptions::default()
        });
        let bounding = document["process"]["capabilities"]["bounding"]
            .as_array()
            .unwrap();
        assert_eq!(bounding.len(), 40);
        assert!(!bounding.contains(&json!("CAP_SYS_RESOURCE")));
    }

    #[test]
    fn the_namespaces_of_the_host_are_not_listed() {
        let document = document(RuntimeOptions {
            pid: Namespace::Host,
            ipc: Namespace::Host,
            host_uts: true,
            cgroup_namespace: Some(false),
            ..RuntimeOptions::default()
        });
        let expected = json!([{ "type": "network" }, { "type": "mount" }]);
        assert_eq!(document["linux"]["namespaces"], expected);
        assert_eq!(document.get("hostname"), None);
    }
}
