//! The requests of a deployment as one, and the plan that says what they would do.

use alloc::{format, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    error::{Code, ControlError},
    id::NetworkId,
    types::{FileKind, FileSpec, NetworkSpec, ServiceSpec},
};

/// The changes, in the order in which a client would request them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    /// The names of the services to remove.
    pub removed: Vec<String>,
    /// The networks to create.
    pub networks: Vec<NewNetwork>,
    /// The secrets and configs to create or update. Services get these versions, by their names.
    pub files: Vec<DeployedFile>,
    /// The services to create or update.
    pub services: Vec<DeployedService>,
    /// Whether only a refusal and the steps of secrets and configs are wanted.
    pub checks_only: bool,
    /// The release to which it rolls its stack back. Only the leader sets it.
    pub restores: Option<u64>,
}

/// A network that does not exist yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewNetwork {
    /// The identifier by which the deployment's services refer to it.
    pub id: NetworkId,
    /// Its specification.
    pub spec: NetworkSpec,
}

/// A secret or config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeployedFile {
    /// Which of the two it is.
    pub kind: FileKind,
    /// Its specification, with the content.
    pub spec: FileSpec,
}

/// A service, which its name identifies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeployedService {
    /// Its specification.
    pub spec: ServiceSpec,
    /// Whether it returns to its previous specification instead.
    pub rollback: bool,
}

/// What a [`Deployment`] would do. No text has a value that could be a password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeploymentPlan {
    /// A step for each object. There are none with a refusal.
    pub steps: Vec<PlanStep>,
    /// Whether a rollout was not followed to its end.
    pub omits_placement: bool,
    /// The reason for `omits_placement`. A leader of 0.6.0 sends none.
    pub omission: Option<Omission>,
    /// The first request that would fail.
    pub refusal: Option<PlanRefusal>,
    /// The token with which a deployment does exactly this. A leader of 0.6.0 sends none.
    pub token: String,
    /// See [`Deployment::restores`].
    pub restores: Option<u64>,
}

impl DeploymentPlan {
    /// Returns the note that says what the plan omits, and why.
    pub fn note(&self) -> Option<String> {
        let reason = self.omission.unwrap_or_default();
        let scope = match reason {
            Omission::NeedsPlugin => " for services that need one",
            Omission::TooLarge | Omission::Deadline | Omission::NoRest | Omission::Refused => "",
        };

        self.omits_placement.then(|| {
            format!(
                "{reason}, so the plan omits placement{scope}: order, gaps, waiting tasks and moves of volumes"
            )
        })
    }
}

/// The reason why a dry run has not followed a rollout to its end. It is never a reason to refuse
/// the deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, thiserror::Error)]
pub enum Omission {
    /// The deployment has more tasks than a dry run places.
    #[default]
    #[error("the rollouts are too large to be followed")]
    TooLarge,
    /// The leader's time for one plan is up.
    #[error("the leader ran out of time while it followed the rollouts")]
    Deadline,
    /// The simulated leader still had a timer after the most that a dry run waits for.
    #[error("the simulated rollouts did not come to an end")]
    NoRest,
    /// The copy of the store has refused a transaction of the simulated leader.
    #[error("a step of the simulated rollouts was refused")]
    Refused,
    /// A service is on a network whose addresses come from a plugin.
    #[error("a dry run calls no network plugin")]
    NeedsPlugin,
}

/// What would happen to one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlanStep {
    /// The kind of the object.
    pub kind: PlanKind,
    /// Its name.
    pub name: String,
    /// What is done to it.
    pub action: PlanAction,
    /// The consequence in a few words, or nothing.
    pub summary: String,
    /// The number of tasks that another one replaces in their slot.
    pub replaced: u64,
    /// The number of further tasks that start.
    pub started: u64,
    /// The number of tasks that stop without a replacement.
    pub stopped: u64,
    /// Whether a secret or config gets a new version.
    pub new_content: bool,
    /// The changes and their consequences, a line each.
    pub details: Vec<String>,
    /// The consequences that the user may not want.
    pub warnings: Vec<String>,
}

/// The kind of an object in a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlanKind {
    /// A service.
    #[default]
    Service,
    /// A network.
    Network,
    /// A secret.
    Secret,
    /// A config.
    Config,
}

impl PlanKind {
    /// The kind as commands name it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

impl From<FileKind> for PlanKind {
    fn from(kind: FileKind) -> Self {
        match kind {
            FileKind::Secret => Self::Secret,
            FileKind::Config => Self::Config,
        }
    }
}

/// What a deployment does to an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlanAction {
    /// It stays as it is.
    #[default]
    Keep,
    /// It is created.
    Create,
    /// It is changed.
    Update,
    /// A job runs, whether it is new, changed or the same.
    Run,
    /// It is removed.
    Remove,
}

/// A request that would fail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlanRefusal {
    /// The kind of its object.
    pub kind: PlanKind,
    /// That object's name.
    pub name: String,
    /// The error that the request would get.
    pub message: String,
    /// The part of a service that causes the error. A leader of 0.6.0 names none.
    pub field: Option<RefusedField>,
}

/// The part of a service's specification that a [`PlanRefusal`] is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RefusedField {
    /// A published port is in use.
    #[default]
    Ports,
    /// The mode is not the one that the service has.
    Mode,
}

/// Returns the refusal of other content for a secret or config that the stack does not own.
pub fn foreign_file(kind: FileKind, name: &str) -> ControlError {
    let kind = kind.name();
    let text = format!(
        "{kind} {name} exists outside this stack with other content: declare it as external, or give it another name"
    );
    ControlError::new(Code::AlreadyExists, text)
}
