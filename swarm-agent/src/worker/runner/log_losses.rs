//! Shows in a task's error how many lines its log driver has not delivered.

use std::time::Duration;

use swarm_agent_core::worker::Outcome;
use swarm_agent_executor::LogLosses;
use swarm_model::types::{Condition, ConditionKind};
use tokio::time::sleep;

use super::Runner;

const POLL: Duration = Duration::from_secs(10);
/// The polls without a dropped line after which the collector counts as working again.
const QUIET_POLLS: u32 = 6;
const KINDS: [ConditionKind; 3] = [
    ConditionKind::LogLinesDropping,
    ConditionKind::LogLinesDropped,
    ConditionKind::LogLinesPending,
];

impl Runner {
    /// Waits for the container's end. Each report is a write to the Raft log, so the next one is
    /// due when the number has doubled, has stopped rising, or rises again.
    pub(super) async fn wait_with_log_losses(&mut self) -> Outcome {
        let (Ok(id), host) = (self.container_id(), self.host.clone()) else {
            return self.wait().await;
        };
        let (mut shown, mut is_rising) = (0_u64, false);
        loop {
            let change = async {
                let (mut last, mut quiet_polls) = (shown, 0);
                loop {
                    let dropped = host.executor.log_losses(&id).dropped;
                    let limit = shown.saturating_mul(if is_rising { 2 } else { 1 });
                    quiet_polls = if dropped == last { quiet_polls + 1 } else { 0 };
                    if dropped > limit || (is_rising && quiet_polls > QUIET_POLLS) {
                        return dropped > limit;
                    }
                    (last, quiet_polls) = (dropped, quiet_polls.min(QUIET_POLLS));
                    sleep(POLL).await;
                }
            };
            is_rising = tokio::select! {
                outcome = self.wait() => return outcome,
                rises = change => rises,
            };
            shown = self.show_log_losses(is_rising).dropped;
            self.send_status();
        }
    }

    pub(super) fn show_log_losses(&mut self, is_rising: bool) -> LogLosses {
        let losses = self
            .container_id()
            .map(|id| self.host.executor.log_losses(&id));
        let losses = losses.unwrap_or_default();
        let (kind, bound) = if is_rising {
            (ConditionKind::LogLinesDropping, "at least ")
        } else {
            (ConditionKind::LogLinesDropped, "")
        };
        let LogLosses { dropped, pending } = losses;
        self.local.status.edit_conditions(|all| {
            all.retain(|it| !KINDS.contains(&it.kind));
            if dropped > 0 {
                let text = format!("log lines dropped: {bound}{dropped}");
                all.push(Condition::new(kind, text).about(dropped.to_string()));
            }
            if pending > 0 {
                let text = format!("log lines not delivered at the exit: {pending}");
                all.push(Condition::new(ConditionKind::LogLinesPending, text));
            }
        });
        losses
    }
}
