//! The API's two representations of a container: the entry in a list, and the inspection.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_core::{
    model::{Labels, LogDriver, PortConfig},
    time::Timestamp,
    worker::Probe,
};
use swarm_derive::docker;

use crate::{
    container::{Container, ContainerMount, ContainerNetwork, ContainerState},
    container_spec::{Healthcheck, Ulimit},
    fields::show,
    json::{rfc3339, unix_seconds},
    words::Word as _,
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
}

impl SummaryPort {
    fn new(port: &PortConfig) -> Self {
        Self {
            ip: String::from("0.0.0.0"),
            private_port: port.target_port,
            public_port: port.published_port,
            kind: port.protocol.word().to_owned(),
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
    container.node_network.word().to_owned()
}

/// Makes `NetworkSettings.Networks`.
fn networks(container: &Container) -> BTreeMap<String, Value> {
    let entry = |network: &ContainerNetwork| {
        let gateway = network.gateway.map(|gateway| gateway.to_string());
        let aliases = Some(&network.aliases).filter(|aliases| !aliases.is_empty());
        let value = json!({
            "IPAMConfig": {"IPv4Address": network.address.to_string()},
            "Links": null,
            "Aliases": aliases,
            "MacAddress": network.mac_address,
            "DriverOpts": null,
            "GwPriority": 0,
            "NetworkID": network.network_id,
            "EndpointID": "",
            "Gateway": gateway.unwrap_or_default(),
            "IPAddress": network.address.to_string(),
            "IPPrefixLen": network.prefix_len,
            "IPv6Gateway": "",
            "GlobalIPv6Address": "",
            "GlobalIPv6PrefixLen": 0,
            "DNSNames": null,
        });
        (network.network.clone(), value)
    };
    if container.networks.is_empty() {
        let value = json!({"NetworkID": "", "EndpointID": "", "Gateway": "", "IPAddress": "", "IPPrefixLen": 0});
        return [(network_mode(container), value)].into();
    }
    container.networks.iter().map(entry).collect()
}

/// Makes the answer to `/containers/{id}/json`, with the fields that clients read for a task's container.
pub fn inspect(container: &Container) -> Value {
    let (path, arguments) = container
        .command
        .split_first()
        .map_or(("", &[][..]), |(path, rest)| (path.as_str(), rest));
    json!({
        "Id": container.id,
        "Created": rfc3339(container.created_at),
        "Path": path,
        "Args": arguments,
        "State": state(container),
        "Image": container.image_id,
        "LogPath": container.log_path,
        "Name": format!("/{}", container.name),
        "RestartCount": 0,
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": container.apparmor_profile,
        "ExecIDs": null,
        "HostConfig": host_config(container),
        "Mounts": container.mounts,
        "Config": config(container),
        "NetworkSettings": {
            "SandboxID": "",
            "Ports": ports(container),
            "Networks": networks(container),
        },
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
        "OOMKilled": false,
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
fn config(container: &Container) -> Value {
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
        "Env": spec.env,
        "Cmd": container.command,
        "Image": container.image,
        "Volumes": null,
        "WorkingDir": spec.dir,
        "Entrypoint": null,
        "Labels": container.labels,
        "StopSignal": spec.stop_signal,
    });
    if let Some(plan) = &container.health_plan {
        config["Healthcheck"] = json!(Healthcheck {
            test: plan.test.clone(),
            interval: show(&plan.interval),
            timeout: show(&plan.timeout),
            start_period: show(&plan.start_period),
            start_interval: show(&plan.start_interval),
            retries: plan.retries.into(),
        });
    }
    config
}

/// The settings that concern the host. Lists are `null` if they are empty.
fn host_config(container: &Container) -> Value {
    let (spec, resources) = (&container.spec, &container.resources);
    let list = |values: &[String]| json!(Some(values).filter(|values| !values.is_empty()));
    let ulimits: Vec<Ulimit> = show(&spec.ulimits);
    // `address name...` is `name:address` here.
    let hosts = spec.hosts.iter().filter_map(|line| {
        let (address, names) = line.split_once(' ')?;
        let name = names.split_whitespace().next()?;
        Some(format!("{name}:{address}"))
    });
    json!({
        "Binds": null,
        "LogConfig": log_config(&container.log_driver),
        "NetworkMode": network_mode(container),
        "PortBindings": ports(container),
        "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0},
        "AutoRemove": false,
        "CapAdd": list(&spec.capability_add),
        "CapDrop": list(&spec.capability_drop),
        "Dns": list(&spec.dns.nameservers),
        "DnsOptions": list(&spec.dns.options),
        "DnsSearch": list(&spec.dns.search),
        "ExtraHosts": list(&hosts.collect::<Vec<_>>()),
        "GroupAdd": list(&spec.groups),
        "OomScoreAdj": spec.oom_score_adj,
        "Privileged": false,
        "ReadonlyRootfs": spec.read_only,
        "Sysctls": spec.sysctls,
        "Runtime": crate::info::runtime_name(&container.runtime),
        "CgroupnsMode": if container.cgroup_namespace { "private" } else { "host" },
        "Init": spec.init,
        "NanoCpus": resources.limits.nano_cpus,
        "Memory": resources.limits.memory_bytes,
        "MemorySwap": resources.swap_bytes.unwrap_or_default(),
        "MemorySwappiness": resources.memory_swappiness,
        "PidsLimit": Some(resources.pids_limit).filter(|limit| *limit != 0),
        "Ulimits": ulimits,
    })
}

fn log_config(driver: &LogDriver) -> Value {
    let kind = match driver.name.as_str() {
        "" => "json-file",
        name => name,
    };
    json!({"Type": kind, "Config": driver.options})
}

fn ports(container: &Container) -> BTreeMap<String, Value> {
    let entry = |port: &PortConfig| {
        (
            format!("{}/{}", port.target_port, port.protocol.word()),
            json!([{"HostIp": "0.0.0.0", "HostPort": port.published_port.to_string()}]),
        )
    };
    container.host_ports.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use swarm_core::model::NodeNetwork;

    use super::*;

    #[test]
    fn a_container_shows_the_network_of_its_node_that_it_uses() {
        for (network, name) in [
            (NodeNetwork::Bridge, "bridge"),
            (NodeNetwork::Host, "host"),
            (NodeNetwork::None, "none"),
        ] {
            let container = Container {
                node_network: network,
                ..Container::default()
            };
            let shown = inspect(&container);
            assert_eq!(shown["HostConfig"]["NetworkMode"], name);
            assert!(
                shown["NetworkSettings"]["Networks"][name].is_object(),
                "{shown}"
            );
            let listed = ContainerSummary::from_container(&container, Timestamp(1));
            assert_eq!(listed.host_config.network_mode, name);
        }
    }

    #[test]
    fn the_settings_of_a_service_are_those_of_its_container() {
        let mut container = Container::default();
        container.spec.capability_add = vec![String::from("CAP_NET_ADMIN")];
        container.spec.hosts = vec![String::from("1.2.3.4 db database")];
        container.resources.limits.memory_bytes = 5 << 20;
        let shown = &inspect(&container)["HostConfig"];
        assert_eq!(shown["CapAdd"], json!(["CAP_NET_ADMIN"]));
        assert_eq!(shown["CapDrop"], Value::Null);
        assert_eq!(shown["ExtraHosts"], json!(["db:1.2.3.4"]));
        assert_eq!(shown["Memory"], 5 << 20);
    }
}
