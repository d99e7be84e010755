//! Conditions: the typed reasons for which a task or a node waits, has failed or has a warning.
//! Decisions go by their kinds, and their texts are for people.

mod kind;

use alloc::{string::String, vec::Vec};
use core::time::Duration;

pub use kind::ConditionKind;
use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The duration from which an agent reports a step of a task's start. Each report is a write to the
/// Raft log.
pub const SLOW_STEP: Duration = Duration::from_secs(10);

pub(super) const SEPARATOR: &str = "; ";

/// One fact about a task or a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    pub kind: ConditionKind,
    /// The sentence for users, in Docker's words where Docker has some.
    pub text: String,
    /// The volume, image or number that the kind names. Empty for most kinds.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    pub culprit: Culprit,
    /// The beginning of the condition, by the leader's clock. Zero if it is not known.
    pub since: Timestamp,
}

/// The part that has caused a failure, as far as the agent can tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Culprit {
    /// The node or the service.
    #[default]
    Unknown,
    /// The image, or its registry.
    Image,
    /// The command, or another setting that fails on every node.
    Spec,
    /// The node's containerd, shim or OCI runtime.
    Runtime,
    /// A file system of the node.
    Disk,
}

impl Condition {
    pub fn new(kind: ConditionKind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            ..Self::default()
        }
    }

    /// A condition on which no decision depends.
    pub fn other(text: impl Into<String>) -> Self {
        Self::new(ConditionKind::Other, text)
    }

    /// Sets the subject.
    pub fn about(self, subject: impl Into<String>) -> Self {
        let subject = subject.into();
        Self { subject, ..self }
    }

    /// Sets the culprit.
    pub fn caused_by(self, culprit: Culprit) -> Self {
        Self { culprit, ..self }
    }

    /// Renders conditions as the one line that Docker's API has for them.
    pub fn join<'c>(all: impl IntoIterator<Item = &'c Self>) -> String {
        let texts: Vec<&str> = all.into_iter().map(|it| it.text.as_str()).collect();
        texts.join(SEPARATOR)
    }
}
