//! The HTTP status of each of the executor's errors about a container. Their texts are Docker's.

use swarm_agent_engine_api::HostError;
use swarm_agent_executor::Error;
use swarm_api::HttpError;

/// For `map_err` on calls of the executor.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "every other error has no status of its own"
)]
pub(crate) fn container_error(error: Error) -> HostError {
    let status = match error {
        Error::NoSuchContainer { .. } | Error::NoSuchImage { .. } => 404,
        Error::StillRunning { .. }
        | Error::NotRunning { .. }
        | Error::Paused { .. }
        | Error::AlreadyPaused { .. }
        | Error::NotPaused { .. }
        | Error::VolumeOfOtherDriver { .. } => 409,
        Error::Start {
            exit_code: 126 | 127,
            ..
        }
        | Error::InvalidReference(_)
        | Error::NoCommand
        | Error::InvalidSetting { .. }
        | Error::InvalidMount { .. }
        | Error::DuplicateMount { .. }
        | Error::UnknownCapability { .. }
        | Error::UnknownUlimit { .. }
        | Error::UnknownSignal { .. }
        | Error::Seccomp { .. }
        | Error::LogDriver(_)
        | Error::InvalidVolumeName { .. }
        | Error::VolumeOptions { .. } => 400,
        _ => 500,
    };
    HttpError::new(status, error.to_string()).into()
}

pub(super) fn conflict(text: impl Into<String>) -> HostError {
    HttpError::new(409, text).into()
}
