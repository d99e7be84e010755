//! Our own route that moves tasks to nodes with less load.

use serde::{Deserialize, Serialize};
use swarm_model::requests;

/// `POST`: takes a [`RebalanceRequest`], and returns a [`RebalancePlan`].
pub const PATH: &str = "/swarm.v1/services/rebalance";
/// The parameter with which nothing moves.
pub const DRY_RUN: &str = "dry-run";

/// The services to rebalance. A misspelt member is refused, because it would select all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct RebalanceRequest {
    /// Names or identifiers. None means all services.
    pub services: Vec<String>,
}

/// What is going to happen, if nothing else changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RebalancePlan {
    /// The moves in their order.
    pub moves: Vec<PlannedMove>,
    /// The other services, by name.
    pub stays: Vec<StayingService>,
}

/// A task that is to move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlannedMove {
    /// Its service.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Its name: `web.3`.
    pub task: String,
    /// Hostname of its node.
    pub from: String,
    /// Hostname of the node that it moves to.
    pub to: String,
}

/// Why no task of a service moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StayingService {
    /// The service.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Its name.
    pub name: String,
    /// The reason.
    pub reason: String,
    /// Whether tasks may move later, so that a request waits.
    pub waits: bool,
}

impl From<requests::RebalancePlan> for RebalancePlan {
    fn from(plan: requests::RebalancePlan) -> Self {
        let moves = plan.moves.into_iter().map(|it| PlannedMove {
            service_id: it.service.to_string(),
            task: it.task,
            from: it.from,
            to: it.to,
        });
        let stays = plan.stays.into_iter().map(|it| StayingService {
            service_id: it.service.to_string(),
            name: it.name,
            reason: it.reason,
            waits: it.waits,
        });
        Self {
            moves: moves.collect(),
            stays: stays.collect(),
        }
    }
}
