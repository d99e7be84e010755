//! Nodes: the API's representation, and the specification that operators change.

use swarm_derive::docker;
use swarm_model::types::{self, Labels};

use crate::{
    HttpError,
    json::convert::{self, Struct, ToJson, to_json},
    swarm::{
        service::Version,
        task_spec::{Platform, Resources, resources},
    },
};

/// The path of our own that passes a step of `import docker` to a node.
pub fn import_path(node: &str) -> String {
    format!("/swarm.v1/nodes/{node}/import")
}

/// A node.
#[docker(output_only, types::Node)]
pub struct Node {
    /// Identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// Version.
    #[core(meta.version)]
    pub version: Version,
    /// When it was created.
    #[core(meta.created_at)]
    pub created_at: String,
    /// When it was last changed.
    #[core(meta.updated_at)]
    pub updated_at: String,
    /// The operator's specification.
    pub spec: NodeSpec,
    /// The agent's report about its host.
    #[or_default]
    pub description: NodeDescription,
    /// The observed state.
    pub status: NodeStatus,
    /// Only for managers.
    #[omitempty]
    #[core(manager)]
    pub manager_status: Option<ManagerStatus>,
}

/// The operator's specification.
#[docker(omitempty, types::NodeSpec)]
pub struct NodeSpec {
    /// Name. It is usually empty.
    #[core(annotations.name)]
    pub name: String,
    /// Labels.
    #[no_omitempty]
    #[core(annotations.labels)]
    pub labels: Labels,
    /// `worker` or `manager`.
    #[required]
    pub role: String,
    /// `active`, `pause` or `drain`.
    #[required]
    pub availability: String,
}

/// The agent's report about its host.
#[docker(output_only, types::NodeDescription)]
pub struct NodeDescription {
    /// Hostname.
    #[omitempty]
    pub hostname: String,
    /// Operating system and architecture.
    pub platform: Platform,
    /// CPUs, memory, and what the operator has named.
    #[core(self)]
    pub resources: Resources,
    /// Version and labels of the agent.
    #[core(self)]
    pub engine: Engine,
    /// Facts about the node's certificate.
    #[serde(rename = "TLSInfo")]
    #[core(tls)]
    pub tls_info: TlsInfo,
    /// The addresses that policies count as the node's. Docker has no such member.
    #[omitempty]
    pub addresses: Vec<String>,
    /// What tasks may ask for by label. Docker has no such member.
    #[omitempty]
    pub devices: DeviceOffer,
}

/// The devices and privileges that a node allows.
#[docker(omitempty, output_only, types::DeviceOffer)]
pub struct DeviceOffer {
    /// Whether tasks may be privileged.
    pub privileged: bool,
    /// Paths and CDI names.
    pub allowed: Vec<String>,
    /// Those of them, and the CDI devices among the generic resources, that the host lacks now.
    pub missing: Vec<String>,
}

/// Version and labels of an agent.
#[docker(omitempty)]
pub struct Engine {
    /// Version.
    pub engine_version: String,
    /// Labels.
    pub labels: Labels,
    /// The built-in drivers and the plugins.
    pub plugins: Vec<Plugin>,
}

/// A plugin.
#[docker]
pub struct Plugin {
    /// Type: `Log`, `Network` or `Volume`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Name.
    pub name: String,
}

/// The trusted root and the issuer of the certificate.
#[docker(omitempty, output_only, types::NodeTls)]
pub struct TlsInfo {
    /// The trusted root certificate, PEM.
    pub trust_root: String,
    /// Subject of the issuer, DER in base64.
    #[core(issuer_subject)]
    pub cert_issuer_subject: String,
    /// Public key of the issuer, DER in base64.
    #[core(issuer_public_key)]
    pub cert_issuer_public_key: String,
}

/// Observed state.
#[docker(omitempty, output_only, types::NodeStatus)]
pub struct NodeStatus {
    /// State: `ready`, `down`, ...
    pub state: String,
    /// Reason for the state.
    pub message: String,
    /// Address.
    #[or_default]
    pub addr: String,
}

/// Status of a manager.
#[docker(omitempty, output_only, types::ManagerStatus)]
pub struct ManagerStatus {
    /// Whether it is the leader.
    pub leader: bool,
    /// Reachability: `reachable`, ...
    pub reachability: String,
    /// Address at which other nodes reach it.
    pub addr: String,
}

impl ToJson<Resources, Struct> for types::NodeDescription {
    fn to_json(&self) -> Resources {
        resources(self.resources, &self.generic_resources)
    }
}

impl ToJson<Engine, Struct> for types::NodeDescription {
    fn to_json(&self) -> Engine {
        let all = swarm_model::drivers::with_built_in(&self.plugins);
        let kinds = [
            ("Log", all.log),
            ("Network", all.network),
            ("Volume", all.volume),
        ];
        let plugins = kinds.into_iter().flat_map(|(kind, names)| {
            names.into_iter().map(move |name| Plugin {
                kind: kind.to_owned(),
                name,
            })
        });
        Engine {
            engine_version: self.engine_version.clone(),
            labels: self.engine_labels.clone(),
            plugins: plugins.collect(),
        }
    }
}

impl Node {
    /// Makes the API's representation of a node.
    pub fn from_core(node: &types::Node) -> Self {
        to_json(node)
    }
}

impl NodeSpec {
    /// Converts the request to a core specification.
    pub fn into_core(self) -> Result<types::NodeSpec, HttpError> {
        convert::new(self)
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{Availability, Role};

    use super::*;

    #[test]
    fn invalid_roles_and_availabilities_have_dockers_messages() {
        let spec = |role: &str, availability: &str| NodeSpec {
            role: role.to_owned(),
            availability: availability.to_owned(),
            ..NodeSpec::default()
        };
        let good = spec("Manager", "drain").into_core().unwrap();
        assert_eq!(
            (good.role, good.availability),
            (Role::Manager, Availability::Drain)
        );
        let refusal = |spec: NodeSpec| spec.into_core().unwrap_err().to_string();
        assert_eq!(refusal(spec("foo", "active")), "invalid Role: \"foo\"");
        assert_eq!(
            refusal(spec("worker", "foo")),
            "invalid Availability: \"foo\""
        );
    }
}
