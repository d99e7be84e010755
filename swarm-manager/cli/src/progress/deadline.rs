//! The progress deadline of a wait. The swarm tries for ever to place and restart tasks, but a
//! pipeline must end. Tasks that are merely slow, as during a pull or a volume's move, have none.

use std::collections::BTreeSet;

use swarm_model::{time::Timestamp, types::ConditionKind};

use super::{COMPLETE, FAILED, SHUTDOWN, TaskView, View, modes::iteration, stall::Stall};

/// The obstacles of pending tasks that have a deadline.
const OBSTACLES: [ConditionKind; 3] = [
    ConditionKind::NoSuitableNode,
    ConditionKind::NoFreeNode,
    ConditionKind::VolumeHasWriter,
];
/// The failures that make a crash loop.
const FAILURES: usize = 5;

/// The obstacles since the last progress.
#[derive(Debug, Default)]
pub(super) struct Deadline {
    /// In nanoseconds.
    timeout: i64,
    /// The most tasks that have run or completed at one poll.
    best: usize,
    unplaced: Stall,
    /// The creation times of the failed tasks that were seen.
    seen: BTreeSet<Option<Timestamp>>,
    /// The polls that have found a new failure.
    failures: Vec<i64>,
}

impl Deadline {
    pub(super) fn new(timeout: i64) -> Self {
        Self {
            timeout,
            ..Self::default()
        }
    }

    /// Whether a wait that began at `since` has lasted too long.
    pub(super) fn is_over(&self, since: i64, now: i64) -> bool {
        now - since >= self.timeout
    }

    /// Returns the cause once the wait is to end. `now` is in nanoseconds.
    pub(super) fn passed(&mut self, view: &View<'_>, now: i64) -> Option<String> {
        let run = iteration(view.service);
        let tasks = (view.tasks.iter()).filter(|it| run.is_none() || it.iteration == run);
        let is_success = |task: &TaskView| run.is_some() && task.state == COMPLETE;
        let good = tasks
            .clone()
            .filter(|it| it.is_running() || is_success(it))
            .count();
        if good > self.best {
            (self.best, self.unplaced) = (good, Stall::default());
            self.failures.clear();
        }
        let mut newest = None;
        for task in tasks
            .clone()
            .filter(|it| it.state >= FAILED || it.state == COMPLETE)
        {
            if !is_success(task) && self.seen.insert(task.created) {
                newest = Some(task);
            }
        }
        let delay = (view.service.spec.update_config.as_ref()).map_or(0, |it| it.delay);
        let timeout = self.timeout.saturating_add(delay);
        if let Some(task) = newest {
            self.failures.push(now);
            let is_late = now - self.failures[0] >= timeout;
            if is_late && self.failures.len() >= FAILURES {
                let error = Some(task.error.as_str()).filter(|it| !it.is_empty());
                return Some(format!(
                    "its tasks keep ending: {}",
                    error.unwrap_or("exit code 0")
                ));
            }
        }
        // The running tasks of a job make room for its others.
        let is_working = run.is_some() && tasks.clone().any(TaskView::is_running);
        let found = unplaced(view, tasks).filter(|_| !is_working);
        let cause = self.unplaced.confirmed(found, now, timeout)?;
        Some(cause.to_owned())
    }
}

/// The reason for which a task has no node.
fn unplaced<'t>(
    view: &View<'_>,
    mut tasks: impl Iterator<Item = &'t TaskView> + Clone,
) -> Option<&'t str> {
    let (service, mode) = (view.service, &view.service.spec.mode);
    let is_per_node = mode.global.is_some() || mode.global_job.is_some();
    if is_per_node && service.cron_status.is_none() && tasks.clone().all(|it| it.state == SHUTDOWN)
    {
        return Some("no active node meets its constraints");
    }
    tasks.find_map(|task| {
        let obstacle = task.obstacle.filter(|_| task.desired <= COMPLETE)?;
        OBSTACLES.contains(&obstacle).then_some(task.error.as_str())
    })
}
