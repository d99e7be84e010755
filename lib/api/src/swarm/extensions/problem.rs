//! Our own route for what is wrong in the swarm.

use serde::{Deserialize, Serialize};
use swarm_model::requests;

use crate::json::rfc3339;

/// `GET`: [`Problems`].
pub const PATH: &str = "/swarm.v1/problems";

/// The list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problems {
    /// Without a quorum, that is the only problem in the list.
    pub has_quorum: bool,
    /// Errors first.
    pub problems: Vec<Problem>,
    /// Why the list is incomplete.
    pub warning: Option<String>,
}

/// Something that needs an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problem {
    /// A name for programs, such as `missing-replicas`.
    pub kind: String,
    /// `error` or `warning`.
    pub severity: String,
    /// `service`, `node`, `volume` or `swarm`.
    pub object: String,
    /// The object's identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// The object's name.
    pub name: String,
    /// What is wrong.
    pub summary: String,
    /// Why, if that is known.
    pub cause: String,
    /// The task that the cause is from, if any.
    #[serde(rename = "TaskID")]
    pub task_id: String,
    /// When it began or last happened, as in RFC 3339.
    pub since: Option<String>,
}

impl Problem {
    /// `is_redacted` leaves out a cause that could quote a password.
    pub fn from_core(problem: requests::Problem, is_redacted: bool) -> Self {
        let severity = if problem.is_error { "error" } else { "warning" };
        Self {
            kind: problem.kind,
            severity: severity.to_owned(),
            object: problem.object,
            id: problem.id,
            name: problem.name,
            summary: problem.summary,
            cause: if is_redacted {
                problem.public_cause
            } else {
                problem.cause
            },
            task_id: problem.task.to_string(),
            since: (!problem.since.is_zero()).then(|| rfc3339(problem.since)),
        }
    }
}
