//! Our own routes for the history of a stack and its rollback, and a service's trial.

use serde::{Deserialize, Serialize};
use swarm_derive::docker;
use swarm_model::{requests, types};

use crate::json::convert::to_json;

/// `GET` with the parameter [`STACK`] or [`SERVICE`]: returns a list of [`Release`], the newest first.
pub const PATH: &str = "/swarm.v1/releases";
/// The parameter with the name of a stack.
pub const STACK: &str = "stack";
/// The parameter with the name or identifier of a service.
pub const SERVICE: &str = "service";
/// `POST`: takes a [`ReleaseMark`] with a stack, and returns it with the new release's number.
pub const OPEN_PATH: &str = "/swarm.v1/releases/open";
/// `POST`: takes that [`ReleaseMark`] back when the deployment is over.
pub const CLOSE_PATH: &str = "/swarm.v1/releases/close";
/// `POST`: takes a [`RollbackRequest`], and returns a [`super::plan::Plan`].
pub const ROLLBACK_PATH: &str = "/swarm.v1/releases/rollback";

/// A release. It has no value that could be a password.
#[docker(output_only, requests::ReleaseRow)]
pub struct Release {
    /// Its number in its stack.
    pub number: u64,
    /// When it began.
    #[core(at)]
    pub time: String,
    /// Its author, or empty.
    pub author: String,
    /// `completed`, `paused`, `rolled-back` and so on, see [`types::ReleaseOutcome`].
    pub outcome: String,
    /// The release to which it has rolled the stack back.
    #[omitempty]
    pub restores: Option<u64>,
    /// Whether a rollback of the stack returns to it.
    #[omitempty]
    #[core(is_target)]
    pub rollback_target: bool,
    /// The services that it has changed.
    pub changes: Vec<ReleaseChange>,
}

impl Release {
    /// Makes the API's representation.
    pub fn from_core(row: &requests::ReleaseRow) -> Self {
        to_json(row)
    }
}

/// A release's change of one service.
#[docker(output_only, requests::ReleaseChange)]
pub struct ReleaseChange {
    /// The service's name.
    pub service: String,
    /// The change in a few words.
    pub summary: String,
    /// The change as the lines of a plan.
    pub details: Vec<String>,
}

/// The trial of a service's update.
#[docker(output_only, types::Trial)]
pub struct Trial {
    /// `waiting`, `starting`, `running`, `failed` or `promoted`.
    pub state: String,
    /// When that state began.
    pub since: String,
    /// The number that a promotion must name.
    pub release: u64,
}

/// The beginning or the end of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct ReleaseMark {
    /// The stack's name.
    pub stack: String,
    /// The release's number.
    pub number: u64,
    /// At the end: whether the client has made all its changes.
    pub complete: bool,
}

/// See [`requests::StackRollback`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct RollbackRequest {
    /// The stack's name.
    pub stack: String,
    /// The release to return to, if not the last completed one.
    pub to: Option<u64>,
    /// Whether the services are removed that this release did not have.
    pub prune: bool,
    /// Whether nothing is changed.
    pub dry_run: bool,
    /// The token of the plan to follow, or empty.
    pub token: String,
}

impl From<RollbackRequest> for requests::StackRollback {
    fn from(request: RollbackRequest) -> Self {
        Self {
            stack: request.stack,
            to: request.to,
            prune: request.prune,
            dry_run: request.dry_run,
            token: request.token,
        }
    }
}
