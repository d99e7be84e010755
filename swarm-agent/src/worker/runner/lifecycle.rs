//! The life of a task's container: started, watched, ended. An end is reported only when the
//! executor is sure that no process of the container runs any more, because the managers then start
//! a replacement, which may use the same volume.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use swarm_agent_core::worker::{Outcome, uses_host_network};
use swarm_agent_executor::{Error as ExecutorError, Exit, Status};
use swarm_model::{
    backoff::Backoff,
    devices::HostAccess,
    health_check::{Health, HealthStatus},
    types::{Condition, ConditionKind, Volume},
};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{Runner, Step, StepError, failure::condition};

/// Pauses before the executor is asked again after it failed.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// How long a task that has not been started waits for a containerd that is unreachable.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);
const WAITS_FOR_WRITER: &str = "waiting for an earlier task with the same volume to end";
const WAITS_FOR_DEVICE: &str = "waiting for an earlier task with the same device to end";

/// What has become of an attempt to start a container.
enum Start {
    Runs { pid: u32 },
    Waits(ConditionKind, &'static str),
}

impl Runner {
    /// Starts the container and waits until it can serve. While containerd is unreachable it is not
    /// known whether the container runs, so this tries again until it responds. `None` if the
    /// managers want the task to stop meanwhile.
    pub(super) async fn start(&mut self) -> Option<Outcome> {
        // An earlier agent with other options may have made the container.
        if let Err(refusal) = HostAccess::granted(&self.task, &self.host.description) {
            return Some(Outcome::Failed(StepError::Device(refusal).condition()));
        }
        self.enter(Step::Start);
        if self.lacks_endpoint() {
            let outcome = self.unless_stopped(Self::rejoin).await?;
            if matches!(outcome, Outcome::Failed(_)) {
                return Some(outcome);
            }
        }
        let mut pauses = RETRY;
        loop {
            let admitted = self.host.volumes.admit(&self.task).await;
            let written = match admitted {
                Ok(written) => written,
                Err(refusal) => {
                    return Some(Outcome::Failed(StepError::Volume(refusal).condition()));
                }
            };
            self.may_run = true;
            let started = tokio::select! {
                started = self.try_to_start(&written) => started,
                never = self.interrupt_start() => match never {},
            };
            match started {
                Ok(Start::Waits(kind, text)) => self.report_error(Condition::new(kind, text)),
                Ok(Start::Runs { pid }) => {
                    self.container_status().pid = pid;
                    self.note_successful_start();
                    self.publish_host_ports();
                    if self.steps.leave() {
                        self.local.status.set_conditions([]);
                        self.send_status();
                    }
                    return self.unless_stopped(Self::become_ready).await;
                }
                // An earlier agent started it, and it has ended since.
                Err(ExecutorError::Ended { .. }) => return Some(self.end().await),
                Err(error @ ExecutorError::Unreachable { .. }) => {
                    self.report_error(condition(&error));
                }
                Err(error) => return Some(Outcome::Failed(self.failed_start(&error).await)),
            }
            tokio::select! {
                () = sleep(pauses.pause()) => {}
                () = self.stop_requested() => return None,
            }
        }
    }

