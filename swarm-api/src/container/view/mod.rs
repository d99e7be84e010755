//! The API's two representations of a container: the entry in a list, and the inspection.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_core::{
    model::{Labels, LogDriver, PortConfig, Privileges, ResourceRequirements, SeccompMode},
    time::Timestamp,
    worker::{HealthPlan, Probe},
};
use swarm_derive::docker;

use crate::{
    container::{
        Container, ContainerMount, ContainerNetwork, ContainerState, endpoint_id,
        mount::Mount,
        spec::{Healthcheck, Ulimit},
    },
    json::{convert::to_json, enum_names::EnumName as _, rfc3339, unix_seconds},
    version::{ApiVersion, V1_52},
};

/// An entry of `/containers/json`.
#[docker]
pub struct ContainerSummary {
    /// Identifier.
    pub id: String,
    /// Names, each with a leading slash.
    pub names: Vec<String>,
    /// Image reference.
    pub image: String,
    /// Identifier of the image.
    #[serde(rename = "ImageID")]
    pub image_id: String,
    /// Command line.
    pub command: String,
    /// Time of creation in seconds since the epoch.
    pub created: i64,
    /// Published ports.
    pub ports: Vec<SummaryPort>,
    /// Size in bytes of the files that the container has written. Only on request.
    #[omitempty]
    pub size_rw: i64,
    /// Size in bytes of all its files. Only on request.
    #[omitempty]
    pub size_root_fs: i64,
    /// Labels.
    pub labels: Labels,
    /// Name of the state.
    pub state: String,
    /// Description of the state.
    pub status: String,
    /// Settings that concern the host.
    pub host_config: SummaryHostConfig,
    /// Networks.
    pub network_settings: NetworkSettings,
    /// Mounts.
    pub mounts: Vec<ContainerMount>,
    /// Result of the health check. From version 1.52 on.
    #[omitempty]
    pub health: Option<Value>,
}

/// A published port of a container.
#[docker]
pub struct SummaryPort {
    /// Address of the host.
    #[serde(rename = "IP")]
    #[omitempty]
    pub ip: String,
    /// Port inside the container.
    pub private_port: u16,
    /// Port on the host.
    #[omitempty]
    pub public_port: u16,
    /// Protocol.
    #[serde(rename = "Type")]
    pub kind: String,
}

/// Settings of a list entry that concern the host.
#[docker(omitempty)]
pub struct SummaryHostConfig {
    /// `bridge`, `host` or `none`.
    pub network_mode: String,
}

/// The networks of a container.
#[docker]
pub struct NetworkSettings {
    /// The networks by name.
    pub networks: BTreeMap<String, Value>,
}

impl ContainerSummary {
    /// Makes the list entry of a container.
    pub fn from_container(container: &Container, now: Timestamp) -> Self {
        Self {
            id: container.id.clone(),
            names: vec![format!("/{}", container.name)],
            image: container.image.clone(),
            image_id: container.image_id.clone(),
            command: command_line(&container.command),
            created: unix_seconds(container.created_at),
            ports: container.host_ports.iter().map(SummaryPort::new).collect(),
            labels: container.labels.clone(),
            state: container.state_name().to_owned(),
            status: container.status_text(now),
            host_config: SummaryHostConfig {
                network_mode: network_mode(container),
            },
            network_settings: NetworkSettings {
                networks: networks(container),
            },
            mounts: container.mounts.clone(),
            ..Self::default()
        }
    }

    /// Adds what version 1.52 of the API has added.
    pub fn add_health(&mut self, container: &Container) {
        let streak = container
            .health
            .as_ref()
            .map_or(0, |health| health.failing_streak);
        self.health = Some(json!({"Status": container.health_name(), "FailingStreak": streak}));
    }
}

impl SummaryPort {
    fn new(port: &PortConfig) -> Self {
        Self {
            ip: String::from("0.0.0.0"),
            private_port: port.target_port,
            public_port: port.published_port,
            kind: port.protocol.api_name().to_owned(),
        }
    }
}

