//! When an agent stops its tasks while its host reboots or powers off.
//!
//! The agent announces the shutdown, and the leader stops the tasks as in every planned change:
//! they drain first. But the host goes down with or without a leader. So the agent also sends its
//! peers a [`Notification`](crate::notifications::Notification), and stops by itself what the
//! leader does not.

use core::time::Duration;

use swarm_model::{
    labels::traffic,
    types::{DEFAULT_STOP_GRACE_PERIOD, Task},
};

/// A notification is sent after half a second and repeated a second later. The rest is for the
/// peers to program their maps.
const NOTIFICATION_TIME: Duration = Duration::from_secs(3);
/// Time beyond the grace period for SIGKILL and the clean-up. Only a containerd that does not
/// respond, or a process in uninterruptible sleep, needs more.
const KILL_TIME: Duration = Duration::from_secs(30);

/// What to do about a task that has not ended yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownStep {
    /// Other nodes may still send it connections. It stops if the leader says so.
    Drain,
    /// Stop it, whatever the leader says.
    Stop,
    /// Do not hold the host up for it any longer.
    GiveUp,
}

/// The step for a task, as the managers last sent it, `elapsed` after the shutdown began.
pub fn shutdown_step(task: &Task, elapsed: Duration) -> ShutdownStep {
    let barrier = traffic::drain_timeout(Some(&task.service_annotations.labels));
    let grace = task.spec.container.stop_grace_period;
    let grace = grace.unwrap_or(DEFAULT_STOP_GRACE_PERIOD);
    let latest_stop = NOTIFICATION_TIME.saturating_add(barrier);
    // A leader that has begun to drain the task knows better when all nodes have followed.
    let stop = if task.draining {
        latest_stop
    } else {
        NOTIFICATION_TIME
    };
    if elapsed < stop {
        ShutdownStep::Drain
    } else if elapsed < latest_stop.saturating_add(grace).saturating_add(KILL_TIME) {
        ShutdownStep::Stop
    } else {
        ShutdownStep::GiveUp
    }
}

#[cfg(test)]
mod tests {
    use super::{ShutdownStep::*, *};

    #[test]
    fn a_task_stops_without_a_leader_and_cannot_hold_the_host_up_for_ever() {
        for (draining, grace, seconds, expected) in [
            (false, 10, 2, Drain),
            (false, 10, 3, Stop),
            (true, 10, 12, Drain),
            (true, 10, 13, Stop),
            (false, 10, 52, Stop),
            (false, 10, 53, GiveUp),
            (false, 300, 300, Stop),
        ] {
            let mut task = Task {
                draining,
                ..Task::default()
            };
            task.spec.container.stop_grace_period = Some(Duration::from_secs(grace));
            let step = shutdown_step(&task, Duration::from_secs(seconds));
            assert_eq!(step, expected, "{draining} {grace} {seconds}");
        }
    }
}
