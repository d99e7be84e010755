//! An entry in the list of what is wrong in the swarm.

use alloc::{borrow::ToOwned as _, string::String};

use serde::{Deserialize, Serialize};

use super::port_conflicts::name;
use crate::{error::NO_LEADER, id::TaskId, time::Timestamp, types::Node};

/// Something that needs an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// A name for programs, such as `missing-replicas`.
    pub kind: String,
    /// Whether something is out of service. Otherwise it is a warning.
    pub is_error: bool,
    /// `service`, `node`, `volume` or `swarm`.
    pub object: String,
    /// The object's identifier.
    pub id: String,
    /// The object's name.
    pub name: String,
    /// What is wrong.
    pub summary: String,
    /// Why, if that is known.
    pub cause: String,
    /// The cause for the roles below `admin`.
    pub public_cause: String,
    /// The task that the cause is from, if any.
    pub task: TaskId,
    /// When it began or last happened. Zero if that is not known.
    pub since: Timestamp,
}

impl Problem {
    /// What a manager without a leader can say.
    pub fn no_quorum() -> Self {
        let summary = "the quorum is lost: tasks keep running, but nothing can be changed";
        Self {
            is_error: true,
            ..Self::new("quorum", ["swarm", "", ""], summary).because(NO_LEADER)
        }
    }

    /// A node is a manager of a second cluster.
    pub fn split(node: &Node) -> Self {
        let summary = "the swarm is split: a second leader takes changes too";
        let cause = "--force-new-cluster was used while other managers ran. Choose the side to keep, and on each manager of the other run `swarm join` with a token and a manager of that side";
        Self {
            is_error: true,
            ..Self::new("split", ["node", node.id.as_str(), name(node)], summary).because(cause)
        }
    }

    pub fn new(kind: &str, [object, id, name]: [&str; 3], summary: impl Into<String>) -> Self {
        Self {
            kind: kind.to_owned(),
            object: object.to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
            summary: summary.into(),
            ..Self::default()
        }
    }

    /// With a cause that every viewer may read.
    pub fn because(self, cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self {
            public_cause: cause.clone(),
            cause,
            ..self
        }
    }
}
