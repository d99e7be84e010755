//! Passes deltas on to the worker, and remembers what it has for the hello of the next session.

use parking_lot::{Mutex, MutexGuard};
use swarm_model::assignments::{Delta, Held, Resume};
use tokio::sync::mpsc::UnboundedSender;
use tracing::warn;

use crate::WorkerCommand;

/// The deltas of all sessions go through it, in the order in which the worker applies them.
#[derive(Debug)]
pub(crate) struct Inbox {
    worker: UnboundedSender<WorkerCommand>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    held: Held,
    /// The deltas that have arrived during a [`Pause`], with their digests.
    waiting: Option<Vec<(Delta, Option<u64>)>>,
}

impl Inbox {
    pub(crate) fn new(worker: UnboundedSender<WorkerCommand>) -> Self {
        let state = Mutex::default();
        Self { worker, state }
    }

    /// What the worker has.
    pub(crate) fn resume(&self) -> Option<Resume> {
        self.state().held.resume()
    }

    pub(crate) fn deliver(&self, delta: Delta, digest: Option<u64>) {
        let mut state = self.state();
        if let Some(waiting) = &mut state.waiting {
            waiting.push((delta, digest));
            return;
        }
        state.held.note(&delta, digest);
        if self.worker.send(WorkerCommand::Assignments(delta)).is_err() {
            warn!("assignments arrived after the worker ended");
        }
    }

    /// Holds the deltas of the present session back while another one is being opened, whose first
    /// delta applies to what its hello has named.
    pub(crate) fn pause(&self) -> Pause<'_> {
        self.state().waiting = Some(Vec::new());
        Pause(self)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Delivers the waiting deltas when it is dropped.
#[derive(Debug)]
pub(crate) struct Pause<'a>(&'a Inbox);

impl Pause<'_> {
    /// Another session has replaced the one that sent them.
    pub(crate) fn discard(self) {
        self.0.state().waiting = None;
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let waiting = self.0.state().waiting.take();
        for (delta, digest) in waiting.into_iter().flatten() {
            self.0.deliver(delta, digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worker_keeps_what_a_hello_has_named_until_that_attempt_is_over() {
        let (worker, mut commands) = tokio::sync::mpsc::unbounded_channel();
        let inbox = Inbox::new(worker);
        let deliver = |index| {
            let delta = Delta {
                index,
                ..Delta::default()
            };
            inbox.deliver(delta, Some(7));
        };
        let named = || inbox.resume().map(|resume| resume.index);
        assert_eq!(named(), None);
        deliver(1);
        let failed = inbox.pause();
        deliver(2);
        assert_eq!(named(), Some(1));
        drop(failed);
        let succeeded = inbox.pause();
        deliver(3);
        succeeded.discard();
        assert_eq!(named(), Some(2));
        deliver(4);
        let mut applied = Vec::new();
        while let Ok(WorkerCommand::Assignments(delta)) = commands.try_recv() {
            applied.push(delta.index);
        }
        assert_eq!(applied, [1, 2, 4]);
    }
}
