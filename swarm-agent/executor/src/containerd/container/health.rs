//! Checks the health of running containers. Each has a monitor, which runs its probes one after
//! another with `exec`. What a result means is decided in `swarm_agent_core::worker`.
//!
//! A monitor ends with its container. It does not survive the agent: the next one starts new
//! monitors, which continue from "healthy" or "starting" and have no failed probes yet.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use containerd_client::types::v1::Status as TaskStatus;
use futures::StreamExt;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use swarm_executor_base::sys::time;
use swarm_model::health_check::{
    Health, HealthPlan, HealthStatus, MAX_PROBE_OUTPUT, Probe, probe_output, timeout_output,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::pause::is_paused;
use super::record::Record;
use crate::containerd::Engine;
use crate::executor::{Event, ExecStream, ProbeCounts};
use crate::spec::{ContainerId, ExecSpec};
use crate::{Error, Timestamp};

/// The monitors of all containers that have been started by this agent or were running when it
/// started.
#[derive(Debug, Default)]
pub(crate) struct Monitors(Mutex<BTreeMap<ContainerId, Monitor>>);

#[derive(Debug)]
struct Monitor {
    health: watch::Receiver<Health>,
    task: JoinHandle<()>,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Monitors {
    /// The health of a container and every change of it. `None` if it is not checked.
    pub(crate) fn health(&self, id: &ContainerId) -> Option<watch::Receiver<Health>> {
        let monitors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        monitors.get(id).map(|monitor| monitor.health.clone())
    }

    /// Adds a monitor unless the container has one.
    fn ensure(&self, id: &ContainerId, start: impl FnOnce() -> Monitor) {
        let mut monitors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        monitors.entry(id.clone()).or_insert_with(start);
    }

    /// Ends the monitor of a container that is being removed or started again.
    pub(crate) fn forget(&self, id: &ContainerId) {
        let mut monitors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        monitors.remove(id);
    }

    /// Ends all monitors. They hold the engine, so it would not end without this.
    pub(crate) fn end(&self) {
        let mut monitors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        monitors.clear();
    }
}

/// See [`ProbeCounts`].
#[derive(Debug, Default)]
pub(crate) struct ProbeCounters {
    all: AtomicU64,
    errors: AtomicU64,
}

impl ProbeCounters {
    pub(crate) fn counts(&self) -> ProbeCounts {
        ProbeCounts {
            all: self.all.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
        }
    }
}

impl Engine {
    /// Starts to check every container that runs. Those that are checked already are left alone.
    pub(crate) async fn monitor_running(engine: &Arc<Self>) -> Result<(), Error> {
        let tasks = engine.tasks_by_id().await?;
        for stored in engine.stored_containers().await? {
            let task = tasks.get(&stored.id);
            if task.is_some_and(|task| task.status() == TaskStatus::Running || is_paused(task))
                && let Some(record) = Record::from_stored(&stored)
                && let Ok(id) = ContainerId::new(stored.id)
            {
                Self::monitor(engine, &id, record);
            }
        }
        Ok(())
    }

    /// Starts to check a container that has been started, if its health is to be checked.
    pub(crate) fn monitor(engine: &Arc<Self>, id: &ContainerId, record: Record) {
        let Some(plan) = record.health else {
            return;
        };
        let history = engine.directories.directory(id).history();
        let started_at = history.started_at.unwrap_or(record.created_at);
        engine.monitors.ensure(id, || {
            let (sender, health) = watch::channel(Health::resumed(history.was_healthy));
            let check = Check {
                engine: Arc::clone(engine),
                id: id.clone(),
                plan,
                started_at,
            };
            let task = swarm_loops::spawn("health-check", check.run(sender));
            Monitor { health, task }
        });
    }

    /// Remembers that a probe has succeeded, for the agent that comes after this one.
    async fn record_healthy(&self, id: &ContainerId) {
        let _noting = self.containers.lock(id.as_str()).await;
        let directory = self.directories.directory(id);
        let mut history = directory.history();
        history.was_healthy = true;
        directory.record_history(history);
    }
}

/// What a monitor has to know.
struct Check {
    engine: Arc<Engine>,
    id: ContainerId,
    plan: HealthPlan,
    started_at: Timestamp,
}

impl Check {
    /// Runs probes until the container has ended.
    async fn run(self, health: watch::Sender<Health>) {
        loop {
            let pause = health
                .borrow()
                .pause(&self.plan, self.started_at, time::now());
            tokio::time::sleep(pause).await;
            self.engine.freezes.thawed(&self.id).await;
            let (start, began) = (time::now(), std::time::Instant::now());
            let (exit_code, output) = match self.probe().await {
                _ if self.engine.freezes.was_frozen_since(&self.id, began) => continue,
                Ok(found) => found,
                Err(Error::NotRunning { .. } | Error::NoSuchContainer { .. }) => return,
                // This says nothing about the container, which runs on without containerd.
                Err(error @ (Error::Unreachable { .. } | Error::Paused { .. })) => {
                    tracing::debug!(container = %self.id, %error, "skipping a health check");
                    continue;
                }
                Err(error) => {
                    self.engine.probes.errors.fetch_add(1, Ordering::Relaxed);
                    (-1, error.to_string())
                }
            };
            self.engine.probes.all.fetch_add(1, Ordering::Relaxed);
            let probe = Probe {
                start,
                end: time::now(),
                exit_code,
                output,
            };
            let before = health.borrow().status;
            health.send_modify(|health| health.record(&self.plan, self.started_at, probe));
            let status = health.borrow().status;
            if status != before {
                self.publish(status).await;
            }
        }
    }

    async fn publish(&self, status: HealthStatus) {
        tracing::info!(container = %self.id, ?status, "the health of a container has changed");
        let id = self.id.clone();
        self.engine.publish(Event::HealthChanged { id, status });
        if status == HealthStatus::Healthy {
            self.engine.record_healthy(&self.id).await;
        }
    }

    /// Runs one probe. Returns its exit code and what it printed.
    async fn probe(&self) -> Result<(i32, String), Error> {
        let spec = ExecSpec {
            command: self.plan.command.clone(),
            ..ExecSpec::default()
        };
        let mut stream = Engine::exec_stream(&self.engine, &self.id, &spec).await?;
        let mut printed = Vec::new();
        // containerd's own time to start the command does not count.
        let end = self.end_of(&mut stream, &mut printed);
        if let Ok(code) = tokio::time::timeout(self.plan.timeout, end).await {
            let code = i32::try_from(code?).unwrap_or(-1);
            return Ok((code, probe_output(&printed)));
        }
        self.kill(stream.pid);
        // The next probe starts only when this one is gone, so that they do not pile up.
        self.end_of(&mut stream, &mut printed).await?;
        Ok((-1, timeout_output(&self.plan, &printed)))
    }

    /// Kills a probe with all processes of its session. It leads one, as runc starts it.
    fn kill(&self, pid: u32) {
        let leader = i32::try_from(pid).ok().filter(|pid| *pid > 1);
        let killed = leader.map(|pid| killpg(Pid::from_raw(pid), Signal::SIGKILL));
        if let Some(Err(errno)) = killed {
            tracing::debug!(container = %self.id, %errno, "a probe has ended by itself");
        }
    }

    /// Waits for the end of a probe, and keeps as much of its output as is shown.
    async fn end_of(&self, stream: &mut ExecStream, printed: &mut Vec<u8>) -> Result<u32, Error> {
        while let Some((_source, bytes)) = stream.output.next().await {
            let room = (MAX_PROBE_OUTPUT + 1).saturating_sub(printed.len());
            printed.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
        let lost = |_| Error::ExitUnknown {
            id: self.id.clone(),
        };
        (&mut stream.exit_code).await.map_err(lost)?
    }
}
