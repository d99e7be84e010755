//! The specification of a service's tasks: resources, restart policy, placement and networks.

use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::types;

use crate::{
    HttpError,
    container::spec::ContainerSpec,
    json::{
        convert::{self, FromJson, Struct, ToJson, set_from_json, to_json},
        enum_names::EnumName as _,
    },
    network::local,
};

/// The specification of a service's tasks.
#[docker(omitempty, types::TaskSpec)]
pub struct TaskSpec {
    /// The container. Clients fail if it is missing.
    #[core(container)]
    pub container_spec: Option<ContainerSpec>,
    /// Limits and reservations.
    pub resources: Option<ResourceRequirements>,
    /// Whether a task is replaced when it ends.
    #[core(restart)]
    pub restart_policy: Option<RestartPolicy>,
    /// On which nodes tasks may run.
    pub placement: Option<Placement>,
    /// Networks. Among them may be one of the node itself, see [`crate::network::local`].
    #[core(self)]
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Log driver of the tasks.
    pub log_driver: Option<LogDriver>,
    /// A counter. Changing it replaces all tasks.
    #[no_omitempty]
    pub force_update: u64,
    /// Runtime: `container`. It is shown for services and omitted for tasks.
    #[core(none)]
    pub runtime: String,
}

/// A log driver and its options.
#[docker(omitempty, types::LogDriver)]
pub struct LogDriver {
    /// Name of the driver. Empty means the node's default.
    pub name: String,
    /// Its options.
    pub options: BTreeMap<String, String>,
}

/// Limits and reservations.
#[docker(omitempty, types::ResourceRequirements)]
pub struct ResourceRequirements {
    /// Limits that the kernel enforces.
    #[core(self)]
    pub limits: Option<Limits>,
    /// Amounts that the scheduler reserves on the node.
    #[core(self)]
    pub reservations: Option<Resources>,
    /// Swap space in bytes, beside the memory limit. -1 means no limit.
    pub swap_bytes: Option<i64>,
    /// How readily the kernel moves the task's memory to the swap space, from 0 to 100.
    pub memory_swappiness: Option<i64>,
}

/// Limits that the kernel enforces.
#[docker(omitempty)]
#[derive(Copy)]
pub struct Limits {
    /// CPU time in billionths of a core.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Maximal number of processes.
    pub pids: i64,
}

/// What a node has, or what is reserved for a task.
#[docker(omitempty)]
pub struct Resources {
    /// CPU time in billionths of a core.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// User-defined resources, such as GPUs.
    pub generic_resources: Vec<GenericResource>,
}

/// A user-defined resource. Only one field is set.
#[docker(omitempty)]
pub struct GenericResource {
    /// A specific item, by its name.
    pub named_resource_spec: Option<Quantity<String>>,
    /// A number of items.
    pub discrete_resource_spec: Option<Quantity<i64>>,
}

/// An amount or an item of a user-defined resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Quantity<T> {
    /// Kind of the resource, for example `GPU`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// The number of items, or the name of the item.
    pub value: T,
}

/// Core stores the number of processes in a separate field.
impl ToJson<Limits, Struct> for types::ResourceRequirements {
    fn to_json(&self) -> Limits {
        Limits {
            nano_cpus: self.limits.nano_cpus,
            memory_bytes: self.limits.memory_bytes,
            pids: self.pids_limit,
        }
    }
}

impl FromJson<Limits, Struct> for types::ResourceRequirements {
    fn set_from_json(&mut self, json: Limits) -> Result<(), HttpError> {
        self.pids_limit = json.pids;
        self.limits = types::Resources {
            nano_cpus: json.nano_cpus,
            memory_bytes: json.memory_bytes,
        };
        Ok(())
    }
}

/// Core stores user-defined resources in a separate field.
impl ToJson<Resources, Struct> for types::ResourceRequirements {
    fn to_json(&self) -> Resources {
        resources(self.reservations, &self.generic_reservations)
    }
}

impl FromJson<Resources, Struct> for types::ResourceRequirements {
    fn set_from_json(&mut self, json: Resources) -> Result<(), HttpError> {
        self.reservations = types::Resources {
            nano_cpus: json.nano_cpus,
            memory_bytes: json.memory_bytes,
        };
        set_from_json(&mut self.generic_reservations, json.generic_resources)
    }
}

/// Amounts and user-defined resources together.
pub(crate) fn resources(
    amounts: types::Resources,
    generic: &Vec<types::GenericResource>,
) -> Resources {
    Resources {
        nano_cpus: amounts.nano_cpus,
        memory_bytes: amounts.memory_bytes,
        generic_resources: to_json(generic),
    }
}

impl ToJson<GenericResource, Struct> for types::GenericResource {
    fn to_json(&self) -> GenericResource {
        match self.clone() {
            Self::Named { kind, name } => GenericResource {
                named_resource_spec: Some(Quantity { kind, value: name }),
                ..GenericResource::default()
            },
            Self::Counted { kind, count } => GenericResource {
                discrete_resource_spec: Some(Quantity { kind, value: count }),
                ..GenericResource::default()
            },
        }
    }
}

