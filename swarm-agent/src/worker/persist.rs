//! Persists the worker's state while the worker goes on: a sync takes milliseconds, on a busy disk
//! seconds. What changes during a write is written together by the next one, so a hundred starting
//! tasks cost a few syncs.

use swarm_model::assignments::Assignments;
use tokio::task::JoinHandle;
use tracing::error;

use crate::state::{LocalTasks, PendingWrite, StateDir, StateError};

/// The worker's files, and which of them are behind.
#[derive(Debug)]
pub(super) struct Persister {
    state: StateDir,
    assignments: bool,
    tasks: bool,
    writing: Option<JoinHandle<Result<(), StateError>>>,
}

impl Persister {
    pub(super) const fn new(state: StateDir) -> Self {
        Self {
            state,
            assignments: false,
            tasks: false,
            writing: None,
        }
    }

    /// The assignments differ from those in the last call of [`save`](Self::save).
    pub(super) const fn assignments_changed(&mut self) {
        self.assignments = true;
    }

    /// The tasks differ from those in the last call of [`save`](Self::save).
    pub(super) const fn tasks_changed(&mut self) {
        self.tasks = true;
    }

    /// Begins to write what has changed, unless a write is in progress. [`written`](Self::written)
    /// tells when to call this again.
    pub(super) fn save(&mut self, assignments: &Assignments, tasks: &LocalTasks) {
        if self.writing.is_some() || !(self.assignments || self.tasks) {
            return;
        }
        // A copy costs nothing, so the worker does not wait until a large set is encoded.
        let assignments = std::mem::take(&mut self.assignments).then(|| assignments.clone());
        let tasks = std::mem::take(&mut self.tasks).then(|| self.state.local_tasks_file(tasks));
        let state = self.state.clone();
        self.writing = Some(tokio::task::spawn_blocking(move || {
            let files = assignments.map(|it| state.assignments_file(&it));
            let written = files
                .into_iter()
                .chain(tasks)
                .map(|file| file.and_then(PendingWrite::write));
            // One file that cannot be written does not keep the other one from being written.
            written.fold(Ok(()), Result::and)
        }));
    }

    /// Writes what has changed and returns when it is on the disk.
    pub(super) async fn save_all(&mut self, assignments: &Assignments, tasks: &LocalTasks) {
        while self.writing.is_some() || self.assignments || self.tasks {
            self.save(assignments, tasks);
            self.written().await;
        }
    }

    /// Returns when the write that is in progress has ended. Never does if there is none.
    pub(super) async fn written(&mut self) {
        let Some(writing) = &mut self.writing else {
            return std::future::pending().await;
        };
        let outcome = writing.await;
        self.writing = None;
        let problem = match outcome {
            Ok(Ok(())) => return,
            Ok(Err(problem)) => problem.to_string(),
            Err(ended) => ended.to_string(),
        };
        error!(
            problem,
            "cannot save assignments and task states: a restart without managers would lose them"
        );
    }
}