/// Formats the command like Docker: arguments with blanks are quoted.
fn command_line(command: &[String]) -> String {
    let quote = |argument: &String| {
        if argument.is_empty() || argument.contains([' ', '\t', '\n']) {
            format!("'{}'", argument.replace('\'', "'\\''"))
        } else {
            argument.clone()
        }
    };
    command.iter().map(quote).collect::<Vec<_>>().join(" ")
}

/// Docker has `bridge` here also for the tasks on networks of a swarm.
fn network_mode(container: &Container) -> String {
    container.node_network.api_name().to_owned()
}

/// Makes `NetworkSettings.Networks`.
fn networks(container: &Container) -> BTreeMap<String, Value> {
    let unattached = json!({
        "IPAMConfig": null, "Links": null, "Aliases": null, "MacAddress": "", "DriverOpts": null,
        "GwPriority": 0, "NetworkID": "", "EndpointID": "", "Gateway": "", "IPAddress": "",
        "IPPrefixLen": 0, "IPv6Gateway": "", "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0,
        "DNSNames": null,
    });
    if container.networks.is_empty() {
        return [(network_mode(container), unattached)].into();
    }
    let entry = |network: &ContainerNetwork| {
        let mut value = merged(unattached.clone(), address(container, network));
        value["NetworkID"] = json!(network.network_id);
        if network.network != "bridge" {
            let short_id = container.id.get(..12).unwrap_or(&container.id);
            let mut names = vec![container.name.as_str(), short_id, &container.spec.hostname];
            names.dedup();
            value["DNSNames"] = json!(names);
            value["IPAMConfig"] = json!({"IPv4Address": network.address.to_string()});
            value["Aliases"] = list(&network.aliases);
        }
        (network.network.clone(), value)
    };
    container.networks.iter().map(entry).collect()
}

/// The fields about a container's address on a network.
fn address(container: &Container, network: &ContainerNetwork) -> Value {
    json!({
        "EndpointID": endpoint_id(&container.name, &network.network_id),
        "Gateway": network.gateway.map(|gateway| gateway.to_string()).unwrap_or_default(),
        "IPAddress": network.address.to_string(),
        "IPPrefixLen": network.prefix_len,
        "MacAddress": network.mac_address,
    })
}

fn network_settings(container: &Container, version: ApiVersion) -> Value {
    let (id, key) = if container.is_running() {
        (
            endpoint_id(&container.name, "sandbox"),
            container.paths.netns.as_str(),
        )
    } else {
        (String::new(), "")
    };
    let settings = json!({
        "SandboxID": id,
        "SandboxKey": key,
        "Ports": ports(container, "0.0.0.0"),
        "Networks": networks(container),
    });
    if version >= V1_52 {
        return settings;
    }
    // Earlier versions repeat the address on the network `bridge`.
    let legacy = json!({
        "Bridge": "", "HairpinMode": false, "LinkLocalIPv6Address": "", "LinkLocalIPv6PrefixLen": 0,
        "SecondaryIPAddresses": null, "SecondaryIPv6Addresses": null, "EndpointID": "",
        "Gateway": "", "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0, "IPAddress": "",
        "IPPrefixLen": 0, "IPv6Gateway": "", "MacAddress": "",
    });
    let bridge = container
        .networks
        .iter()
        .find(|network| network.network == "bridge");
    let of_bridge = bridge.map(|network| address(container, network));
    merged(settings, merged(legacy, of_bridge.unwrap_or_default()))
}

/// The fields of two objects. Those of the second win.
fn merged(mut object: Value, more: Value) -> Value {
    if let (Value::Object(object), Value::Object(more)) = (&mut object, more) {
        object.extend(more);
    }
    object
}

/// Empty lists are `null`.
fn list(values: &[String]) -> Value {
    json!(Some(values).filter(|values| !values.is_empty()))
}

/// Docker's form of a set: an object of empty objects.
fn set(names: impl Iterator<Item = String>) -> Option<Value> {
    let set: serde_json::Map<String, Value> = names.map(|name| (name, json!({}))).collect();
    (!set.is_empty()).then_some(Value::Object(set))
}