impl FromJson<GenericResource, Struct> for types::GenericResource {
    fn set_from_json(&mut self, json: GenericResource) -> Result<(), HttpError> {
        *self = match (json.named_resource_spec, json.discrete_resource_spec) {
            (Some(Quantity { kind, value }), None) => Self::Named { kind, name: value },
            (None, Some(Quantity { kind, value })) => Self::Counted { kind, count: value },
            (None, None) | (Some(_), Some(_)) => {
                return Err(HttpError::invalid(
                    "a generic resource has either a name or a number",
                ));
            }
        };
        Ok(())
    }
}

impl From<types::GenericResource> for GenericResource {
    fn from(core: types::GenericResource) -> Self {
        to_json(&core)
    }
}

impl GenericResource {
    /// The kind, for example `GPU`.
    pub fn kind(&self) -> &str {
        let counted = self.discrete_resource_spec.as_ref();
        let named = self.named_resource_spec.as_ref();
        let kind = counted.map(|counted| &counted.kind);
        kind.or_else(|| named.map(|named| &named.kind))
            .map_or("", String::as_str)
    }
}

/// Whether a task is replaced when it ends.
#[docker(omitempty, types::RestartPolicy)]
pub struct RestartPolicy {
    /// `any`, `on-failure` or `none`.
    pub condition: String,
    /// Delay before the replacement starts, in nanoseconds.
    #[range(0.., "TaskSpec: restart-delay cannot be negative")]
    #[left_out(delay_left_out)]
    pub delay: Option<i64>,
    /// Maximal number of restarts. 0 means no limit.
    pub max_attempts: Option<u64>,
    /// The period in which restarts are counted, in nanoseconds.
    #[range(0.., "TaskSpec: restart-window cannot be negative")]
    #[unless_empty]
    #[left_out(window_left_out)]
    pub window: Option<i64>,
}

/// On which nodes tasks may run.
#[docker(omitempty, types::Placement)]
pub struct Placement {
    /// Expressions that a node must satisfy.
    pub constraints: Vec<String>,
    /// How tasks are spread over the nodes.
    #[core(spread)]
    pub preferences: Vec<Preference>,
    /// Maximal number of the service's tasks per node.
    pub max_replicas: u64,
    /// Platforms that the tasks can run on.
    pub platforms: Vec<Platform>,
}

/// A placement preference.
#[docker]
pub struct Preference {
    /// The only kind of preference.
    pub spread: SpreadOver,
}

/// Spreads tasks evenly over the values of a label.
#[docker]
pub struct SpreadOver {
    /// The label, for example `node.labels.zone`.
    pub spread_descriptor: String,
}

impl ToJson<Preference, Struct> for String {
    fn to_json(&self) -> Preference {
        Preference {
            spread: SpreadOver {
                spread_descriptor: self.clone(),
            },
        }
    }
}

impl FromJson<Preference, Struct> for String {
    fn set_from_json(&mut self, json: Preference) -> Result<(), HttpError> {
        *self = json.spread.spread_descriptor;
        Ok(())
    }
}

/// Operating system and architecture.
#[docker(omitempty, types::Platform)]
pub struct Platform {
    /// Architecture.
    pub architecture: String,
    /// Operating system.
    #[serde(rename = "OS")]
    pub os: String,
}

/// A requested attachment to a network.
#[docker(omitempty, types::NetworkAttachmentConfig)]
pub struct NetworkAttachmentConfig {
    /// In requests the name or identifier of the network, in responses its identifier.
    #[no_omitempty]
    #[core(network)]
    pub target: String,
    /// Additional DNS names of the service on this network.
    pub aliases: Vec<String>,
    /// Options of the interface in the container.
    pub driver_opts: BTreeMap<String, String>,
}

/// Core stores a network of the node itself apart from those of the swarm.
impl ToJson<Vec<NetworkAttachmentConfig>, Struct> for types::TaskSpec {
    fn to_json(&self) -> Vec<NetworkAttachmentConfig> {
        let of_node = self.node_network.map(|network| NetworkAttachmentConfig {
            target: local::id(network),
            ..NetworkAttachmentConfig::default()
        });
        let mut shown: Vec<NetworkAttachmentConfig> = to_json(&self.networks);
        shown.extend(of_node);
        shown
    }
}

impl FromJson<Vec<NetworkAttachmentConfig>, Struct> for types::TaskSpec {
    fn set_from_json(&mut self, json: Vec<NetworkAttachmentConfig>) -> Result<(), HttpError> {
        for attachment in json {
            let Some(network) = local::find(&attachment.target) else {
                self.networks.push(convert::new(attachment)?);
                continue;
            };
            if !attachment.aliases.is_empty() || !attachment.driver_opts.is_empty() {
                let name = network.api_name();
                let text = format!("network {name} has neither aliases nor options for services");
                return Err(HttpError::invalid_argument(text));
            }
            if self.node_network.replace(network).is_some() {
                let text = "a service can use only one of the networks bridge, host and none";
                return Err(HttpError::invalid_argument(text));
            }
        }
        Ok(())
    }
}
