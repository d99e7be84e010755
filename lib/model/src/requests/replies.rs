//! Replies of the control API that are no stored object.

use alloc::{string::String, vec::Vec};

use serde::Deserialize;

use crate::agent_call::PluginFailure;
use crate::{
    id::{FileId, ServiceId},
    time::Timestamp,
    types::{FileData, UserRole},
};

/// What a user may do now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The user's role.
    pub role: UserRole,
    /// Those of the user's services that exist.
    pub services: Vec<ServiceId>,
    /// Whether it may change them although they have root on their host.
    pub allows_host_root: bool,
    /// Whether it may read their logs.
    pub allows_logs: bool,
    /// From then on the user is refused.
    pub expires_at: Timestamp,
}

/// The certificate of a user or of a TLS port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiCertificate {
    /// The certificate, PEM.
    pub cert_pem: String,
    /// The users' root, PEM.
    pub ca_pem: String,
}

/// Task counts of a service, as `service ls` shows them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ServiceCounts {
    /// The service.
    pub service: ServiceId,
    /// Tasks that run and should run.
    pub running: u64,
    /// Tasks that should run.
    pub desired: u64,
    /// Tasks that ended with exit code 0.
    pub completed: u64,
}

/// Where the tasks of a service would run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preview {
    /// The nodes that would get tasks.
    pub placed: Vec<PlacedTasks>,
    /// Number of tasks that would wait for a node or an address.
    pub waiting: u64,
    /// Why they would wait, as the error of such a task.
    pub problem: String,
    /// The nodes that can take no task, or no further one if tasks wait, by reason.
    pub refused: Vec<RefusedNodes>,
}

/// Tasks on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacedTasks {
    /// Hostname of the node.
    pub node: String,
    /// Number of tasks.
    pub tasks: u64,
}

/// Nodes that cannot take a task for the same reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusedNodes {
    /// The reason with the number of nodes, in the words of a task's error.
    pub reason: String,
    /// Hostnames of the nodes.
    pub nodes: Vec<String>,
}

/// The changes of a `secret update` or `config update`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rotation {
    /// The version with the content.
    pub file: FileId,
    /// Whether the content differs from that of the version that was current.
    pub is_new: bool,
    /// The services that had another version, by name.
    pub services: Vec<RotatedService>,
}

/// A service that gets another version of a secret or config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RotatedService {
    /// Identifier.
    pub id: ServiceId,
    /// Name.
    pub name: String,
    /// Whether it is a job, which does not run because of this.
    pub is_job: bool,
}

/// What rebalancing would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RebalancePlan {
    /// The moves in their order, without one that is in progress.
    pub moves: Vec<PlannedMove>,
    /// The services without moves, and those that may have more than are listed, by name.
    pub stays: Vec<StayingService>,
}

impl RebalancePlan {
    /// The services for which a request has an effect.
    pub fn requested(&self) -> Vec<ServiceId> {
        let waiting = self.stays.iter().filter(|it| it.waits);
        let moving = self.moves.iter().map(|it| &it.service);
        let mut ids: Vec<ServiceId> = moving
            .chain(waiting.map(|it| &it.service))
            .cloned()
            .collect();
        ids.sort();
        ids.dedup();
        ids
    }
}

/// A task that would move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedMove {
    /// Its service.
    pub service: ServiceId,
    /// Its name: `web.3`.
    pub task: String,
    /// Hostname of its node.
    pub from: String,
    /// Hostname of the node that it would move to.
    pub to: String,
}

/// Why no task of a service would move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StayingService {
    /// The service.
    pub service: ServiceId,
    /// Its name.
    pub name: String,
    /// The reason.
    pub reason: String,
    /// Whether tasks may move later, so that a request waits.
    pub waits: bool,
}

/// The leader's reply to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretReply {
    Value(FileData),
    Failure(PluginFailure),
}
