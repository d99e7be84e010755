//! The wall clock as a core timestamp, for both binaries. Core itself has no clock.

use std::time::{SystemTime, UNIX_EPOCH};

use swarm_model::time::Timestamp;

/// The current time by this host's clock. A clock before 1970 counts as 1970.
pub fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp::default() + since_epoch.unwrap_or_default()
}
