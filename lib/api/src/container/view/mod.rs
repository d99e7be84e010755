//! The API's two representations of a container: the entry in a list, and the inspection.

mod config;
mod host_config;
mod network;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_derive::docker;
use swarm_model::{
    health_check::Probe,
    standalone::ANONYMOUS_VOLUME_LABEL,
    time::Timestamp,
    types::{Labels, MountKind},
};

pub(crate) use self::network::{exposed_ports, published_ports};
use crate::{
    container::{Container, ContainerMount, ContainerState, Phase, create::bind_mode},
    json::{rfc3339, unix_seconds},
    version::ApiVersion,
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
    /// The primary network, or `container:ID`.
    pub network_mode: String,
    /// Annotations for the OCI runtime.
    pub annotations: Labels,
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
            ports: network::summary_ports(container),
            labels: container.labels.clone(),
            state: container.state_name().to_owned(),
            status: container.status_text(now),
            host_config: SummaryHostConfig {
                network_mode: network::mode(container),
                annotations: container
                    .standalone
                    .as_ref()
                    .map_or_default(|it| it.request.host_config.annotations.clone()),
            },
            network_settings: NetworkSettings {
                networks: network::networks(container, crate::version::CURRENT),
            },
            mounts: mounts(container),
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

/// The fields of two objects. Those of the second win.
fn merged(mut object: Value, more: Value) -> Value {
    if let (Value::Object(object), Value::Object(more)) = (&mut object, more) {
        object.extend(more);
    }
    object
}

fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// Empty lists are `null`.
fn list(values: &[String]) -> Value {
    json!(Some(values).filter(|values| !values.is_empty()))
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
        "RestartCount": container.standalone.as_ref().map_or(0, |it| it.restart_count),
        "Driver": "overlayfs",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": container.apparmor_profile,
        "ExecIDs": null,
        "HostConfig": host_config::shown(container),
        "GraphDriver": {"Name": "overlayfs", "Data": null},
        "Mounts": mounts(container),
        "Config": config::shown(container, version),
        "NetworkSettings": network::settings(container, version),
    })
}

/// The mounts, with the modes that Docker shows for those of a standalone container.
fn mounts(container: &Container) -> Vec<ContainerMount> {
    let mut mounts = container.mounts.clone();
    let Some(standalone) = &container.standalone else {
        return mounts;
    };
    for shown in &mut mounts {
        let is_anonymous = container.spec.mounts.iter().any(|mount| {
            matches!(&mount.kind, MountKind::Volume(volume)
                if volume.source == shown.name && volume.labels.contains_key(ANONYMOUS_VOLUME_LABEL))
        });
        let mode = bind_mode(&standalone.request.host_config, &shown.destination);
        if let Some(mode) = mode.or_else(|| is_anonymous.then_some("")) {
            mode.clone_into(&mut shown.mode);
        }
    }
    mounts
}

fn state(container: &Container) -> Value {
    let (pid, started_at, finished_at) = match container.state {
        ContainerState::Created => (0, Timestamp::default(), Timestamp::default()),
        ContainerState::Running { pid, started_at } => (pid, started_at, Timestamp::default()),
        ContainerState::Exited {
            started_at,
            finished_at,
            ..
        } => (0, started_at, finished_at),
    };
    let mut state = json!({
        "Status": container.state_name(),
        "Running": container.is_active(),
        "Paused": container.phase() == Phase::Paused,
        "Restarting": container.phase() == Phase::Restarting,
        "OOMKilled": container.oom_killed,
        "Dead": container.phase() == Phase::Dead,
        "Pid": pid,
        "ExitCode": container.exit_code(),
        "Error": container.failure().map_or(&container.error, |(_, reason)| reason),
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

#[cfg(test)]
mod tests;
