//! A slot of a job's run starts again only after its task has failed, or its node was drained or
//! has stayed away beyond its wait. Two runs of a job do not overlap, with the same exceptions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use swarm_model::{
    id::{NodeId, TaskId},
    store::{Event, Object, Store},
    types::{Availability, NodeState, Task, TaskState},
};

use super::Count;
use crate::env::elapsed;

/// Docker's 15 seconds, less what the clocks of two leaders may differ by.
const WAIT: Duration = Duration::from_secs(11);

/// The tasks of jobs whose containers have run.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    started: BTreeMap<TaskId, Task>,
    /// The tasks that may be repeated or overlapped.
    excused: BTreeSet<TaskId>,
    down_since: BTreeMap<NodeId, Duration>,
}

impl Runs {
    /// Notes that the managers have lost their memory or their sense of time.
    pub(crate) fn excuse_all(&mut self, store: &Store) {
        let stored = store.tasks().map(|task| &task.id);
        self.excused
            .extend(self.started.keys().chain(stored).cloned());
    }

    /// Notes the tasks that a restore has taken out of the store. Their nodes may still start them.
    pub(super) fn excuse_forgotten(&mut self, events: &[Event]) {
        for event in events {
            if let Event::Removed(Object::Task(task)) = event {
                self.excused.insert(task.id.clone());
            }
        }
    }

    /// `running` are the tasks of jobs whose containers run now.
    pub(crate) fn check(
        &mut self,
        store: &Store,
        running: &[Task],
        count: Count<'_>,
    ) -> Result<(), String> {
        self.note_excuses(store, count);
        for task in running {
            if self.started.contains_key(&task.id) {
                continue;
            }
            let others = self
                .started
                .values()
                .filter(|it| it.service == task.service);
            let is_excused = |id| self.excused.contains(id) || self.excused.contains(&task.id);
            for other in others.filter(|it| !is_excused(&it.id)) {
                let (new, old) = (task.container_name(), &other.id);
                if (other.job_iteration, other.slot) == (task.job_iteration, task.slot) {
                    return Err(format!("{new} runs the job of task {old} again"));
                }
                if other.job_iteration != task.job_iteration
                    && running.iter().any(|it| it.id == *old)
                {
                    return Err(format!("{new} overlaps with task {old} of another run"));
                }
            }
            count("tasks of jobs");
            self.started.insert(task.id.clone(), task.clone());
        }
        Ok(())
    }

    fn note_excuses(&mut self, store: &Store, count: Count<'_>) {
        for node in store.nodes() {
            let mut tasks = store.tasks_of_node(&node.id);
            if node.status.state != NodeState::Down {
                self.down_since.remove(&node.id);
            } else if !self.down_since.contains_key(&node.id) {
                self.down_since.insert(node.id.clone(), elapsed());
                if tasks.any(|it| it.job_iteration.is_some() && !it.status.state.is_terminal()) {
                    count("outages under a job");
                }
            }
            let since = self.down_since.get(&node.id);
            let is_lost = since.is_some_and(|since| elapsed() >= *since + WAIT)
                || node.spec.availability == Availability::Drain;
            // A move stops the tasks that mount its volume.
            let is_excused = |task: &&Task| {
                is_lost
                    || task.status.state == TaskState::Failed
                    || !task.spec.container.mounts.is_empty()
            };
            let tasks = store.tasks_of_node(&node.id).filter(is_excused);
            self.excused.extend(tasks.map(|task| task.id.clone()));
        }
    }
}

/// A client ends with an error when a job is paused, so none of its tasks may be left to run.
pub(super) fn check_paused(
    store: &Store,
    events: &[Event],
    count: Count<'_>,
) -> Result<(), String> {
    for event in events {
        let Event::Updated {
            new: Object::Service(job),
            ..
        } = event
        else {
            continue;
        };
        let Some(run) = job.job_status.filter(|_| job.update_status.is_some()) else {
            continue;
        };
        count("failed jobs");
        let tasks = store.tasks_of_service(&job.id);
        let mut tasks = tasks.filter(|task| task.job_iteration == Some(run.iteration));
        let is_open = |task: &Task| task.is_wanted() && !task.status.state.is_terminal();
        if let Some(task) = tasks.find(|it| is_open(it) || it.status.state == TaskState::Complete) {
            return Err(format!("the job of task {} is paused", task.id));
        }
    }
    Ok(())
}
