//! Starts a container. A start that fails leaves no address or port behind.

use std::{sync::Arc, time::Duration};

use swarm_agent_engine_api::HostError;
use swarm_agent_executor::{self as executor, ContainerId, Executor, Status};
use swarm_api::HttpError;
use swarm_model::{standalone::restart::RestartDelay, time::Timestamp};
use swarm_proto::now;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{
    Change, Containers, Entry, Phase,
    error::{conflict, container_error},
};

/// Docker's exit code for a start that failed for another reason than the program.
const EXIT_START_FAILED: u32 = 128;
/// Between attempts to reach a containerd that has gone away during a start.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a container was not started.
pub(super) struct Failure {
    pub(super) code: u32,
    pub(super) error: HttpError,
    /// It needs a manager or another container, which may only be late after a reboot.
    pub(super) is_waiting: bool,
}

impl Failure {
    pub(super) fn waiting(mut self) -> Self {
        self.is_waiting = true;
        self
    }
}

impl From<HostError> for Failure {
    fn from(error: HostError) -> Self {
        let error = HttpError::from(error);
        Self {
            code: EXIT_START_FAILED,
            is_waiting: error.status() == 503,
            error,
        }
    }
}

impl From<executor::Error> for Failure {
    fn from(error: executor::Error) -> Self {
        Self {
            code: error.exit_code().unwrap_or(EXIT_START_FAILED),
            is_waiting: matches!(error, executor::Error::Unreachable { .. }),
            error: container_error(error).into(),
        }
    }
}

impl Containers {
    /// Starts a container. Returns whether it was stopped before.
    pub(crate) async fn start(self: &Arc<Self>, entry: &Arc<Entry>) -> Result<bool, HostError> {
        let _alone = entry.lock().await?;
        if entry.read(|state| state.is_removing) {
            return Err(conflict(
                "container is marked for removal and cannot be started",
            ));
        }
        if self.shutting_down.is_cancelled() {
            return Err(HttpError::new(503, "this host is shutting down").into());
        }
        if entry.phase() != Phase::Stopped {
            return Ok(false);
        }
        entry.change(|state| {
            state.record.supervision.restart_count = 0;
            (state.backoff, state.removal_error) = (RestartDelay::default(), None);
        });
        self.set_wanted(entry, true).await?;
        let Err(failure) = self.launch(entry).await else {
            swarm_loops::spawn("container", Arc::clone(self).supervise(Arc::clone(entry)));
            return Ok(true);
        };
        entry.change(|state| state.exits += 1);
        self.set_wanted(entry, false).await?;
        if entry.read(|state| state.record.supervision.auto_remove) {
            self.auto_remove(entry).await;
        }
        Err(failure.error.into())
    }

    /// Records whether a user wants the container to run.
    pub(super) async fn set_wanted(&self, entry: &Entry, is_wanted: bool) -> Result<(), HostError> {
        let mut record = entry.record();
        let has_changed = record.supervision.is_wanted != is_wanted;
        record.supervision.is_wanted = is_wanted;
        if has_changed && record.supervision.outlives_reboot() {
            match self.store.save_supervision(entry.id(), &record).await {
                // A failing disk must not keep a user from stopping and removing containers.
                Err(error) if !is_wanted => {
                    warn!(container = %entry.id(), %error, "a reboot will start this container");
                }
                saved => saved?,
            }
        }
        entry.change(|state| state.record = record);
        Ok(())
    }

    /// Connects and starts a container whose lock the caller holds.
    pub(super) async fn launch(&self, entry: &Arc<Entry>) -> Result<(), Failure> {
        let started = async {
            match entry.read(|state| state.record.networking.shared_with.clone()) {
                Some(other) => self.join_network_of(entry.id(), &other).await?,
                None => self.connect(entry, &entry.record()).await?,
            }
            self.set_link_variables(entry).await?;
            let asked_at = now();
            let pid = self.start_process(entry).await?;
            let started_at = self.started_at(entry.id()).await;
            Ok::<_, Failure>((pid, started_at.unwrap_or(asked_at)))
        };
        match started.await {
            Ok((pid, started_at)) => {
                entry.change(|state| {
                    (state.phase, state.failure) = (Phase::Running { pid, started_at }, None);
                });
                self.notify(entry, Change::Started);
                Ok(())
            }
            Err(failure) => {
                self.disconnect(entry).await;
                entry.change(|state| {
                    state.failure = Some((failure.code, failure.error.to_string()));
                    state.exit_code = failure.code;
                });
                Err(failure)
            }
        }
    }

    /// The time that the executor has recorded before the process could write its first line.
    async fn started_at(&self, id: &ContainerId) -> Option<Timestamp> {
        match self.executor.inspect(id).await.ok()?.status {
            Status::Running { started_at, .. } | Status::Lost { started_at } => Some(started_at),
            Status::Exited { started_at, .. } => started_at,
            Status::Created => None,
        }
    }

    /// Only the runtime's refusal says that nothing runs. After any other error the reply may have
    /// been lost, and a container that runs must not lose its network and its supervisor.
    async fn start_process(&self, entry: &Arc<Entry>) -> Result<u32, executor::Error> {
        let id = entry.id();
        let error = match self.executor.start(id).await {
            Err(error) if error.exit_code().is_none() => error,
            known => return known,
        };
        let deadline = Instant::now() + RECONNECT_TIMEOUT;
        while Instant::now() < deadline {
            match self.executor.inspect(id).await.map(|found| found.status) {
                Ok(Status::Running { pid, .. }) => return Ok(pid),
                Err(executor::Error::Unreachable { .. }) => sleep(RECONNECT_DELAY).await,
                Ok(_) | Err(_) => return Err(error),
            }
        }
        tokio::spawn(undo_late_start(
            Arc::clone(&self.executor),
            Arc::clone(entry),
        ));
        Err(error)
    }
}

/// Stops a container whose start has failed for its user, if containerd carries it out after all.
/// It would run without a network and a supervisor.
async fn undo_late_start(executor: Arc<dyn Executor>, entry: Arc<Entry>) {
    loop {
        let replies = executor.runtime().await.is_ok();
        sleep(5 * RECONNECT_DELAY).await;
        let _alone = entry.operation.lock().await;
        // Otherwise a later start takes the process over.
        if entry.phase() != Phase::Stopped {
            return;
        }
        if replies
            && !matches!(
                executor.stop(entry.id(), None).await,
                Err(executor::Error::Unreachable { .. })
            )
        {
            return;
        }
    }
}