    /// Once the managers want the task to stop, keeps its start from waiting for a volume plugin.
    async fn interrupt_start(&self) -> Infallible {
        self.stop_requested().await;
        match self.container_id() {
            Ok(id) => self.host.executor.interrupt_start(&id).await,
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits while another writer runs with one of the `written` volumes, or any task with one of
    /// this one's exclusive devices.
    async fn try_to_start(
        &self,
        written: &BTreeMap<String, Option<Volume>>,
    ) -> Result<Start, ExecutorError> {
        let (id, executor) = (self.container_id()?, &self.host.executor);
        let devices = self.lock_devices().await;
        if written.is_empty() && devices.is_empty() {
            return executor.start(&id).await.map(|pid| Start::Runs { pid });
        }
        let (volumes, mut locks) = (&self.host.volumes, Vec::new());
        for name in written.keys() {
            locks.push(volumes.starting.lock(name).await);
        }
        let others = executor.list().await?;
        if (others.iter()).any(|other| volumes.is_rival(other, &self.task, written)) {
            return Ok(Start::Waits(ConditionKind::VolumeInUse, WAITS_FOR_WRITER));
        }
        if (others.iter()).any(|other| self.is_device_held_by(other, &id)) {
            return Ok(Start::Waits(ConditionKind::DeviceInUse, WAITS_FOR_DEVICE));
        }
        executor.start(&id).await.map(|pid| Start::Runs { pid })
    }

    /// Notes which ports of this host lead to the task.
    fn publish_host_ports(&mut self) {
        // On the host's network there is no translation, so the task has only its own ports.
        if !uses_host_network(&self.task) {
            self.local.status.host_ports = self.task.host_ports().cloned().collect();
        }
    }

    /// Waits until the container is healthy, or without a health check until its processes listen.
    async fn become_ready(&mut self) -> Outcome {
        let Some(health) = self.health() else {
            return self.become_listening().await;
        };
        self.follow_health(health, true).await
    }

    /// Waits for the container's end, and stops the container if it becomes unhealthy.
    pub(super) async fn wait(&mut self) -> Outcome {
        let Some(health) = self.health() else {
            return self.watch_listening().await;
        };
        self.follow_health(health, false).await
    }

    /// Follows the health check until the container has ended or is unhealthy, or with
    /// `until_healthy` until it is healthy. Reports while its health is unknown.
    async fn follow_health(
        &mut self,
        health: watch::Receiver<Health>,
        until_healthy: bool,
    ) -> Outcome {
        let is_ready = |it: &Health| until_healthy && it.status == HealthStatus::Healthy;
        loop {
            let is_reported = self.local.status.has(ConditionKind::HealthUnknown);
            let is_new = |it: &Health| {
                // An earlier agent's report stands until this one has a result.
                let is_unknown = it.unknown.is_some() || (is_reported && it.log.is_empty());
                is_unknown != is_reported || is_ready(it) || it.status == HealthStatus::Unhealthy
            };
            let now = tokio::select! {
                outcome = self.end() => return outcome,
                now = found(health.clone(), is_new) => now,
            };
            self.local.status.edit_conditions(|all| {
                all.retain(|it| it.kind != ConditionKind::HealthUnknown);
                all.extend(now.unknown.as_ref().map(|reason| {
                    Condition::new(
                        ConditionKind::HealthUnknown,
                        format!("cannot run the health check: {reason}"),
                    )
                }));
            });
            if now.status == HealthStatus::Unhealthy {
                return self.give_up().await;
            }
            if is_ready(&now) {
                return Outcome::Done;
            }
            self.send_status();
        }
    }

    /// The results of the container's health check; `None` if it has none.
    pub(super) fn health(&self) -> Option<watch::Receiver<Health>> {
        self.host.executor.health(&self.container_id().ok()?)
    }

    /// Stops an unhealthy container. It may take as long as its grace period allows, so the
    /// managers learn at once that it serves no longer.
    async fn give_up(&mut self) -> Outcome {
        self.container_status().unhealthy = true;
        self.send_status();
        let probe = self.health().and_then(|it| it.borrow().log.last().cloned());
        let exit = self.end_container().await;
        Outcome::Unhealthy {
            code: exit.as_ref().map_or(-1, exit_code),
            probe,
        }
    }

    /// Waits for the container's end.
    pub(super) async fn end(&self) -> Outcome {
        let mut pauses = RETRY;
        loop {
            match self.try_to_wait().await {
                Ok(exit) => return self.exited(&exit),
                Err(ExecutorError::Unreachable { .. }) => {} // the container runs without containerd
                Err(error) => return Outcome::Failed(condition(&error)),
            }
            sleep(pauses.pause()).await;
        }
    }

    fn exited(&self, exit: &Exit) -> Outcome {
        let code = exit_code(exit);
        match &exit.error {
            Some(error) => Outcome::Failed(Condition::other(error)),
            None if exit.oom_of_host => Outcome::OutOfMemory {
                code,
                limit_bytes: 0,
            },
            None if exit.oom_killed => Outcome::OutOfMemory {
                code,
                limit_bytes: self.task.spec.resources.limits.memory_bytes,
            },
            None => Outcome::Exited { code },
        }
    }

    /// The wait has a task of its own, because recording an exit blocks on a frozen disk.
    async fn try_to_wait(&self) -> Result<Exit, ExecutorError> {
        let (id, host) = (self.container_id()?, self.host.clone());
        let wait = swarm_loops::spawn("task-exit", async move { host.executor.wait(&id).await });
        match AbortOnDropHandle::new(wait).await {
            Ok(exit) => exit,
            Err(_agent_exits) => std::future::pending().await,
        }
    }

    /// Stops the container if it runs, and returns when it is certain that no process of it is
    /// left. Until then the task keeps its state, and its status says what is in the way. Returns
    /// how the container ended, if that is known.
    pub(super) async fn end_container(&mut self) -> Option<Exit> {
        let (mut pauses, mut has_failed) = (RETRY, false);
        while self.may_run {
            match self.try_to_end().await {
                Ok(exit) => {
                    self.may_run = false;
                    return exit;
                }
                Err(error) => {
                    let text = format!("the container may still run: {error}");
                    self.report_error(Condition {
                        text,
                        ..condition(&error)
                    });
                    if !std::mem::replace(&mut has_failed, true) {
                        self.failed_stop(&error).await;
                    }
                    sleep(pauses.pause()).await;
                }
            }
        }
        None
    }

    async fn try_to_end(&self) -> Result<Option<Exit>, ExecutorError> {
        // No container can have a name that is not valid.
        let Ok(id) = self.container_id() else {
            return Ok(None);
        };
        let error = match self.host.executor.stop(&id, None).await {
            Ok(exit) => return Ok(Some(exit)),
            Err(error) if has_ended(&error) => return Ok(None),
            Err(error) => error,
        };
        // It may have been stopped all the same, for example if only its exit code could not be
        // written to a full disk.
        match self.host.executor.inspect(&id).await {
            Ok(found) if !matches!(found.status, Status::Running { .. }) => Ok(None),
            Err(missing) if has_ended(&missing) => Ok(None),
            Ok(_) | Err(_) => Err(error),
        }
    }
}

/// Resolves when the health check comes to a result. Never does if the container ends before.
async fn found(mut health: watch::Receiver<Health>, wanted: impl Fn(&Health) -> bool) -> Health {
    let reached = health.wait_for(wanted).await.map(|it| it.clone());
    match reached {
        Ok(health) => health,
        Err(_ended) => std::future::pending().await,
    }
}

/// Whether the error means that no process of the container runs, see
/// [`swarm_agent_executor::Executor`].
pub(in crate::worker) fn has_ended(error: &ExecutorError) -> bool {
    matches!(
        error,
        ExecutorError::NoSuchContainer { .. }
            | ExecutorError::NotRunning { .. }
            | ExecutorError::ExitUnknown { .. }
    )
}

pub(super) fn exit_code(exit: &Exit) -> i32 {
    i32::try_from(exit.code).unwrap_or(-1)
}
