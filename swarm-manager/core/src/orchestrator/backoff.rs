//! Restart delay and exponential backoff.
//!
//! The pause between the end of a task and the start of its replacement is the policy's delay. When
//! tasks of a slot end early several times in a row, the pause grows: 1 s after the second, doubled
//! with each further one, at most a minute. With Docker's default delay of 5 s this shows from the
//! fifth early end on; with a delay of zero from the second. After a task that succeeded (exit
//! code 0) the pause grows to 4 s at most.

use core::time::Duration;

use swarm_model::{
    time::Timestamp,
    types::{RestartPolicy, Task, TaskState},
};

use super::Plan;

/// A task that ran this long before it ended did not end early, and those before it no longer
/// count.
const HEALTHY: Duration = Duration::from_secs(10);
/// The pause after the second early end in a row.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
/// The longest pause that early ends add up to.
const MAX_BACKOFF: Duration = Duration::from_mins(1);
/// The early ends that a success adds up to at most: a pause of 4 s.
const MAX_SUCCESS_STREAK: u32 = 4;

impl Plan {
    /// Whether `pause` has passed since `from`. If not, the service is reconciled again when it
    /// has.
    pub(super) fn has_passed(&mut self, from: Timestamp, pause: Duration, now: Timestamp) -> bool {
        let end = now.end_of_pause(from, pause);
        if let Some(end) = end {
            self.wake_at(end);
        }
        end.is_none()
    }
}

/// How long the task ran before its last status; `None` if it was never seen running.
pub(super) fn ran_for(task: &Task) -> Option<Duration> {
    let started = task.started?;
    Some(task.status.timestamp.since(started.reported))
}

/// How many tasks in a row ended early in the slot, up to and including this one, which has ended
/// by itself.
pub(super) fn early_ends(task: &Task) -> u32 {
    let ends = earlier_ends(task).saturating_add(1);
    if task.status.state == TaskState::Complete {
        // Short tasks that succeed may be meant to run again and again.
        ends.min(MAX_SUCCESS_STREAK)
    } else {
        ends
    }
}

/// The early ends before this task that still count.
pub(super) fn earlier_ends(task: &Task) -> u32 {
    let healthy = ran_for(task).is_some_and(|ran| ran >= HEALTHY);
    if healthy { 0 } else { task.early_ends }
}

/// The pause between the end of a task that ended by itself and the start of its replacement.
pub(super) fn pause(task: &Task) -> Duration {
    let default = RestartPolicy::default();
    let policy = task.spec.restart.as_ref().unwrap_or(&default);
    let backoff = match early_ends(task).checked_sub(2) {
        None => Duration::ZERO,
        Some(doublings) => FIRST_BACKOFF.saturating_mul(2u32.saturating_pow(doublings)),
    };
    policy.delay.max(backoff.min(max_backoff(policy)))
}

/// A limit of attempts within a window must be reached as it would be with the policy's delay
/// alone, so the backoff leaves room for that many attempts.
fn max_backoff(policy: &RestartPolicy) -> Duration {
    if policy.max_attempts == 0 || policy.window.is_zero() {
        return MAX_BACKOFF;
    }
    let attempts = u32::try_from(policy.max_attempts).unwrap_or(u32::MAX);
    let share = policy.window / attempts.saturating_add(1);
    share.clamp(FIRST_BACKOFF, MAX_BACKOFF)
}

#[cfg(test)]
mod tests {
    use swarm_model::types::Started;

    use super::*;
    use crate::fixtures::{at, task};

    fn ended_after(seconds: Option<u64>, early_ends: u32, policy: RestartPolicy) -> Task {
        let mut task = task("t");
        task.spec.restart = Some(policy);
        task.early_ends = early_ends;
        task.started = seconds.map(|_| Started {
            seen: at(1000),
            reported: at(0),
        });
        task.status.timestamp = at(seconds.unwrap_or_default());
        task
    }

    fn policy(delay: u64, max_attempts: u64, window: u64) -> RestartPolicy {
        RestartPolicy {
            delay: Duration::from_secs(delay),
            max_attempts,
            window: Duration::from_secs(window),
            ..RestartPolicy::default()
        }
    }

    #[test]
    fn the_pause_grows_with_early_ends_in_a_row() {
        let pauses = |policy: RestartPolicy| {
            [0, 1, 2, 3, 4, 5, 6, 7, 1000]
                .map(|before| pause(&ended_after(None, before, policy.clone())).as_secs())
        };
        assert_eq!(pauses(policy(0, 0, 0)), [0, 1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(pauses(policy(5, 0, 0)), [5, 5, 5, 5, 8, 16, 32, 60, 60]);
        assert_eq!(pauses(policy(90, 0, 0)), [90; 9]);
        // Nine attempts fit into fifty seconds only if no pause is longer than five.
        assert_eq!(pauses(policy(0, 9, 50)), [0, 1, 2, 4, 5, 5, 5, 5, 5]);
        assert_eq!(pauses(policy(0, 100, 1)), [0, 1, 1, 1, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn a_success_is_repeated_after_four_seconds_at_most() {
        for (before, expected) in [(0, 0), (1, 1), (2, 2), (3, 4), (50, 4)] {
            let mut task = ended_after(None, before, policy(0, 0, 0));
            task.status.state = TaskState::Complete;
            assert_eq!(pause(&task).as_secs(), expected, "{before}");
        }
    }

    #[test]
    fn a_task_that_ran_for_a_while_resets_the_pause() {
        for (ran, expected) in [(None, 8), (Some(9), 8), (Some(10), 1)] {
            let task = ended_after(ran, 7, policy(0, 0, 0));
            assert_eq!(early_ends(&task), expected, "{ran:?}");
        }
    }
}
