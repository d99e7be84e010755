//! Standalone containers: those of `docker run`, which belong to no task. Nothing here is
//! replicated. The agent of the container's node stores these types and makes these decisions.

pub mod networking;
pub mod restart;
pub mod runtime;

use alloc::{string::String, vec::Vec};

use self::{networking::Networking, restart::RestartPolicy, runtime::RuntimeOptions};
use crate::model::{ContainerSpec, LogDriver, ResourceRequirements};

/// What a user asks of a standalone container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    /// The settings that a task has, too.
    pub spec: ContainerSpec,
    /// Its limits.
    pub resources: ResourceRequirements,
    /// `None` for the node's default.
    pub log_driver: Option<LogDriver>,
    /// The settings of its process that no task has.
    pub runtime: RuntimeOptions,
    /// Its networks and published ports.
    pub networking: Networking,
    /// When it is started again.
    pub restart: RestartPolicy,
    /// Whether it is removed when it exits (`--rm`).
    pub auto_remove: bool,
    /// The containers whose mounts it gets.
    pub volumes_from: Vec<VolumesFrom>,
}

/// One `--volumes-from`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumesFrom {
    /// Name or identifier.
    pub container: String,
    /// Whether all of its mounts become read-only.
    pub read_only: bool,
}
