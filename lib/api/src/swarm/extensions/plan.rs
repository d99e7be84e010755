//! Our own route that says what a deployment would do.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_model::requests::DeploymentPlan;
pub use swarm_model::requests::{PlanAction, PlanKind, PlanRefusal, PlanStep, RefusedField};

/// `POST`: takes a [`PlanRequest`], and returns a [`Plan`]. It is no parameter of the routes that
/// deploy, because an older server would ignore that.
pub const PATH: &str = "/swarm.v1/plan";

/// `POST`: takes a [`BoundDeployment`], makes its changes, and returns a [`Plan`] that has at most a
/// refusal. An older server, which would ignore a token, lacks the path.
pub const APPLY_PATH: &str = "/swarm.v1/plan/apply";

/// The members of a service whose changes the managers describe.
const DESCRIBED: [&str; 14] = [
    "EndpointSpec.Ports",
    "Labels",
    "Mode",
    "TaskTemplate.ContainerSpec.Configs",
    "TaskTemplate.ContainerSpec.Env",
    "TaskTemplate.ContainerSpec.Image",
    "TaskTemplate.ContainerSpec.Labels",
    "TaskTemplate.ContainerSpec.Mounts",
    "TaskTemplate.ContainerSpec.Secrets",
    "TaskTemplate.Networks",
    "TaskTemplate.Resources.Limits.MemoryBytes",
    "TaskTemplate.Resources.Limits.NanoCPUs",
    "TaskTemplate.Resources.Reservations.MemoryBytes",
    "TaskTemplate.Resources.Reservations.NanoCPUs",
];

/// The bodies of a deployment's requests. Services may name the networks, secrets and configs here,
/// which have no identifiers yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct PlanRequest {
    /// The names of the services to remove.
    pub remove: Vec<String>,
    /// The networks to create.
    pub networks: Vec<Value>,
    /// The secrets to create or update.
    pub secrets: Vec<Value>,
    /// The configs to create or update.
    pub configs: Vec<Value>,
    /// The services to create or update, in that order.
    pub services: Vec<PlanService>,
    /// Whether the reply may leave out the steps of services, which cost the most.
    pub checks_only: bool,
}

/// A deployment that does exactly what its plan has shown, or nothing.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct BoundDeployment {
    /// The plan's token.
    pub token: String,
    /// The request that the plan was made for.
    pub request: PlanRequest,
    /// New values of the header `X-Registry-Auth`, by the names of services.
    #[debug(skip)]
    pub registry_auth: BTreeMap<String, String>,
}

/// A service, which its name identifies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct PlanService {
    /// Its specification.
    pub spec: Value,
    /// Whether it returns to its previous specification instead.
    pub rollback: bool,
}

/// What would happen, if nothing else changes and every task starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plan {
    /// Whether any step has another action than `keep`.
    pub changed: bool,
    /// A step for each object, in the order of the requests.
    pub steps: Vec<PlanStep>,
    /// What the plan does not cover.
    pub notes: Vec<String>,
    /// The first request that would fail. There are no steps then.
    pub refusal: Option<PlanRefusal>,
    /// The token with which a deployment or a rollback does exactly this.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token: String,
    /// The release that a rollback returns to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
}

impl From<DeploymentPlan> for Plan {
    fn from(plan: DeploymentPlan) -> Self {
        Self {
            changed: plan
                .steps
                .iter()
                .any(|step| step.action != PlanAction::Keep),
            notes: Vec::from_iter(plan.note()),
            steps: plan.steps,
            refusal: plan.refusal,
            token: plan.token,
            restores: plan.restores,
        }
    }
}

/// The line with those of a service's changed members that no other line describes.
pub fn other_changes(mut paths: Vec<String>) -> Option<String> {
    paths.retain(|path| !DESCRIBED.iter().any(|it| path.starts_with(it)));
    (!paths.is_empty()).then(|| format!("changed: {}", paths.join(", ")))
}
