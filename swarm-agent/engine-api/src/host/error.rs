//! The error of every trait of the host, and its HTTP status.

use swarm_api::HttpError;
use swarm_model::error::ControlError;

/// Why this node refused. The texts are Docker's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// It is in a swarm.
    #[error(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one."
    )]
    AlreadyMember,
    /// It is in no swarm.
    #[error("This node is not part of a swarm")]
    NotMember,
    /// Something outside (registry, containerd, manager process) failed.
    #[error("{what}: {reason}")]
    Failed {
        /// What was attempted.
        what: String,
        /// Why it failed, with sources.
        reason: String,
    },
    /// A registry does not reply at all.
    #[error("querying the registry: {0}")]
    RegistryUnreachable(String),
    /// A command could not be started in a container.
    #[error("{reason}")]
    CannotExecute {
        /// Docker's exit code for the reason.
        code: u32,
        /// The runtime's message.
        reason: String,
    },
    /// Any other error, with its HTTP status.
    #[error(transparent)]
    Refused(#[from] HttpError),
    /// The cluster refused.
    #[error("{}", HttpError::from(.0.clone()))]
    Cluster(#[from] ControlError),
}

impl From<HostError> for HttpError {
    fn from(error: HostError) -> Self {
        match error {
            HostError::AlreadyMember | HostError::NotMember => Self::new(503, error.to_string()),
            HostError::Failed { .. } | HostError::RegistryUnreachable(_) => {
                Self::new(500, error.to_string())
            }
            HostError::CannotExecute { .. } => Self::invalid(error.to_string()),
            HostError::Refused(refusal) => refusal,
            HostError::Cluster(error) => error.into(),
        }
    }
}