/// Makes the reply to `/containers/{id}/json`.
pub fn inspect(container: &Container, version: ApiVersion) -> Value {
    let (path, arguments) = container
        .command
        .split_first()
        .map_or(("", &[][..]), |(path, rest)| (path.as_str(), rest));
    let [hostname, hosts, resolv_conf] = &container.paths.name_files;
    json!({
        "Id": container.id,
        "Created": rfc3339(container.created_at),
        "Path": path,
        "Args": arguments,
        "State": state(container),
        "Image": container.image_id,
        "ResolvConfPath": resolv_conf,
        "HostnamePath": hostname,
        "HostsPath": hosts,
        "LogPath": container.log_path,
        "Name": format!("/{}", container.name),
        "RestartCount": 0,
        "Driver": "overlayfs",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": container.apparmor_profile,
        "ExecIDs": null,
        "HostConfig": merged(host_config(container), fixed_host_config()),
        "GraphDriver": {"Name": "overlayfs", "Data": null},
        "Mounts": container.mounts,
        "Config": config(container, version),
        "NetworkSettings": network_settings(container, version),
    })
}

fn state(container: &Container) -> Value {
    let (pid, code, started_at, finished_at) = match container.state {
        ContainerState::Created => (0, 0, Timestamp::default(), Timestamp::default()),
        ContainerState::Running { pid, started_at } => (pid, 0, started_at, Timestamp::default()),
        ContainerState::Exited {
            code,
            started_at,
            finished_at,
        } => (0, code, started_at, finished_at),
    };
    let mut state = json!({
        "Status": container.state_name(),
        "Running": container.is_running(),
        "Paused": false,
        "Restarting": false,
        "OOMKilled": container.oom_killed,
        "Dead": false,
        "Pid": pid,
        "ExitCode": code,
        "Error": container.error,
        "StartedAt": rfc3339(started_at),
        "FinishedAt": rfc3339(finished_at),
    });
    if let Some(health) = &container.health {
        state["Health"] = json!({
            "Status": container.health_name(),
            "FailingStreak": health.failing_streak,
            "Log": health.log.iter().map(probe).collect::<Vec<_>>(),
        });
    }
    state
}

fn probe(probe: &Probe) -> Value {
    json!({
        "Start": rfc3339(probe.start),
        "End": rfc3339(probe.end),
        "ExitCode": probe.exit_code,
        "Output": probe.output,
    })
}

/// The settings that the process was started with.
fn config(container: &Container, version: ApiVersion) -> Value {
    let (entrypoint, cmd) = container
        .command
        .split_at(container.entrypoint_words.min(container.command.len()));
    let spec = &container.spec;
    let mut config = json!({
        "Hostname": spec.hostname,
        "Domainname": "",
        "User": spec.user,
        "AttachStdin": false,
        "AttachStdout": false,
        "AttachStderr": false,
        "Tty": spec.tty,
        "OpenStdin": false,
        "StdinOnce": false,
        "Env": list(&spec.env),
        "Cmd": list(cmd),
        "Image": container.image,
        "Volumes": set(container.image_volumes.iter().cloned()),
        "WorkingDir": spec.dir,
        "Entrypoint": list(entrypoint),
        "Labels": container.labels,
    });
    let exposed = container.exposed_ports.iter().cloned();
    let optional = [
        (
            "ExposedPorts",
            set(exposed.chain(ports(container, "").into_keys())),
        ),
        ("Healthcheck", healthcheck(container)),
        (
            "StopSignal",
            (!spec.stop_signal.is_empty()).then(|| json!(spec.stop_signal)),
        ),
        ("OnBuild", (version < V1_52).then_some(Value::Null)),
    ];
    for (name, value) in optional {
        if let Some(value) = value {
            config[name] = value;
        }
    }
    config
}

/// The check as the user wrote it, or with all values if the image has added some.
fn healthcheck(container: &Container) -> Option<Value> {
    let plan = container.health_plan.as_ref()?;
    let own = container.spec.healthcheck.as_ref();
    let own = own.filter(|own| HealthPlan::of(Some(own), None, &[]).as_ref() == Some(plan));
    let resolved = || Healthcheck {
        test: plan.test.clone(),
        interval: to_json(&plan.interval),
        timeout: to_json(&plan.timeout),
        start_period: to_json(&plan.start_period),
        start_interval: to_json(&plan.start_interval),
        retries: plan.retries.into(),
    };
    Some(json!(own.map_or_else(resolved, to_json)))
}

