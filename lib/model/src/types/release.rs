//! The history of a stack. A [`Release`] says who deployed when, and a [`Revision`] keeps what it
//! replaced in one service.
//!
//! The specification that a service had after a release is in the service's next revision, or else in
//! the service itself. So releases share what they have not changed, and a creation copies nothing.

use alloc::{string::String, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use super::{FeatureLevel, Meta, Network, Service, ServiceSpec};
use crate::{id::ServiceId, time::Timestamp};

/// From this level on, managers keep histories and know canaries.
pub const RELEASES_LEVEL: FeatureLevel = FeatureLevel(7);

/// The owner of a history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReleaseScope {
    /// The stack with this name.
    Stack(String),
    /// A service without a stack.
    Service(ServiceId),
}

impl ReleaseScope {
    /// The history that a service is part of.
    pub fn of(service: &Service) -> Self {
        match service.spec.annotations.stack() {
            "" => Self::Service(service.id.clone()),
            stack => Self::Stack(stack.into()),
        }
    }

    /// The release with this number.
    pub fn release(&self, number: u64) -> ReleaseId {
        let scope = self.clone();
        ReleaseId { scope, number }
    }
}

impl Default for ReleaseScope {
    fn default() -> Self {
        Self::Stack(String::new())
    }
}

/// Identifies a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseId {
    /// Its history.
    pub scope: ReleaseScope,
    /// Its place there, from 1.
    pub number: u64,
}

impl fmt::Display for ReleaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.scope {
            ReleaseScope::Stack(name) => write!(f, "{} of stack {name}", self.number),
            ReleaseScope::Service(id) => write!(f, "{} of service {id}", self.number),
        }
    }
}

/// The changes of services that one author has made together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Release {
    /// Identifier.
    pub id: ReleaseId,
    /// Version and times.
    pub meta: Meta,
    /// The author, as in a transaction.
    pub author: String,
    /// When it began.
    pub at: Timestamp,
    /// Whether further changes join it.
    pub state: ReleaseState,
    /// The release to which this one has rolled the stack back.
    pub restores: Option<u64>,
}

/// How a release gets its changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseState {
    /// Its client sends services singly, and does not say when it is done.
    #[default]
    Implicit,
    /// Its client has opened it.
    Open,
    /// That client has made all its changes.
    Closed,
    /// That client has given up.
    Abandoned,
    /// It stands for the services that existed before their history began.
    Baseline,
}

/// A release's change of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Revision {
    /// The release. It may have been pruned, while an earlier one still needs `before`.
    pub release: ReleaseId,
    /// The service's name.
    pub service: String,
    /// Version and times.
    pub meta: Meta,
    /// The specification that was replaced. `None` if the service was created.
    pub before: Option<ServiceSpec>,
    /// How far the rollout of that specification had come.
    pub before_outcome: ReleaseOutcome,
    /// Its networks, for a rollback after one of them was removed.
    pub networks: Vec<Network>,
    /// The change in a few words. Like `details`, it has no value that could be a password.
    pub summary: String,
    /// The change as the lines of a plan.
    pub details: Vec<String>,
}

/// How a release has ended, or how far it is. That of a stack is the highest of its services'.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReleaseOutcome {
    /// Its rollouts and jobs have completed.
    #[default]
    Completed,
    /// A later release has replaced it before it had completed.
    Superseded,
    /// Tasks start that replace none.
    Starting,
    /// An update is under way, or waits for its start order.
    Updating,
    /// Canaries run beside the old tasks.
    Trial,
    /// An update has failed, and the managers have rolled it back.
    RolledBack,
    /// An update has failed, and waits for a user.
    Paused,
    /// A job has failed, or tasks keep failing that no update watches.
    Failed,
    /// Its client has not made all its changes.
    Incomplete,
}
