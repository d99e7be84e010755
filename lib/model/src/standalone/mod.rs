//! Standalone containers: those of `docker run`, which belong to no task. Nothing here is
//! replicated. The agent of the container's node stores these types and makes these decisions.

pub mod links;
pub mod networking;
pub mod restart;
pub mod runtime;

use alloc::{string::String, vec::Vec};

use self::{
    networking::{Networking, PortBinding},
    restart::RestartPolicy,
    runtime::RuntimeOptions,
};
use crate::types::{ContainerSpec, LogDriver, Protocol, ResourceRequirements};

/// The label of a volume whose name was generated. It is Docker's.
pub const ANONYMOUS_VOLUME_LABEL: &str = "com.docker.volume.anonymous";

/// What a user asks of a standalone container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    /// The settings that a task has, too.
    pub spec: ContainerSpec,
    /// Its limits.
    pub resources: ResourceRequirements,
    /// `None` for the node's default.
    pub log_driver: Option<LogDriver>,
    /// The settings of its process that no task has.
    pub runtime: RuntimeOptions,
    /// Its networks and published ports.
    pub networking: Networking,
    /// The ports that it exposes besides those of its image.
    pub exposed_ports: Vec<(u16, Protocol)>,
    /// Whether every exposed port is published (`-P`).
    pub publish_all: bool,
    /// When it is started again.
    pub restart: RestartPolicy,
    /// Whether it is removed when it exits (`--rm`).
    pub auto_remove: bool,
    /// The containers whose mounts it gets.
    pub volumes_from: Vec<VolumesFrom>,
}

impl Definition {
    /// For `-P`: publishes each exposed port that has no binding yet on an ephemeral port.
    /// `of_image` are the image's, as `80/tcp`.
    pub fn publish_exposed(&mut self, of_image: &[String]) {
        if !self.publish_all {
            return;
        }
        let of_image = of_image.iter().filter_map(|text| parse_port(text));
        let ports = &mut self.networking.ports;
        for (target, protocol) in self.exposed_ports.iter().copied().chain(of_image) {
            let is_same = |port: &PortBinding| (port.target, port.protocol) == (target, protocol);
            if protocol != Protocol::Sctp && !ports.iter().any(is_same) {
                ports.push(PortBinding {
                    target,
                    protocol,
                    host_address: None,
                    host_ports: None,
                });
            }
        }
    }
}

/// Reads `80/tcp`, or `80` for the same.
pub fn parse_port(text: &str) -> Option<(u16, Protocol)> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, ""));
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "" | "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        "sctp" => Protocol::Sctp,
        _ => return None,
    };
    Some((number.parse().ok().filter(|port| *port != 0)?, protocol))
}

/// One `--volumes-from`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumesFrom {
    /// Name or identifier.
    pub container: String,
    /// Whether all of its mounts become read-only.
    pub read_only: bool,
}
