//! Shows in a task's error how many lines its log driver has not delivered.

use std::time::Duration;

use swarm_agent_core::worker::Outcome;
use swarm_agent_executor::LogLosses;
use tokio::time::sleep;

use super::Runner;
use crate::worker::Report;

const POLL: Duration = Duration::from_secs(10);
/// How this part of an error begins.
const SUBJECT: &str = "log lines ";

impl Runner {
    /// Waits for the container's end. Each report is a write to the Raft log, so the next one is
    /// due when the number has doubled.
    pub(super) async fn wait_with_log_losses(&mut self) -> Outcome {
        let (Ok(id), host) = (self.container_id(), self.host.clone()) else {
            return self.wait().await;
        };
        let mut shown: u64 = 0;
        loop {
            let doubled = async {
                while host.executor.log_losses(&id).dropped <= shown.saturating_mul(2) {
                    sleep(POLL).await;
                }
            };
            tokio::select! {
                outcome = self.wait() => return outcome,
                () = doubled => {}
            }
            shown = self.show_log_losses().dropped;
            self.send(Report::Status(self.task.clone().into(), self.local.clone()));
        }
    }

    pub(super) fn show_log_losses(&mut self) -> LogLosses {
        let losses = self
            .container_id()
            .map(|id| self.host.executor.log_losses(&id));
        let losses = losses.unwrap_or_default();
        let status = &mut self.local.status;
        let bound = if status.state.is_terminal() {
            ""
        } else {
            "at least "
        };
        let LogLosses { dropped, pending } = losses;
        let dropped = (dropped > 0).then(|| format!("{SUBJECT}dropped: {bound}{dropped}"));
        let pending =
            (pending > 0).then(|| format!("{SUBJECT}not delivered at the exit: {pending}"));
        let others = status
            .err
            .split("; ")
            .filter(|it| !it.is_empty() && !it.starts_with(SUBJECT));
        let all: Vec<&str> = others
            .chain(dropped.as_deref())
            .chain(pending.as_deref())
            .collect();
        status.err = all.join("; ");
        losses
    }
}
