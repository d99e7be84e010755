//! The errors of a task's steps, and the conditions that the managers get for them.

use std::io::ErrorKind;

use swarm_agent_executor::{Error as ExecutorError, PullFailure};
use swarm_agent_net::NetError;
use swarm_model::types::{Condition, ConditionKind, Culprit};

use crate::network::{NetworkError, datapath::DataPlaneError};

/// Why a step failed. The text is shown by `service ps`.
#[derive(Debug, thiserror::Error)]
pub(in crate::worker) enum StepError {
    #[error(transparent)]
    Container(#[from] ExecutorError),
    #[error("No such image: {reference} ({reason})")]
    LocalImage { reference: String, reason: String },
    #[error("cannot set up the task's network: {0}")]
    Network(NetError),
    #[error("cannot program the data path: {0}")]
    DataPath(DataPlaneError),
    #[error(transparent)]
    Refused(NetworkError),
    #[error("{0}")]
    Volume(String),
    #[error("{0}")]
    File(String),
    #[error("{0}")]
    Device(String),
}

impl From<NetworkError> for StepError {
    fn from(error: NetworkError) -> Self {
        match error {
            NetworkError::Net(error) => Self::Network(error),
            NetworkError::DataPath(error) => Self::DataPath(error),
            refusal @ (NetworkError::UnknownTasks
            | NetworkError::Parent(_)
            | NetworkError::Plugin(_)
            | NetworkError::NoGateway(_)
            | NetworkError::NoIpv6(_)) => Self::Refused(refusal),
        }
    }
}

impl StepError {
    pub(super) fn condition(&self) -> Condition {
        let text = self.to_string();
        match self {
            Self::Container(error) => condition(error),
            Self::LocalImage { reference, .. } => Condition::new(ConditionKind::NoImage, text)
                .about(reference)
                .caused_by(Culprit::Image),
            Self::Volume(_) => Condition::new(ConditionKind::VolumeUnavailable, text),
            Self::Device(_) => Condition::new(ConditionKind::NotAllowed, text),
            Self::Network(_) | Self::DataPath(_) => {
                Condition::new(ConditionKind::NetworkFailed, text)
            }
            Self::Refused(_) | Self::File(_) => Condition::other(text),
        }
    }
}

/// The condition for an error of the executor.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "no decision depends on the other errors"
)]
pub(super) fn condition(error: &ExecutorError) -> Condition {
    let (text, culprit) = (error.to_string(), culprit(error));
    let found = match error {
        // Docker's words for a container that was made and does not start.
        ExecutorError::Start { .. } => Condition::new(
            ConditionKind::StartFailed,
            format!("starting container failed: {text}"),
        ),
        ExecutorError::NoSuchImage { image, .. } if culprit == Culprit::Image => {
            Condition::new(ConditionKind::NoImage, text).about(image)
        }
        ExecutorError::NoCommand => Condition::new(ConditionKind::NoCommand, text),
        ExecutorError::VolumeSealed { .. } => {
            Condition::new(ConditionKind::VolumeUnavailable, text)
        }
        _ => Condition::other(text),
    };
    found.caused_by(culprit)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors can have either cause"
)]
fn culprit(error: &ExecutorError) -> Culprit {
    use ExecutorError as E;
    const OF_DISK: [ErrorKind; 3] = [
        ErrorKind::StorageFull,
        ErrorKind::QuotaExceeded,
        ErrorKind::ReadOnlyFilesystem,
    ];
    match error {
        E::Unreachable { .. } | E::BadResponse { .. } | E::Snapshotter { .. } => Culprit::Runtime,
        E::File { source, .. } if OF_DISK.contains(&source.kind()) => Culprit::Disk,
        E::Start { message, .. }
        | E::Containerd { message, .. }
        | E::NoSuchImage {
            failure: Some(PullFailure::Store(message)),
            ..
        } => culprit_in(message),
        E::NoSuchImage { .. } | E::UnusableImage { .. } | E::InvalidReference(_) => Culprit::Image,
        E::NoCommand
        | E::User(_)
        | E::DuplicateMount { .. }
        | E::UnknownCapability { .. }
        | E::Seccomp { .. }
        | E::UnknownUlimit { .. }
        | E::UnknownSignal { .. }
        | E::InvalidVolumeName { .. } => Culprit::Spec,
        _ => Culprit::Unknown,
    }
}

/// Parses an error of containerd, which has the code `Unknown` for all of these.
fn culprit_in(message: &str) -> Culprit {
    const SIGNS: [(&str, Culprit); 9] = [
        ("no space left on device", Culprit::Disk),
        ("disk quota exceeded", Culprit::Disk),
        // runc has left no log: it is missing, or has crashed.
        ("unable to retrieve oci runtime error", Culprit::Runtime),
        ("failed to start shim", Culprit::Runtime),
        ("ttrpc: closed", Culprit::Runtime),
        ("exec: \"", Culprit::Spec),
        // A sysctl, a mount or a limit that runc refuses may be wrong on every node.
        ("oci runtime", Culprit::Unknown),
        ("read-only file system", Culprit::Disk),
        ("input/output error", Culprit::Disk),
    ];
    let message = message.to_lowercase();
    let found = SIGNS.iter().find(|(sign, _)| message.contains(sign));
    found.map_or(Culprit::Unknown, |(_, culprit)| *culprit)
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{TaskState, legacy};

    use super::*;

    #[test]
    fn a_failed_start_blames_the_node_only_for_its_runtime_and_its_disks() {
        for (cause, culprit) in [
            (
                "unable to retrieve OCI runtime error: exec: \"runc\": not found",
                Culprit::Runtime,
            ),
            ("mkdir /run/a: no space left on device", Culprit::Disk),
            (
                "unable to start container process: exec: \"a\": not found",
                Culprit::Spec,
            ),
            (
                "error mounting \"/a\" to rootfs: read-only file system",
                Culprit::Unknown,
            ),
        ] {
            let (exit_code, message) = (128, format!("OCI runtime create failed: {cause}"));
            let found = condition(&ExecutorError::Start { exit_code, message });
            assert_eq!(
                (found.kind, found.culprit),
                (ConditionKind::StartFailed, culprit)
            );
            assert_eq!(
                legacy::of_task(TaskState::Failed, &found.text)[0].kind,
                found.kind
            );
        }
        let pull = |failure| {
            culprit(&ExecutorError::NoSuchImage {
                image: String::new(),
                failure: Some(failure),
            })
        };
        assert_eq!(pull(PullFailure::NotFound), Culprit::Image);
        assert_eq!(
            pull(PullFailure::Store("No space left on device".into())),
            Culprit::Disk
        );
        assert_eq!(
            pull(PullFailure::Store("invalid tar header".into())),
            Culprit::Unknown
        );
    }
}
