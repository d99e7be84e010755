//! The worker's part of a reboot or power-off: it stops the tasks when [`shutdown_step`] says so.

use std::{future::pending, time::Duration};

use swarm_agent_core::worker::{ShutdownStep, shutdown_step};
use swarm_model::{
    assignments::{Assignment, AssignmentKey},
    id::TaskId,
    types::TaskState,
};
use tokio::{
    sync::oneshot,
    time::{Instant, Interval, MissedTickBehavior, interval},
};
use tracing::{debug, warn};

use super::Worker;

/// Time between two checks of the tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A shutdown that has begun.
#[derive(Debug)]
pub(super) struct Shutdown {
    began: Instant,
    /// When the last task ended, or was given up.
    idle_since: Option<Instant>,
    ticks: Interval,
    /// Taken when the last task has ended.
    done: Option<oneshot::Sender<()>>,
}

impl Shutdown {
    pub(super) fn begin(done: oneshot::Sender<()>) -> Self {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            began: Instant::now(),
            idle_since: None,
            ticks,
            done: Some(done),
        }
    }

    pub(super) const fn is_over(&self) -> bool {
        self.done.is_none()
    }

    /// Resolves when a check is due. Never does unless a shutdown is in progress.
    pub(super) async fn next_poll(shutdown: Option<&mut Self>) {
        match shutdown.filter(|shutdown| !shutdown.is_over()) {
            Some(shutdown) => drop(shutdown.ticks.tick().await),
            None => pending().await,
        }
    }
}

impl Worker {
    /// Stops the tasks whose time has come, and ends the shutdown when none is left to wait for.
    pub(super) async fn poll_shutdown(&mut self) {
        let Some(elapsed) = self.shutdown.as_ref().map(|it| it.began.elapsed()) else {
            return;
        };
        let is_live = |id: &TaskId| {
            let local = self.local.get(id);
            local.is_some_and(|local| !local.status.state.is_terminal())
        };
        let mut left = Vec::new();
        for (id, handle) in self.running.iter().filter(|(id, _)| is_live(id)) {
            // A task that is no longer assigned stops already. Its container is waited for later.
            let key = AssignmentKey::Task(id.clone());
            if let Some(Assignment::Task(task)) = self.assignments.get(&key) {
                let step = shutdown_step(task, elapsed);
                if step != ShutdownStep::Drain {
                    handle.set_desired_state(task.desired_state.max(TaskState::Shutdown));
                }
                left.push((task, step));
            }
        }
        if left.iter().any(|(_, step)| *step != ShutdownStep::GiveUp)
            || self.host.ingress.delays_shutdown(elapsed)
        {
            return;
        }

        let shutdown = self.shutdown.as_mut();
        let idle_since =
            shutdown.map(|shutdown| *shutdown.idle_since.get_or_insert_with(Instant::now));
        if idle_since.is_some_and(|since| self.host.volumes.delay_shutdown(since.elapsed())) {
            return;
        }

        for (task, _) in left {
            warn!(task = %task.id, name = task.name(), "the task does not exit; continuing the shutdown");
        }
        self.persister
            .save_all(&self.assignments, &self.local)
            .await;
        let done = self.shutdown.as_mut().and_then(|it| it.done.take());
        if done.is_some_and(|done| done.send(()).is_err()) {
            debug!("the shutdown is no longer waited for");
        }
    }
}
