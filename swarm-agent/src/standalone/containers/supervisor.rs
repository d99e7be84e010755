//! The task that follows a container from its start until no restart policy starts it again.

use std::{sync::Arc, time::Duration};

use swarm_agent_executor::{self as executor, ContainerId};
use swarm_model::{standalone::restart::Next, time::Timestamp};
use swarm_proto::now;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Change, Containers, Entry, Phase, entry::EXIT_UNKNOWN};

/// Between two calls of an executor that cannot say whether a container runs.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Containers {
    /// Handles the exits of a container that is running or restarting, until it stays stopped.
    pub(super) async fn supervise(self: Arc<Self>, entry: Arc<Entry>) {
        let mut delay = Duration::ZERO;
        let mut is_running = entry.is_running();
        loop {
            let next = if is_running {
                self.handle_exit(&entry).await
            } else {
                self.restart_after(&entry, delay).await
            };
            match next {
                Step::Wait => is_running = true,
                Step::Restart(after) => (is_running, delay) = (false, after),
                Step::End => return,
            }
        }
    }

    async fn handle_exit(&self, entry: &Arc<Entry>) -> Step {
        let (code, at) = self.exit_of(entry.id()).await;
        let _alone = entry.operation.lock().await;
        let Phase::Running { started_at, .. } = entry.phase() else {
            return Step::End;
        };
        self.disconnect(entry).await;
        let ran_for = at.since(started_at);
        let next = self.decide(entry, code).await;
        if entry.change(|state| std::mem::take(&mut state.is_stopping)) {
            self.notify(entry, Change::Stopped);
        }
        let seconds = ran_for.as_secs();
        self.notify(entry, Change::Exited { code, seconds });
        self.follow(entry, next, ran_for).await
    }

    /// The exit code and the time of a container's end, however long containerd is away.
    async fn exit_of(&self, id: &ContainerId) -> (u32, Timestamp) {
        use executor::Error::{ExitUnknown, NoSuchContainer, NotRunning};
        loop {
            match self.executor.wait(id).await {
                Ok(exit) => return (exit.code, exit.at),
                Err(ExitUnknown { .. } | NoSuchContainer { .. } | NotRunning { .. }) => {
                    return (EXIT_UNKNOWN, now());
                }
                Err(error) => warn!(container = %id, %error, "cannot wait for a container"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Applies the restart policy, and wakes those who wait for the exit.
    async fn decide(&self, entry: &Entry, code: u32) -> Next {
        let mut record = entry.record();
        let before = record.supervision;
        let is_held = entry.read(|state| state.is_removing || state.restarts_in_progress > 0);
        let next = match record.supervision.after_exit(code) {
            _ if is_held => {
                record.supervision = before;
                Next::Stay
            }
            Next::Remove => Next::Remove,
            _ if self.shutting_down.is_cancelled() => {
                record.supervision = before;
                Next::Stay
            }
            next @ (Next::Stay | Next::Start) => next,
        };
        if record.supervision != before
            && before.outlives_reboot()
            && let Err(error) = self.store.save_supervision(entry.id(), &record).await
        {
            warn!(container = %entry.id(), %error, "cannot save the restart count");
        }
        entry.change(|state| {
            state.phase = match next {
                Next::Start => Phase::Restarting,
                Next::Stay | Next::Remove => Phase::Stopped,
            };
            state.is_removing |= next == Next::Remove;
            (state.record, state.exit_code) = (record, code);
            state.exits += 1;
        });
        next
    }

    async fn follow(&self, entry: &Arc<Entry>, next: Next, ran_for: Duration) -> Step {
        match next {
            Next::Stay => Step::End,
            Next::Start => Step::Restart(entry.change(|state| state.backoff.after_run(ran_for))),
            Next::Remove => {
                self.auto_remove(entry).await;
                Step::End
            }
        }
    }

    async fn restart_after(&self, entry: &Arc<Entry>, delay: Duration) -> Step {
        let exits = entry.read(|state| state.exits);
        // A stop counts as an exit. After it, a start has another supervisor.
        let is_cancelled =
            |state: &super::State| state.phase != Phase::Restarting || state.exits != exits;
        if tokio::time::timeout(delay, entry.until(is_cancelled))
            .await
            .is_ok()
        {
            return Step::End;
        }
        let _alone = entry.operation.lock().await;
        if entry.read(is_cancelled) || self.shutting_down.is_cancelled() {
            return Step::End;
        }
        let Err(failure) = self.launch(entry).await else {
            return Step::Wait;
        };
        info!(container = %entry.id(), error = %failure.error, "cannot restart a container");
        if failure.is_waiting {
            return Step::Restart(entry.change(|state| state.backoff.while_waiting()));
        }
        let next = self.decide(entry, failure.code).await;
        self.follow(entry, next, Duration::ZERO).await
    }
}

/// What a supervisor does next.
enum Step {
    /// Waits for the container's exit.
    Wait,
    /// Starts it after this delay.
    Restart(Duration),
    End,
}
