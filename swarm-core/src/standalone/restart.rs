//! When a standalone container is started again.

use serde::{Deserialize, Serialize};

/// Docker's `--restart`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartPolicy {
    /// Never.
    #[default]
    No,
    /// After every exit, and after a reboot even if it was stopped.
    Always,
    /// After every exit and after a reboot, unless it was stopped.
    UnlessStopped,
    /// After an exit with a code other than 0.
    OnFailure {
        /// How often; 0 for no limit.
        max_retries: u32,
    },
}
