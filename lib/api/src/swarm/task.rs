//! The API's representation of a task.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_derive::docker;
use swarm_model::{
    id::NetworkId,
    types::{self, Labels},
};

use crate::{
    json::convert::to_json,
    swarm::{
        endpoint::PortConfig,
        service::Version,
        task_network::SwarmNetwork,
        task_spec::{GenericResource, TaskSpec},
    },
};

/// A task.
#[docker(output_only, types::Task)]
pub struct Task {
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
    /// Always empty, because only services and containers have labels.
    #[core(none)]
    pub labels: Labels,
    /// The specification that was copied from the service.
    pub spec: TaskSpec,
    /// The service.
    #[serde(rename = "ServiceID")]
    #[omitempty]
    #[core(service)]
    pub service_id: String,
    /// Slot of a replicated service. Missing for a global one.
    #[omitempty]
    pub slot: u64,
    /// The node, once the scheduler has chosen one.
    #[serde(rename = "NodeID")]
    #[omitempty]
    #[core(node)]
    pub node_id: String,
    /// The observed state.
    pub status: TaskStatus,
    /// The state that the task should reach.
    #[omitempty]
    pub desired_state: String,
    /// Addresses on networks.
    #[omitempty]
    #[core(none)]
    pub networks_attachments: Vec<NetworkAttachment>,
    /// The user-defined resources that the scheduler has given to the task.
    #[omitempty]
    pub generic_resources: Vec<GenericResource>,
    /// Number of the job's run that the task belongs to.
    #[omitempty]
    pub job_iteration: Option<Version>,
    /// Whether it tries a release beside its slot's task. Docker has no such member.
    #[omitempty]
    #[core(is_canary)]
    pub canary: bool,
    /// Always `null`, because cluster volumes are not supported.
    #[core(none)]
    pub volumes: Option<Value>,
}

/// What is known about a task.
#[docker(omitempty, output_only, types::TaskStatus)]
pub struct TaskStatus {
    /// When the state was observed.
    #[no_omitempty]
    pub timestamp: String,
    /// The state.
    pub state: String,
    /// Explanation for users.
    pub message: String,
    /// Why the task failed or waits.
    pub err: String,
    /// The parts of `Err`, for programs. Docker has no such member.
    pub conditions: Vec<TaskCondition>,
    /// The task's container.
    #[core(container)]
    pub container_status: Option<ContainerStatus>,
    /// Ports that are published only on the task's node.
    #[no_omitempty]
    #[core(self)]
    pub port_status: PortStatus,
}

/// One reason for which a task waits or has failed.
#[docker(output_only, types::Condition)]
pub struct TaskCondition {
    /// The name of a [`types::ConditionKind`].
    pub kind: String,
    /// Its beginning, or the zero time.
    pub since: String,
}

/// The container of a task.
#[docker(output_only, types::ContainerStatus)]
pub struct ContainerStatus {
    /// Identifier.
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    /// Process identifier.
    #[serde(rename = "PID")]
    pub pid: u32,
    /// Exit code.
    pub exit_code: i32,
}

/// Ports that are published only on the task's node.
#[docker(omitempty, output_only, types::TaskStatus)]
pub struct PortStatus {
    /// The ports.
    #[core(host_ports)]
    pub ports: Vec<PortConfig>,
}

/// A task's address on one network.
#[docker]
pub struct NetworkAttachment {
    /// The network.
    pub network: SwarmNetwork,
    /// `address/prefix`; missing if the node allocates it.
    #[omitempty]
    pub addresses: Vec<String>,
}

impl Task {
    /// Makes the API's representation of a task. Networks that no longer exist are shown only by
    /// their identifier.
    pub fn from_core(task: &types::Task, networks: &BTreeMap<NetworkId, types::Network>) -> Self {
        let removed = |id: &NetworkId| types::Network {
            id: id.clone(),
            ..types::Network::default()
        };
        let attachment = |attachment: &types::Attachment| NetworkAttachment {
            network: networks.get(&attachment.network).map_or_else(
                || SwarmNetwork::from_core(&removed(&attachment.network)),
                SwarmNetwork::from_core,
            ),
            addresses: attachment.cidrs().collect(),
        };
        Self {
            networks_attachments: task.attachments.iter().map(attachment).collect(),
            ..to_json(task)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::ZERO_TIME;

    #[test]
    fn a_task_shows_the_resources_that_it_was_given() {
        let (kind, name) = (String::from("GPU"), String::from("a"));
        let task = types::Task {
            generic_resources: vec![types::GenericResource::Named { kind, name }],
            ..types::Task::default()
        };
        let shown = serde_json::json!(Task::from_core(&task, &BTreeMap::new()));
        let gpu = serde_json::json!([{"NamedResourceSpec": {"Kind": "GPU", "Value": "a"}}]);
        assert_eq!(shown["GenericResources"], gpu);
    }

    /// Clients in Go refuse the whole list if a single time is no time.
    #[test]
    fn a_task_on_a_removed_network_has_valid_times() {
        let task = types::Task {
            attachments: vec![types::Attachment::default()],
            ..types::Task::default()
        };
        let shown = Task::from_core(&task, &BTreeMap::new());
        let network = &shown.networks_attachments[0].network;
        assert_eq!([&network.created_at, &network.updated_at], [ZERO_TIME; 2]);
    }
}
