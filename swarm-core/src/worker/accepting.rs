//! When a task that is to stop gets its signal: when its processes have accepted the connections that were sent to it.
//!
//! The barrier ensures that no node sends the task a new SYN. It says nothing about connections whose SYN has arrived already. Their
//! handshake may wait for a distant client, or they may wait in the queue of a busy server. Most servers close their listener at the stop
//! signal, and the kernel then resets both kinds.

use core::time::Duration;

use super::Listening;
use crate::model::{Task, TaskState};

/// Long enough for one lost segment of a handshake, which is repeated after a second (RFC 6298). The wait needs a limit, because a
/// client may never answer, and because the last task of a service goes on getting new connections.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long the stop signal of a task in this state waits for connections to be accepted; `None` if it does not wait.
pub fn patience_with_accepting(task: &Task, state: TaskState) -> Option<Duration> {
    let has_connections = state == TaskState::Running && Listening::of(task).is_some();
    // Whoever gives a task less time than this for its end wants it to end quickly.
    let grace = task.spec.container.stop_grace_period;
    let patience = grace.map_or(PATIENCE, |grace| grace.min(PATIENCE));
    (has_connections && !patience.is_zero()).then_some(patience)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{Attachment, TaskSpec},
        testing::task,
    };

    fn on_network(grace_ms: Option<u64>) -> Task {
        let mut spec = TaskSpec::default();
        spec.container.stop_grace_period = grace_ms.map(Duration::from_millis);
        Task {
            attachments: [Attachment::default()].into(),
            spec,
            ..task("t")
        }
    }

    #[test]
    fn the_signal_waits_only_for_tasks_that_get_connections_and_no_longer_than_the_grace_period() {
        for (task, state, expected_ms) in [
            (on_network(None), TaskState::Running, Some(2000)),
            (on_network(Some(60_000)), TaskState::Running, Some(2000)),
            (on_network(Some(300)), TaskState::Running, Some(300)),
            (on_network(Some(0)), TaskState::Running, None),
            (on_network(None), TaskState::Starting, None),
            (task("without a network"), TaskState::Running, None),
        ] {
            let expected = expected_ms.map(Duration::from_millis);
            let found = patience_with_accepting(&task, state);
            assert_eq!(found, expected, "{:?} {state:?}", task.spec);
        }
    }
}
