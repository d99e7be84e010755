//! Names the step of a task's start that takes long. The runner is inside a call then, so a future
//! beside it reports for it.

use std::{convert::Infallible, time::Duration};

use swarm_model::types::{Condition, ConditionKind, SLOW_STEP, Task};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use crate::{state::LocalTask, worker::Report};

/// A part of a task's start that waits for another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Image,
    Volumes,
    Secrets,
    Networks,
    Create,
    Start,
}

impl Step {
    fn condition(self) -> Condition {
        let text = match self {
            Self::Image => "pulling the image",
            Self::Volumes => "checking the volumes",
            Self::Secrets => "fetching the secrets",
            Self::Networks => "connecting the networks",
            Self::Create => "creating the container and its mounts",
            Self::Start => "starting the container with its mounts",
        };
        Condition::new(ConditionKind::SlowStep, text).about(format!("{self:?}"))
    }
}

struct CurrentStep {
    step: Step,
    slow_at: Instant,
    task: Task,
    /// The runner's latest status.
    local: LocalTask,
    /// The last error of an attempt inside the call.
    error: Option<Condition>,
}

impl CurrentStep {
    fn report(&self) -> Report {
        let mut local = self.local.clone();
        if Instant::now() >= self.slow_at {
            local.status.edit_conditions(|all| {
                all.insert(0, self.step.condition());
                all.extend(self.error.clone());
            });
        }
        Report::Status(self.task.clone().into(), local.into())
    }
}

/// The step that a runner is in, if any.
#[derive(Clone)]
pub(in crate::worker) struct Steps {
    current: watch::Sender<Option<Box<CurrentStep>>>,
    slow_after: Duration,
}

impl Default for Steps {
    fn default() -> Self {
        Self {
            current: watch::Sender::new(None),
            slow_after: SLOW_STEP,
        }
    }
}

impl Steps {
    /// Begins a step, unless this is another attempt at the current one. Returns whether that has
    /// ended a slow step.
    pub(super) fn enter(&self, step: Step, task: &Task, local: &LocalTask) -> bool {
        if self
            .current
            .borrow()
            .as_ref()
            .is_some_and(|it| it.step == step)
        {
            return false;
        }
        let was_slow = self.leave();
        self.current.send_replace(Some(Box::new(CurrentStep {
            step,
            slow_at: Instant::now() + self.slow_after,
            task: task.clone(),
            local: local.clone(),
            error: None,
        })));
        was_slow
    }

    /// Ends the step, and returns whether it was slow.
    pub(super) fn leave(&self) -> bool {
        self.current
            .send_replace(None)
            .is_some_and(|it| Instant::now() >= it.slow_at)
    }

    /// Notes the error after which the step's call tries again.
    pub(super) fn note_error(&self, error: Option<Condition>) {
        self.current.send_if_modified(|current| {
            let outdated = current.as_mut().filter(|it| it.error != error);
            outdated.map(|it| it.error = error).is_some()
        });
    }

    /// The report of a new status, with the step if that is slow.
    pub(super) fn report(&self, task: &Task, local: &LocalTask) -> Report {
        let mut report = None;
        self.current.send_if_modified(|current| {
            if let Some(current) = current {
                current.local = local.clone();
                report = Some(current.report());
            }
            false
        });
        report.unwrap_or_else(|| Report::Status(task.clone().into(), local.clone().into()))
    }

    /// Reports each step once it is slow, and then each new error.
    pub(super) async fn report_slow(&self, reports: &mpsc::UnboundedSender<Report>) -> Infallible {
        let mut changes = self.current.subscribe();
        loop {
            let slow_at = changes.borrow_and_update().as_ref().map(|it| it.slow_at);
            if let Some(slow_at) = slow_at {
                tokio::select! {
                    biased;
                    _ = changes.changed() => continue,
                    () = sleep_until(slow_at) => {}
                }
                // Without a worker, the runner ends.
                drop(
                    changes
                        .borrow()
                        .as_ref()
                        .map(|it| reports.send(it.report())),
                );
            }
            changes.changed().await.expect("`self` is a sender");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn text(report: Report) -> String {
        let Report::Status(_, local) = report else {
            panic!("no status")
        };
        local.status.err
    }

    #[tokio::test]
    async fn only_a_slow_step_is_reported_and_then_each_new_error() {
        let (mut steps, (sender, mut reports)) = (Steps::default(), mpsc::unbounded_channel());
        let (task, local) = (Task::default(), LocalTask::new(String::new()));
        steps.enter(Step::Volumes, &task, &local);
        assert!(steps.report_slow(&sender).now_or_never().is_none() && reports.is_empty());
        steps.slow_after = Duration::from_millis(1);
        let watcher = steps.clone();
        tokio::spawn(async move { watcher.report_slow(&sender).await });
        for (error, expected) in [
            (None, "pulling the image"),
            (Some("429"), "pulling the image; 429"),
        ] {
            assert!(!steps.enter(Step::Image, &task, &local));
            steps.note_error(error.map(Condition::other));
            let report = tokio::time::timeout(SLOW_STEP, reports.recv()).await;
            assert_eq!(text(report.unwrap().unwrap()), expected);
        }
        assert!(steps.leave());
        assert_eq!(text(steps.report(&task, &local)), "");
    }
}