/// The settings that concern the host. Lists are `null` if they are empty.
fn host_config(container: &Container) -> Value {
    let (spec, resources) = (&container.spec, &container.resources);
    let ulimits: Vec<Ulimit> = to_json(&spec.ulimits);
    let mounts: Vec<Mount> = to_json(&spec.mounts);
    let mut config = json!({
        "LogConfig": log_config(&container.log_driver),
        "NetworkMode": network_mode(container),
        "PortBindings": ports(container, ""),
        "CapAdd": list(&spec.capability_add),
        "CapDrop": list(&spec.capability_drop),
        "Dns": list(&spec.dns.nameservers),
        "DnsOptions": list(&spec.dns.options),
        "DnsSearch": list(&spec.dns.search),
        "ExtraHosts": list(&extra_hosts(&spec.hosts)),
        "GroupAdd": list(&spec.groups),
        "OomScoreAdj": spec.oom_score_adj,
        "ReadonlyRootfs": spec.read_only,
        "SecurityOpt": list(&security_options(&spec.privileges)),
        "Runtime": super::runtime_name(&container.runtime),
        "CgroupnsMode": if container.cgroup_namespace { "private" } else { "host" },
        "Init": spec.init,
        "NanoCpus": resources.limits.nano_cpus,
        "Memory": resources.limits.memory_bytes,
        "MemorySwap": memory_and_swap(resources),
        "MemorySwappiness": resources.memory_swappiness,
        "PidsLimit": Some(resources.pids_limit).filter(|limit| *limit != 0),
        "Ulimits": ulimits,
        "MaskedPaths": container.paths.masked,
        "ReadonlyPaths": container.paths.read_only,
    });
    if !mounts.is_empty() {
        config["Mounts"] = json!(mounts);
    }
    if !spec.sysctls.is_empty() {
        config["Sysctls"] = json!(spec.sysctls);
    }
    config
}

/// The settings that a service cannot change.
fn fixed_host_config() -> Value {
    let mut config = json!({
        "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0},
        "ConsoleSize": [0, 0],
        "IpcMode": "private",
        "Isolation": "default",
        "ShmSize": 64 << 20,
    });
    for (value, names) in [
        (
            json!(false),
            "AutoRemove Privileged PublishAllPorts OomKillDisable",
        ),
        (
            json!(""),
            "ContainerIDFile VolumeDriver Cgroup CgroupParent PidMode UTSMode UsernsMode \
            CpusetCpus CpusetMems",
        ),
        (
            json!(0),
            "CpuShares CpuPeriod CpuQuota CpuRealtimePeriod CpuRealtimeRuntime CpuCount \
            CpuPercent BlkioWeight MemoryReservation IOMaximumIOps IOMaximumBandwidth",
        ),
        (
            Value::Null,
            "Binds VolumesFrom Links BlkioWeightDevice BlkioDeviceReadBps \
            BlkioDeviceWriteBps BlkioDeviceReadIOps BlkioDeviceWriteIOps Devices \
            DeviceCgroupRules DeviceRequests",
        ),
    ] {
        for name in names.split(' ') {
            config[name] = value.clone();
        }
    }
    config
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

/// The limit for both together. By default a container has as much swap as memory.
fn memory_and_swap(resources: &ResourceRequirements) -> i64 {
    let memory = resources.limits.memory_bytes;
    match resources.swap_bytes.unwrap_or(memory) {
        unlimited @ ..0 => unlimited,
        swap => memory.saturating_add(swap),
    }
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
    options.into_iter().flatten().collect()
}

fn log_config(driver: &LogDriver) -> Value {
    let kind = match driver.name.as_str() {
        "" => "json-file",
        name => name,
    };
    json!({"Type": kind, "Config": driver.options})
}

fn ports(container: &Container, host_ip: &str) -> BTreeMap<String, Value> {
    let entry = |port: &PortConfig| {
        (
            format!("{}/{}", port.target_port, port.protocol.api_name()),
            json!([{"HostIp": host_ip, "HostPort": port.published_port.to_string()}]),
        )
    };
    container.host_ports.iter().map(entry).collect()
}

#[cfg(test)]
mod tests;
