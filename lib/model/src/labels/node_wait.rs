//! Services whose data is on their nodes, in a local volume for example. Their label
//! `swarm.node.wait` says how long a slot waits for its node when that is down. Until then its
//! tasks run there or nowhere. Docker has no option for this, and every client can set labels.
//!
//! | label | effect |
//! |---|---|
//! | `swarm.node.wait=10m` | a task is replaced on another node once its node has been down for ten minutes |
//! | `swarm.node.wait=always` | a task never leaves its node by itself |

use alloc::string::String;
use core::time::Duration;

use swarm_go::value::given;

use crate::{
    time::Timestamp,
    types::{Availability, Labels, Node, NodeState},
};

/// The label of a service.
pub const WAIT: &str = "swarm.node.wait";
/// How long a task without the label waits for the home of its volume under the policy `none`, as
/// Kubernetes waits for a node.
pub const AT_HOME: Duration = Duration::from_mins(5);
/// The same for a task that fails over under `auto`. A lost host is down after 2.5 s, and Docker
/// replaces its tasks after 15 s.
pub const BEFORE_FAILOVER: Duration = Duration::from_secs(12);
/// The value of [`WAIT`] without an end.
pub(super) const ALWAYS: &str = "always";
/// Stands for [`ALWAYS`]: a century.
const NO_END: Duration = Duration::from_hours(24 * 365 * 100);

/// The value of the label cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("label {WAIT}: {0:?} is neither \"{ALWAYS}\" nor a duration like 90s, 10m or 24h")]
pub struct InvalidWait(String);

/// How long the tasks of a service wait for their node; `None` if they do not.
pub fn wait(labels: &Labels) -> Result<Option<Duration>, InvalidWait> {
    let Some(value) = labels.get(WAIT).and_then(|it| given(it)) else {
        return Ok(None);
    };
    if value == ALWAYS {
        return Ok(Some(NO_END));
    }
    duration(value)
        .map(Some)
        .ok_or_else(|| InvalidWait(value.into()))
}

/// Reads the duration in a label, and limits it so that it can be added to a time.
pub fn duration(value: &str) -> Option<Duration> {
    Some(swarm_go::duration::unsigned(value)?.min(NO_END))
}

/// Whether tasks with this wait time are still pinned to the node.
pub fn is_home(node: &Node, wait: Duration, now: Timestamp) -> bool {
    let is_lost = node.status.state == NodeState::Down && now.since(node.status.since) >= wait;
    node.spec.availability != Availability::Drain && !is_lost
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn the_label_is_a_duration_or_always() {
        let read = |value: &str| wait(&[(WAIT.to_string(), value.to_string())].into());
        for (value, seconds) in [("90s", 90), ("1h30m", 5400), ("1d", 86_400), ("0s", 0)] {
            assert_eq!(read(value), Ok(Some(Duration::from_secs(seconds))));
        }
        assert_eq!(read("always"), Ok(Some(NO_END)));
        for value in ["10", "m", "-1m", "10 m", "ever", "10µ"] {
            assert_eq!(read(value), Err(InvalidWait(value.to_string())));
        }
        assert_eq!(wait(&Labels::default()), Ok(None));
    }
}
