//! A runner's part in the health of its node: it has the runtime tested after a failed start or stop,
//! and notices the end of a process that a sick host cannot report.

use std::{future::pending, path::PathBuf, time::Duration};

use swarm_agent_core::{findings::may_report_gone, worker::Outcome};
use swarm_agent_executor::Error as ExecutorError;
use swarm_model::types::{Condition, ConditionKind, Culprit, HostFindings};
use tokio::time::sleep;

use super::{Runner, failure::condition};
use crate::host::{findings::Findings, health};

/// The time between polls of a process, and that the runtime has left to report its exit.
const POLL: Duration = Duration::from_secs(2);

impl Runner {
    fn findings(&self) -> &Findings {
        self.host.network.plane().findings()
    }

    pub(super) fn note_successful_start(&self) {
        health::note_start(self.findings(), None);
    }

    /// The condition for the error of a start. The runtime is its culprit if a trial start fails too.
    pub(super) async fn failed_start(&self, error: &ExecutorError) -> Condition {
        let found = condition(error);
        let is_open = found.kind == ConditionKind::StartFailed && found.culprit != Culprit::Spec;
        if is_open && health::is_runtime_broken(self.findings(), &*self.host.executor).await {
            return found.caused_by(Culprit::Runtime);
        }
        found
    }

    /// Makes a trial start if the runtime has refused a stop: no other start may come before that.
    pub(super) async fn failed_stop(&self, error: &ExecutorError) {
        if matches!(error, ExecutorError::Containerd { .. }) {
            health::is_runtime_broken(self.findings(), &*self.host.executor).await;
        }
    }

    /// Waits for the end of a task that runs.
    pub(super) async fn wait_for_end(&mut self) -> Outcome {
        let gone = self.until_process_is_gone();
        tokio::select! {
            outcome = self.wait_with_log_losses() => return outcome,
            () = gone => {}
        }
        let text = "the task's process has ended, and its sick node cannot get the exit code";
        let gone = Condition::new(ConditionKind::ProcessGone, text);
        let is_server = self.container_status().listens || self.health().is_some();
        if !may_report_gone(&self.task, is_server) {
            self.local.status.set_conditions([gone]);
            self.send_status();
            return self.end().await;
        }
        // The kernel has killed the rest of the PID namespace before its first process went.
        self.may_run = false;
        self.container_status().exit_code = -1;
        Outcome::Failed(gone)
    }

    /// Polls only while the host is sick.
    fn until_process_is_gone(&self) -> impl Future<Output = ()> + use<> {
        let pid = self.local.status.container.as_ref().map_or(0, |it| it.pid);
        let process = PathBuf::from(format!("/proc/{pid}"));
        // The absence of a process that was never visible here says nothing.
        let is_watched = process.exists();
        let mut found = self.findings().subscribe();
        async move {
            while is_watched && found.wait_for(HostFindings::prevent_starts).await.is_ok() {
                let is_gone = matches!(process.try_exists(), Ok(false));
                sleep(POLL).await;
                if is_gone {
                    return;
                }
            }
            pending::<()>().await;
        }
    }
}
