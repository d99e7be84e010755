//! Stops, signals, pauses and restarts a container, and waits for its exit.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use swarm_agent_engine_api::{HostError, StopOptions, WaitCondition};
use swarm_agent_executor::{
    self as executor, ContainerId, Executor, SIGKILL, parse_signal, rules::stop_grace_period,
};
use swarm_api::container::WaitResponse;
use swarm_model::standalone::restart::is_stop_signal;
use tokio::sync::MutexGuard;

use super::{
    Change, Containers, Entry, Phase, State,
    error::{conflict, container_error},
};

/// Ends the process of any container. Succeeds as well if there is none.
pub(crate) async fn stop_process(
    executor: &dyn Executor,
    id: &ContainerId,
    options: &StopOptions,
) -> Result<(), HostError> {
    let stopped = async {
        if options.signal.is_empty() {
            return executor.stop(id, options.timeout).await;
        }
        let signal = parse_signal(&options.signal)?;
        let grace = match options.timeout {
            Some(grace) => grace,
            None => stop_grace_period(&executor.inspect(id).await?.spec),
        };
        executor.kill(id, signal).await?;
        match tokio::time::timeout(grace, executor.wait(id)).await {
            Ok(exit) => exit,
            Err(_still_running) => executor.stop(id, Some(Duration::ZERO)).await,
        }
    };
    match stopped.await {
        Ok(_) | Err(executor::Error::NotRunning { .. } | executor::Error::ExitUnknown { .. }) => {
            Ok(())
        }
        Err(error) => Err(container_error(error)),
    }
}

impl Containers {
    /// Stops a container, so that no restart policy starts it again. Returns when it has released
    /// its ports and, with `--rm`, its name.
    pub(crate) async fn stop(
        &self,
        entry: &Arc<Entry>,
        options: &StopOptions,
    ) -> Result<(), HostError> {
        if !options.signal.is_empty() {
            parse_signal(&options.signal).map_err(container_error)?;
        }
        let Some(exits) = self.cancel(entry, true).await? else {
            return Ok(());
        };
        let stopped = stop_process(self.executor.as_ref(), entry.id(), options).await;
        settle(entry, exits, stopped).await
    }

    /// Sends a signal. After SIGKILL it returns when the container has stopped, as Docker does.
    pub(crate) async fn kill(&self, entry: &Arc<Entry>, signal: u32) -> Result<(), HostError> {
        let mut spec = entry.made.spec.clone();
        entry.made.effective.apply(&mut spec);
        let mut exits = None;
        if is_stop_signal(signal, parse_signal(&spec.stop_signal).ok()) {
            exits = self.cancel(entry, false).await?;
            if exits.is_none() {
                return Ok(());
            }
        }
        let killed = match self.executor.kill(entry.id(), signal).await {
            Err(executor::Error::NotRunning { .. }) if exits.is_some() => Ok(()),
            killed => killed.map_err(container_error),
        };
        match exits.filter(|_| signal == SIGKILL) {
            Some(exits) => settle(entry, exits, killed).await,
            None => killed,
        }
    }

    /// Takes the container's lock. A start that has it gives up on a plugin that hangs.
    pub(super) async fn lock_to_stop<'a>(
        &self,
        entry: &'a Entry,
    ) -> Result<MutexGuard<'a, ()>, HostError> {
        tokio::select! {
            locked = entry.lock() => locked,
            never = self.executor.interrupt_start(entry.id()) => match never {},
            never = self.networks.interrupt(entry.id()) => match never {},
        }
    }

    /// Records that the user wants the container stopped. If it runs, returns the number of its
    /// exits so far.
    async fn cancel(&self, entry: &Arc<Entry>, is_stop: bool) -> Result<Option<u64>, HostError> {
        let _alone = self.lock_to_stop(entry).await?;
        // A container whose `docker restart` is interrupted is still wanted.
        if !is_stop || entry.read(|state| state.restarts_in_progress == 0) {
            self.set_wanted(entry, false).await?;
        }
        Ok(entry.change(|state| match state.phase {
            Phase::Running { .. } => {
                state.is_stopping |= is_stop;
                Some(state.exits)
            }
            Phase::Restarting => {
                state.phase = Phase::Stopped;
                state.exits += 1;
                None
            }
            Phase::Stopped | Phase::Removed => None,
        }))
    }

    /// Stops a container if it runs, and starts it.
    pub(crate) async fn restart(
        self: &Arc<Self>,
        entry: &Arc<Entry>,
        options: &StopOptions,
    ) -> Result<(), HostError> {
        entry.change(|state| state.restarts_in_progress += 1);
        let stopped = self.stop(entry, options).await;
        entry.change(|state| state.restarts_in_progress -= 1);
        stopped?;
        self.start(entry).await?;
        self.notify(entry, Change::Restarted);
        Ok(())
    }

    /// Freezes or thaws the processes of a running container.
    pub(crate) async fn set_paused(&self, entry: &Entry, is_paused: bool) -> Result<(), HostError> {
        let _alone = entry.lock().await?;
        let id = entry.id();
        if entry.phase() == Phase::Restarting {
            let text = format!("Container {id} is restarting, wait until the container is running");
            return Err(conflict(text));
        }
        let changed = if is_paused {
            self.executor.pause(id).await
        } else {
            self.executor.resume(id).await
        };
        changed.map_err(container_error)
    }
}

impl Entry {
    /// The exit code at `condition`. Exits count from this call, not from the first poll.
    pub(crate) fn wait(
        self: Arc<Self>,
        condition: WaitCondition,
    ) -> BoxFuture<'static, WaitResponse> {
        let exits = self.read(|state| state.exits);
        let is_reached = move |state: &State| match condition {
            _ if state.phase == Phase::Removed => true,
            WaitCondition::NotRunning => state.phase == Phase::Stopped || state.exits > exits,
            WaitCondition::NextExit => state.exits > exits,
            WaitCondition::Removed => state.removal_error.is_some(),
        };
        async move { self.until(is_reached).await }.boxed()
    }
}

/// Waits until the supervisor has handled the exit that follows `exits`. `--rm` may have removed
/// the container under the call that `ended` it.
async fn settle(entry: &Entry, exits: u64, ended: Result<(), HostError>) -> Result<(), HostError> {
    if entry.read(|state| state.exits == exits) {
        ended?;
    }
    entry.until(|state| state.exits > exits).await;
    drop(entry.operation.lock().await);
    Ok(())
}
