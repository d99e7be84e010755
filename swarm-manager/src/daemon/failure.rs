//! Why the last manager process ended, in a file beside its socket. The agent shows it in
//! `docker info` and in its refusals while no manager replies.

use std::path::{Path, PathBuf};

use swarm_disk::Survives;
use swarm_proto::MANAGER_FAILURE_FILE;

use super::DaemonError;
use crate::raft::storage::{StateError, seal::KeyError};

/// The file with the reason.
#[derive(Clone, Debug)]
pub(crate) struct FailureFile(PathBuf);

impl FailureFile {
    pub(crate) fn beside(socket: &Path) -> Self {
        Self(socket.with_file_name(MANAGER_FAILURE_FILE))
    }

    pub(crate) fn write(&self, error: &DaemonError) {
        let text = error.to_string();
        if let Err(error) = swarm_disk::replace(&self.0, text.as_bytes(), 0o600, Survives::Crash) {
            tracing::warn!(path = %self.0.display(), %error, "cannot write the failure file; the agent cannot show why the manager ended");
        }
    }

    /// Removes the reason once a manager has started.
    pub(super) fn clear(&self) {
        if let Err(error) = swarm_disk::remove(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove the stale failure file");
        }
    }
}

/// What an operator does about a file that is lost.
pub(super) const RECOVERY: &str = "To recover, copy the state directory to a safe place and run \
    `swarm-manager swarm leave --force`; then `swarm-manager swarm join` if other managers are \
    alive, or else `swarm-manager restore` with a backup (`swarm-manager recover --backup FILE` \
    makes one from a sound state)";

/// Adds [`RECOVERY`] to an error of the start, if a file is missing or damaged.
pub(super) fn with_recovery(error: DaemonError) -> DaemonError {
    let is_lost = matches!(
        error,
        DaemonError::State(
            StateError::Damaged { .. }
                | StateError::Key(KeyError::Missing { .. } | KeyError::Format { .. })
        ) | DaemonError::Credentials(_)
            | DaemonError::NoCredentials { .. }
            | DaemonError::Tls { .. }
    );
    if is_lost {
        DaemonError::Lost(Box::new(error))
    } else {
        error
    }
}
