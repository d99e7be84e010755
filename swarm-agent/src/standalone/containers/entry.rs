//! One standalone container in the agent's memory.

use swarm_agent_engine_api::HostError;
use swarm_agent_executor::{self as executor, ContainerId, Status};
use swarm_api::{HttpError, container::WaitResponse};
use swarm_model::{
    standalone::{networking::Connected, restart::RestartDelay},
    time::Timestamp,
};
use tokio::sync::{Mutex, MutexGuard, watch};

use super::store::Record;

/// Docker's exit code for a container whose process vanished with the machine.
pub(super) const EXIT_UNKNOWN: u32 = 255;

/// A standalone container.
#[derive(Debug)]
pub(crate) struct Entry {
    /// What the executor had made of the definition when the agent first saw it. Its name, status
    /// and limits may be out of date.
    pub(crate) made: executor::Container,
    /// Held while the container changes, but not during a stop's grace period.
    pub(super) operation: Mutex<()>,
    pub(super) state: watch::Sender<State>,
}

/// What changes about a container.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) record: Record,
    pub(crate) phase: Phase,
    /// Its addresses and ports while it runs.
    pub(crate) connected: Option<Connected>,
    /// The exit code and the reason of the last start, if that failed.
    pub(crate) failure: Option<(u32, String)>,
    /// Whether `rm` has begun.
    pub(crate) is_removing: bool,
    /// How many runs and failed starts this agent has seen end.
    pub(super) exits: u64,
    pub(super) exit_code: u32,
    /// Why the last removal failed.
    pub(crate) removal_error: Option<String>,
    /// Whether a `stop` waits for the exit.
    pub(super) is_stopping: bool,
    /// How many `docker restart` are in progress. `--rm` does not apply meanwhile.
    pub(super) restarts_in_progress: u32,
    pub(super) backoff: RestartDelay,
}

/// Where a container is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Never started, or exited.
    Stopped,
    /// From its start until its exit has been handled.
    Running {
        pid: u32,
        started_at: Timestamp,
    },
    /// Its policy starts it after a delay.
    Restarting,
    Removed,
}

impl Entry {
    pub(super) fn new(record: Record, made: executor::Container) -> Self {
        let state = State {
            record,
            phase: Phase::Stopped,
            connected: None,
            failure: None,
            is_removing: false,
            exits: 0,
            exit_code: exit_code(&made.status).unwrap_or_default(),
            removal_error: None,
            is_stopping: false,
            restarts_in_progress: 0,
            backoff: RestartDelay::default(),
        };
        Self {
            made,
            operation: Mutex::default(),
            state: watch::Sender::new(state),
        }
    }

    pub(crate) const fn id(&self) -> &ContainerId {
        &self.made.id
    }

    /// Reads the state.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.borrow())
    }

    /// Changes the state, and wakes those who wait for a change.
    pub(super) fn change<T: Default>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = T::default();
        self.state.send_modify(|state| result = change(state));
        result
    }

    pub(super) fn record(&self) -> Record {
        self.read(|state| state.record.clone())
    }

    pub(super) fn phase(&self) -> Phase {
        self.read(|state| state.phase)
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase(), Phase::Running { .. })
    }

    /// Takes the operation lock of a container that still exists.
    pub(super) async fn lock(&self) -> Result<MutexGuard<'_, ()>, HostError> {
        let guard = self.operation.lock().await;
        if self.phase() == Phase::Removed {
            return Err(HttpError::new(404, format!("No such container: {}", self.id())).into());
        }
        Ok(guard)
    }

    /// Waits for a state, and returns what `wait` then replies.
    pub(super) async fn until(&self, is_reached: impl Fn(&State) -> bool) -> WaitResponse {
        let mut states = self.state.subscribe();
        let reached = states.wait_for(is_reached).await;
        let reply = |state: watch::Ref<'_, State>| {
            WaitResponse::new(state.exit_code.into(), state.removal_error.clone())
        };
        // The sender is `self`'s, so the channel cannot close.
        reached.map_or_default(reply)
    }
}

/// The exit code of a container that has run and does not any more.
pub(super) const fn exit_code(status: &Status) -> Option<u32> {
    match status {
        Status::Exited { exit, .. } => Some(exit.code),
        Status::Lost { .. } => Some(EXIT_UNKNOWN),
        Status::Created | Status::Running { .. } => None,
    }
}
