//! What a standalone container changes in the runtime specification that a task would have.

use serde_json::{Value, json};
use swarm_core::model::{ResourceRequirements, SeccompMode};
use swarm_core::standalone::runtime::{
    CgroupLimits, DEFAULT_SHM_BYTES, Namespace, RuntimeOptions, Shm,
};

use super::{edit_list, linux, remove_member};
use crate::host::{HostFeatures, Limit};
use crate::spec::ContainerSetup;

pub(super) fn apply(
    document: &mut Value,
    setup: &ContainerSetup,
    options: &RuntimeOptions,
    host: &HostFeatures,
) {
    if options.host_uts {
        remove_member(document, "hostname");
    }
    if let Some([height, width]) = options.console_size.filter(|_| setup.spec.tty) {
        document["process"]["consoleSize"] = json!({ "height": height, "width": width });
    }
    if !options.annotations.is_empty() {
        document["annotations"] = json!(options.annotations);
    }
    edit_list(&mut document["mounts"], |mounts| {
        edit_mounts(mounts, options);
    });
    let linux = &mut document["linux"];
    edit_list(&mut linux["namespaces"], |list| {
        edit_namespaces(list, options, host);
    });
    if !options.domain_name.is_empty() {
        linux["sysctl"]["kernel.domainname"] = json!(options.domain_name);
    }
    edit_confinement(linux, setup, options);
    edit_list(&mut linux["resources"]["devices"], |rules| {
        edit_device_rules(rules, options);
    });
    set_limits(document, &limits(&setup.resources, &options.limits, host));
}

fn edit_confinement(linux: &mut Value, setup: &ContainerSetup, options: &RuntimeOptions) {
    for (name, paths) in [
        ("maskedPaths", &options.masked_paths),
        ("readonlyPaths", &options.read_only_paths),
    ] {
        if paths.is_some() || options.privileged {
            linux[name] = json!(paths.as_deref().unwrap_or_default());
        }
    }
    if options.privileged && setup.spec.privileges.seccomp == SeccompMode::Default {
        remove_member(linux, "seccomp");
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
pub(super) fn is_default_shm(mount: &Value) -> bool {
    mount["destination"] == "/dev/shm" && mount["source"] == "shm"
}

fn edit_mounts(mounts: &mut Vec<Value>, options: &RuntimeOptions) {
    mounts.retain(|mount| options.shm != Shm::None || !is_default_shm(mount));
    for mount in mounts {
        let is_shm = is_default_shm(mount);
        let is_writable = match mount["type"].as_str() {
            Some("sysfs") => options.privileged,
            Some("cgroup") => options.privileged || options.writable_cgroups,
            Some(_) | None => false,
        };
        edit_list(&mut mount["options"], |list| {
            list.retain(|option| !is_writable || option != "ro");
            if is_shm {
                list.retain(|option| !option.as_str().is_some_and(|it| it.starts_with("size=")));
                list.push(json!(format!("size={}", shm_bytes(options))));
            }
        });
    }
}

/// A namespace that is not listed is the host's.
fn edit_namespaces(namespaces: &mut Vec<Value>, options: &RuntimeOptions, host: &HostFeatures) {
    for (kind, is_listed) in [
        ("pid", options.pid != Namespace::Host),
        ("ipc", options.ipc != Namespace::Host),
        ("uts", !options.host_uts),
        ("cgroup", options.cgroup_namespace.unwrap_or(host.cgroup_v2)),
    ] {
        namespaces.retain(|namespace| namespace["type"] != kind);
        namespaces.extend(is_listed.then(|| json!({ "type": kind })));
    }
}

fn edit_device_rules(rules: &mut Vec<Value>, options: &RuntimeOptions) {
    if options.privileged {
        *rules = vec![json!({ "allow": true, "access": "rwm" })];
        return;
    }
    for rule in &options.device_rules {
        let mut entry = json!({ "allow": true, "type": rule.kind, "access": rule.access });
        for (name, number) in [("major", rule.major), ("minor", rule.minor)] {
            if let Some(number) = number {
                entry[name] = json!(number);
            }
        }
        rules.push(entry);
    }
}

/// The part of `linux.resources` that can change while the container runs.
pub(crate) fn limits(
    wanted: &ResourceRequirements,
    limits: &CgroupLimits,
    host: &HostFeatures,
) -> Value {
    let mut resources = linux::resources(wanted, host);
    remove_member(&mut resources, "devices");
    for (controller, name, value) in [
        ("cpu", "shares", json!(limits.cpu_shares)),
        ("cpu", "period", json!(limits.cpu_period)),
        ("cpu", "quota", json!(limits.cpu_quota)),
        ("cpu", "realtimePeriod", json!(limits.realtime_period)),
        ("cpu", "realtimeRuntime", json!(limits.realtime_runtime)),
        ("cpu", "cpus", json!(limits.cpuset_cpus)),
        ("cpu", "mems", json!(limits.cpuset_mems)),
        ("memory", "disableOOMKiller", json!(limits.oom_kill_disable)),
        ("blockIO", "weight", json!(limits.io_weight)),
    ] {
        if value != 0 && value != "" && value != false && resources[controller][name].is_null() {
            resources[controller][name] = value;
        }
    }
    // An update leaves a limit as it is unless it names one.
    if wanted.pids_limit <= 0 && host.has(Limit::Pids) {
        resources["pids"] = json!({ "limit": -1 });
    }
    resources
}

/// Puts the result of [`limits`] into a runtime specification.
pub(crate) fn set_limits(document: &mut Value, limits: &Value) {
    for (controller, values) in limits.as_object().into_iter().flatten() {
        for (name, value) in values.as_object().into_iter().flatten() {
            document["linux"]["resources"][controller][name] = value.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_agent_images::image::ImageDefaults;
    use swarm_core::standalone::runtime::DeviceRule;

    use super::*;
    use crate::oci::build;
    use crate::oci::tests::{assert_only_known_keys, prepared};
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
        let document = build(&id, &setup, &ImageDefaults::default(), &prepared).unwrap();
        assert_only_known_keys(&document);
        document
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
