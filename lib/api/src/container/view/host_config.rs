//! `HostConfig`: a standalone container's request or a task's spec, with Docker's defaults.

use serde_json::{Value, json};
use swarm_model::{
    standalone::runtime::DEFAULT_SHM_BYTES,
    types::{Privileges, SeccompMode},
};

use super::network;
use crate::{
    container::{
        Container, Standalone,
        create::{
            DeviceMapping, DeviceRequest, HostConfig, LogConfig, PortBinding, memory_and_swap,
        },
        runtime_name,
    },
    json::{convert::to_json, enum_names::EnumName as _},
};

pub(super) fn shown(container: &Container) -> Value {
    let mut host = match &container.standalone {
        Some(standalone) => of_standalone(container, standalone),
        None => of_task(container),
    };
    add_defaults(&mut host, container);
    let mut shown = json!(host);
    // Go writes a list that was never set as `null`. Only for the paths does an empty one differ,
    // and dockerd always sets the ulimits.
    for (name, value) in shown.as_object_mut().into_iter().flatten() {
        let is_kept = name.ends_with("Paths") || name == "Ulimits";
        if value.as_array().is_some_and(Vec::is_empty) && !is_kept {
            *value = Value::Null;
        }
    }
    shown
}

fn add_defaults(host: &mut HostConfig, container: &Container) {
    let cgroup_namespace = if container.cgroup_namespace {
        "private"
    } else {
        "host"
    };
    host.network_mode = network::mode(container);
    for (text, default) in [
        (
            &mut host.log_config.kind,
            container.log_driver.name.as_str(),
        ),
        (&mut host.restart_policy.name, "no"),
        (&mut host.ipc_mode, "private"),
        (&mut host.cgroupns_mode, cgroup_namespace),
        (&mut host.runtime, runtime_name(&container.runtime)),
    ] {
        if text.is_empty() {
            default.clone_into(text);
        }
    }
    if host.log_config.kind.is_empty() {
        "json-file".clone_into(&mut host.log_config.kind);
    }
    if host.shm_size == 0 {
        host.shm_size = DEFAULT_SHM_BYTES.cast_signed();
    }
    host.memory_swap = memory_and_swap(&container.resources);
    host.memory_swappiness = container.resources.memory_swappiness;
    host.pids_limit = Some(container.resources.pids_limit).filter(|limit| *limit != 0);
    host.oom_kill_disable.get_or_insert(false);
    for (paths, default) in [
        (&mut host.masked_paths, container.paths.masked),
        (&mut host.readonly_paths, container.paths.read_only),
    ] {
        if paths.is_none() && !host.privileged {
            *paths = Some(default.iter().map(|path| (*path).to_owned()).collect());
        }
    }
}

fn of_standalone(container: &Container, standalone: &Standalone) -> HostConfig {
    let mut host = standalone.request.host_config.clone();
    // Links on other networks are shown with their endpoint.
    let endpoints = standalone.networking.endpoints.iter();
    let links = endpoints
        .filter(|it| it.network == "bridge")
        .flat_map(|it| &it.links)
        .chain(&standalone.networking.inactive_links);
    let links = links.map(|link| format!("/{}:/{}/{}", link.container, container.name, link.alias));
    host.links = links.collect();
    host
}

fn of_task(container: &Container) -> HostConfig {
    let (spec, resources) = (&container.spec, &container.resources);
    let bindings = container.host_ports.iter().map(|port| {
        let binding = PortBinding {
            host_ip: String::new(),
            host_port: port.published_port.to_string(),
        };
        let key = format!("{}/{}", port.target_port, port.protocol.api_name());
        (key, vec![binding])
    });
    let access = &container.host_access;
    let devices = access.devices.iter().cloned().map(DeviceMapping::from);
    let cdi = (!access.cdi_devices.is_empty()).then(|| DeviceRequest {
        driver: "cdi".to_owned(),
        device_ids: access.cdi_devices.clone(),
        ..DeviceRequest::default()
    });
    HostConfig {
        privileged: access.privileged,
        devices: devices.collect(),
        device_requests: cdi.into_iter().collect(),
        log_config: LogConfig {
            kind: container.log_driver.name.clone(),
            config: container.log_driver.options.clone(),
        },
        port_bindings: bindings.collect(),
        cap_add: spec.capability_add.clone(),
        cap_drop: spec.capability_drop.clone(),
        dns: spec.dns.nameservers.clone(),
        dns_options: spec.dns.options.clone(),
        dns_search: spec.dns.search.clone(),
        extra_hosts: extra_hosts(&spec.hosts),
        group_add: spec.groups.clone(),
        oom_score_adj: spec.oom_score_adj,
        readonly_rootfs: spec.read_only,
        security_opt: security_options(&spec.privileges),
        sysctls: spec.sysctls.clone(),
        isolation: "default".to_owned(),
        memory: resources.limits.memory_bytes,
        nano_cpus: resources.limits.nano_cpus,
        ulimits: to_json(&spec.ulimits),
        mounts: to_json(&spec.mounts),
        init: spec.init,
        ..HostConfig::default()
    }
}

/// `address name...` is `name:address` here.
fn extra_hosts(lines: &[String]) -> Vec<String> {
    let entries = lines.iter().filter_map(|line| {
        let (address, names) = line.split_once(' ')?;
        let name = names.split_whitespace().next()?;
        Some(format!("{name}:{address}"))
    });
    entries.collect()
}

fn security_options(privileges: &Privileges) -> Vec<String> {
    let seccomp = match privileges.seccomp {
        SeccompMode::Default => None,
        SeccompMode::Unconfined => Some("unconfined".into()),
        SeccompMode::Custom => Some(String::from_utf8_lossy(privileges.seccomp_profile.bytes())),
    };
    let options = [
        privileges
            .selinux_disabled
            .then(|| "label=disable".to_owned()),
        seccomp.map(|profile| format!("seccomp={profile}")),
        privileges
            .apparmor_disabled
            .then(|| "apparmor=unconfined".to_owned()),
        privileges
            .no_new_privileges
            .then(|| "no-new-privileges=true".to_owned()),
    ];
    let label = &privileges.selinux_label;
    let parts = [
        ("user", &label.user),
        ("role", &label.role),
        ("level", &label.level),
        ("type", &label.kind),
    ];
    let parts = parts.into_iter().filter(|(_, value)| !value.is_empty());
    let labels = parts.map(|(part, value)| format!("label={part}:{value}"));
    labels.chain(options.into_iter().flatten()).collect()
}
