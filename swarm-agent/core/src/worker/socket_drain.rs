//! Draining of a task's sockets on its own node, before the stop signal and after its processes
//! have exited.
//!
//! The barrier ensures that no node sends the task a new SYN. It says nothing about connections
//! whose SYN has arrived already. Their handshake may wait for a distant client, or they may wait
//! in the queue of a busy server. Most servers close their listener at the stop signal, and the
//! kernel then resets both kinds.
//!
//! A server ends when it has written its last response. The kernel sends it afterwards, and needs
//! the task's interfaces for it.

use core::time::Duration;

use swarm_model::types::{DEFAULT_STOP_GRACE_PERIOD, Task, TaskState};

use super::ReadinessCheck;

/// Long enough for one lost segment of a handshake, which is repeated after a second (RFC 6298).
/// The waits need a limit, because a client may never reply, and because the last task of a service
/// goes on getting new connections.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// What a task's sockets may have left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfinished {
    /// Connections that no process has accepted.
    Connections,
    /// Bytes that the other end has not acknowledged.
    Bytes,
}

/// How long the stop of one task may wait.
#[derive(Clone, Copy, Debug)]
pub struct SocketDrain {
    grace: Duration,
}

impl SocketDrain {
    /// `None` if no connections are sent to a task in this state.
    pub fn of(task: &Task, state: TaskState) -> Option<Self> {
        let grace = task.spec.container.stop_grace_period;
        let grace = grace.unwrap_or(DEFAULT_STOP_GRACE_PERIOD);
        (state == TaskState::Running && ReadinessCheck::of(task).is_some())
            .then_some(Self { grace })
    }

    /// The wait before the stop signal. Whoever gives a task a short grace period wants it to end
    /// quickly.
    pub fn for_connections(self) -> Pending {
        Pending::new(Unfinished::Connections, self.grace.min(STALL_TIMEOUT))
    }

    /// The wait after the end of the processes, which have `used` a part of the grace period.
    pub fn for_unacked_bytes(self, used: Duration) -> Pending {
        Pending::new(Unfinished::Bytes, self.grace.saturating_sub(used))
    }
}

/// One wait for a task's sockets.
#[derive(Clone, Copy, Debug)]
pub struct Pending {
    /// What is waited for.
    pub what: Unfinished,
    limit: Duration,
    /// The least that was left so far, and since when.
    least: (usize, Duration),
}

impl Pending {
    fn new(what: Unfinished, limit: Duration) -> Self {
        let least = (usize::MAX, Duration::ZERO);
        Self { what, limit, least }
    }

    /// Whether the wait goes on when this much is left. It ends early if the rest has stopped
    /// shrinking.
    pub fn keep_waiting(&mut self, left: usize, waited: Duration) -> bool {
        if left < self.least.0 {
            self.least = (left, waited);
        }
        left > 0 && waited < self.limit.min(self.least.1.saturating_add(STALL_TIMEOUT))
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::Attachment;

    use super::*;
    use crate::fixtures::task;

    fn on_network(grace_ms: Option<u64>) -> Task {
        let mut task = task("t");
        task.spec.container.stop_grace_period = grace_ms.map(Duration::from_millis);
        task.attachments = [Attachment::default()].into();
        task
    }

    fn drain_with_grace(grace_ms: Option<u64>) -> SocketDrain {
        SocketDrain::of(&on_network(grace_ms), TaskState::Running).unwrap()
    }

    /// When a wait ends that polls every 100 ms, and finds `left` of that time.
    fn end_ms(mut pending: Pending, left: fn(usize) -> usize) -> usize {
        let at = |ms: usize| Duration::from_millis(ms as u64);
        let mut polls = (0..).step_by(100);
        polls
            .find(|ms| !pending.keep_waiting(left(*ms), at(*ms)))
            .unwrap()
    }

    #[test]
    fn only_tasks_that_get_connections_are_waited_for() {
        assert!(SocketDrain::of(&on_network(None), TaskState::Starting).is_none());
        assert!(SocketDrain::of(&task("unattached"), TaskState::Running).is_none());
    }

    #[test]
    fn the_signal_waits_for_connections_two_seconds_and_no_longer_than_the_grace_period() {
        let shrinking = |ms| 100_000 - ms;
        for (grace_ms, expected) in [(None, 2000), (Some(300), 300), (Some(0), 0)] {
            let pending = drain_with_grace(grace_ms).for_connections();
            assert_eq!(end_ms(pending, shrinking), expected, "{grace_ms:?}");
        }
        assert_eq!(end_ms(drain_with_grace(None).for_connections(), |_| 0), 0);
    }

    #[test]
    fn responses_get_the_rest_of_the_grace_period_while_clients_take_them() {
        let pending = drain_with_grace(None).for_unacked_bytes(Duration::from_secs(3));
        assert_eq!(end_ms(pending, |ms| 4000_usize.saturating_sub(ms)), 4000);
        assert_eq!(end_ms(pending, |ms| 100_000 - ms), 7000);
        assert_eq!(end_ms(pending, |ms| 100_000 - ms.min(1000)), 3000);
        let killed = drain_with_grace(None).for_unacked_bytes(Duration::from_secs(11));
        assert_eq!(end_ms(killed, |_| 1), 0);
    }
}
