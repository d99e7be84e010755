//! Checks the health of running containers. Each has a monitor, which runs its probes one after
//! another with `exec`. What a result means is decided in `swarm_agent_core::worker`.
//!
//! A monitor ends with its container. It does not survive the agent: the next one starts new
//! monitors, which continue from "healthy" or "starting" and have no failed probes yet.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use swarm_agent_core::redaction::Redactor;
use swarm_executor_base::sys::time;
use swarm_model::health_check::{
    Health, HealthPlan, HealthStatus, MAX_PROBE_OUTPUT, Probe, probe_output, timeout_output,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::ExecRunner;
use super::session::kill_session;
use crate::containerd::client::Api;
use crate::containerd::container::record::Record;
use crate::containerd::container::store::ContainerStore;
use crate::containerd::publisher::Publisher;
use crate::executor::{Container, Event, ExecStream, ProbeCounts};
use crate::secrets_tmpfs::SecretsTmpfs;
use crate::spec::{ContainerId, ExecSpec};
use crate::{Error, SIGKILL, Timestamp};

/// How long probes must have been impossible before the health is unknown. A restart of containerd
/// takes less.
const UNKNOWN_AFTER: Duration = Duration::from_secs(20);
/// The longest pause after a probe that could not be run.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// More is read than is shown, so that a secret at the cut is found whole.
const READ_OUTPUT: usize = 4 * MAX_PROBE_OUTPUT;

/// The monitors of all containers that have been started by this agent or were running when it
/// started.
#[derive(Debug)]
pub(crate) struct HealthMonitors {
    api: Api,
    containers: Arc<ContainerStore>,
    execs: Arc<ExecRunner>,
    secrets: SecretsTmpfs,
    events: Publisher,
    monitors: Mutex<BTreeMap<ContainerId, Monitor>>,
    probes: ProbeCounters,
}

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

/// See [`ProbeCounts`].
#[derive(Debug, Default)]
struct ProbeCounters {
    all: AtomicU64,
    errors: AtomicU64,
}

impl HealthMonitors {
    pub(crate) fn new(
        api: Api,
        containers: Arc<ContainerStore>,
        execs: Arc<ExecRunner>,
        secrets: SecretsTmpfs,
        events: Publisher,
    ) -> Self {
        Self {
            api,
            containers,
            execs,
            secrets,
            events,
            monitors: Mutex::default(),
            probes: ProbeCounters::default(),
        }
    }

    /// Starts to check a container that has been started, if its health is to be checked and it has
    /// no monitor yet.
    pub(crate) fn monitor(self: &Arc<Self>, id: &ContainerId, record: Record) {
        let Some(plan) = record.health else {
            return;
        };
        let history = self.containers.directory(id).history();
        let started_at = history.started_at.unwrap_or(record.created_at);

        self.monitors.lock().entry(id.clone()).or_insert_with(|| {
            let (sender, health) = watch::channel(Health::resumed(history.was_healthy));
            let check = Check {
                monitors: Arc::clone(self),
                id: id.clone(),
                plan,
                secret_count: record.setup.spec.secrets.len(),
                started_at,
                health: sender,
            };
            let task = swarm_loops::spawn("health-check", check.run());
            Monitor { health, task }
        });
    }

    /// The health of a container and every change of it. `None` if it is not checked.
    pub(crate) fn subscribe(&self, id: &ContainerId) -> Option<watch::Receiver<Health>> {
        let monitors = self.monitors.lock();
        monitors.get(id).map(|monitor| monitor.health.clone())
    }

    /// Adds a container's current health to it, if that is checked.
    pub(crate) fn add_to(&self, mut container: Container) -> Container {
        if container.health_plan.is_some() {
            let health = self.subscribe(&container.id);
            container.health = health.map(|health| health.borrow().clone());
        }
        container
    }

    pub(crate) fn probe_counts(&self) -> ProbeCounts {
        ProbeCounts {
            all: self.probes.all.load(Ordering::Relaxed),
            errors: self.probes.errors.load(Ordering::Relaxed),
        }
    }

    /// Ends the monitor of a container that is being removed or started again.
    pub(crate) fn forget(&self, id: &ContainerId) {
        self.monitors.lock().remove(id);
    }

    /// Ends all monitors. Their tasks hold this value, so dropping it would not end them.
    pub(crate) fn end_all(&self) {
        self.monitors.lock().clear();
    }

    /// Remembers that a probe has succeeded, for the agent that comes after this one.
    async fn record_healthy(&self, id: &ContainerId) {
        let _noting = self.containers.lock(id).await;
        let directory = self.containers.directory(id);
        let mut history = directory.history();
        history.was_healthy = true;
        directory.record_history(history);
    }
}

/// What a monitor has to know.
struct Check {
    monitors: Arc<HealthMonitors>,
    id: ContainerId,
    plan: HealthPlan,
    /// The number of the container's secrets, which are its first files.
    secret_count: usize,
    started_at: Timestamp,
    health: watch::Sender<Health>,
}

impl Check {
    /// Runs probes until the container has ended.
    async fn run(self) {
        let health = &self.health;
        let freezes = self.monitors.execs.freezes();
        // The start of the first of the latest probes that could not be run.
        let mut blocked_since = None;
        loop {
            let pause = health
                .borrow()
                .pause(&self.plan, self.started_at, time::now());
            tokio::time::sleep(blocked_since.map_or(pause, |_| pause.min(RETRY_DELAY))).await;
            freezes.thawed(&self.id).await;

            let start = time::now();
            let began = Instant::now();
            let since = blocked_since.take().unwrap_or(began);
            let (exit_code, output) = match self.probe(since).await {
                _ if freezes.was_frozen_since(&self.id, began.into_std()) => {
                    continue;
                }
                Ok(found) => found,
                Err(Error::NotRunning { .. } | Error::NoSuchContainer { .. }) => return,
                Err(Error::Paused { .. }) => continue,
                Err(error) if is_failed_probe(&error, health.borrow().status) => {
                    self.monitors.probes.errors.fetch_add(1, Ordering::Relaxed);
                    (-1, error.to_string())
                }
                Err(error) => {
                    blocked_since = Some(since);
                    if since.elapsed() >= UNKNOWN_AFTER {
                        self.set_unknown(error.to_string());
                    }
                    continue;
                }
            };

            self.monitors.probes.all.fetch_add(1, Ordering::Relaxed);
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
        self.monitors
            .events
            .publish(Event::HealthChanged { id, status });
        if status == HealthStatus::Healthy {
            self.monitors.record_healthy(&self.id).await;
        }
    }

    /// Keeps the first reason, because each change is a write to the Raft log.
    fn set_unknown(&self, reason: String) {
        if self.health.borrow().unknown.is_none() {
            tracing::warn!(container = %self.id, reason, "cannot run a health check; the health is unknown");
            self.health
                .send_modify(|health| health.unknown = Some(reason));
        }
    }

    /// Waits for a step of the runtime, and makes the health unknown if that is late. The step is not
    /// cancelled, so probes do not pile up in a shim that hangs.
    async fn watched<T>(&self, since: Instant, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        // A step that fails at once has the better reason.
        let deadline = (since + UNKNOWN_AFTER).max(Instant::now() + RETRY_DELAY);
        if let Ok(done) = timeout_at(deadline, &mut step).await {
            return done;
        }
        let reason = tokio::select! {
            done = &mut step => return done,
            reason = self.silent_part() => reason,
        };
        self.set_unknown(format!("{reason} does not reply"));
        step.await
    }

    async fn silent_part(&self) -> &'static str {
        let api = &self.monitors.api;
        let mut client = api.version();
        match tokio::time::timeout(RETRY_DELAY, client.version(api.request(()))).await {
            Ok(Ok(_)) => "the container's shim",
            Ok(Err(_)) | Err(_) => "containerd",
        }
    }

    /// Runs one probe. Returns its exit code and what it printed.
    async fn probe(&self, blocked_since: Instant) -> Result<(i32, String), Error> {
        let spec = ExecSpec {
            command: self.plan.command.clone(),
            ..ExecSpec::default()
        };
        let never = CancellationToken::new();
        let starting = Box::pin(self.monitors.execs.exec_unless(&self.id, &spec, &never));
        let mut stream = self.watched(blocked_since, starting).await?;
        let mut printed = Vec::new();
        // containerd's own time to start the command does not count.
        let end = self.end_of(&mut stream, &mut printed);
        let code = if let Ok(code) = tokio::time::timeout(self.plan.timeout, end).await {
            code?
        } else {
            let in_time = printed.len();
            let was_running = kill_session(&self.id, stream.pid).await;
            // The next probe starts only when this one is gone, so that they do not pile up.
            let code = self
                .watched(Instant::now(), self.end_of(&mut stream, &mut printed))
                .await?;
            if was_running {
                // A shell reports the end of its children.
                printed.truncate(in_time);
            }
            // Otherwise it has ended in time, and only the runtime's report was late.
            if was_running || code == 128 + SIGKILL {
                return Ok((-1, timeout_output(&self.plan, &self.masked(printed))));
            }
            code
        };
        Ok((
            i32::try_from(code).unwrap_or(-1),
            probe_output(&self.masked(printed)),
        ))
    }

    /// A probe's output without the container's secrets, because it is stored and reported. The files
    /// are gone once the container has ended, and then nothing is kept.
    fn masked(&self, printed: Vec<u8>) -> Vec<u8> {
        if self.secret_count == 0 || printed.is_empty() {
            return printed;
        }
        let mut redactor = Redactor::default();
        for number in 0..self.secret_count {
            let Ok(content) = self.monitors.secrets.read(&self.id, number) else {
                return Vec::new();
            };
            redactor.add_secret(&String::from_utf8_lossy(&content));
        }
        redactor.redact(&String::from_utf8_lossy(&printed)).into()
    }

    /// Waits for the end of a probe, and keeps the start of its output.
    async fn end_of(&self, stream: &mut ExecStream, printed: &mut Vec<u8>) -> Result<u32, Error> {
        while let Some((_source, bytes)) = stream.output.next().await {
            let room = READ_OUTPUT.saturating_sub(printed.len());
            printed.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
        let lost = |_| Error::ExitUnknown {
            id: self.id.clone(),
        };
        (&mut stream.exit_code).await.map_err(lost)?
    }
}

/// Whether a probe that could not be run counts against its container, as all do in Docker. One
/// that has served is not stopped for a fault of the node.
fn is_failed_probe(error: &Error, status: HealthStatus) -> bool {
    // runc's words for a missing command, or a container at its limit of processes.
    let is_in_container =
        matches!(error, Error::Exec { message, .. } if message.contains("container process"));
    is_in_container
        || (status == HealthStatus::Starting && !matches!(error, Error::Unreachable { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_of_the_node_fails_no_probe_of_a_container_that_serves() {
        let exec = |cause| Error::Exec {
            exit_code: 127,
            message: format!("OCI runtime exec failed: {cause}"),
        };
        let hung = Error::Unreachable {
            socket: "/c".into(),
            reason: String::new(),
            timed_out: true,
        };
        let full = Error::file("create", "/run/exec")(std::io::ErrorKind::StorageFull.into());
        for (error, expected) in [
            (hung, [false, false]),
            (full, [true, false]),
            (exec("runc: executable file not found"), [true, false]),
            (
                exec("unable to start container process: curl"),
                [true, true],
            ),
        ] {
            let statuses = [HealthStatus::Starting, HealthStatus::Healthy];
            assert_eq!(
                statuses.map(|it| is_failed_probe(&error, it)),
                expected,
                "{error}"
            );
        }
    }
}
