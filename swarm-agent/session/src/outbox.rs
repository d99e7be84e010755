//! The queue of the worker's reports to a manager. States of tasks that wait together travel in one
//! message: a starting task passes five states, and a message costs the leader far more than a
//! state does.

use swarm_model::types::TaskState;
use swarm_proto::client::AgentEvent;
use tokio::sync::mpsc;

/// No further states are added to a message that has so many.
const MAX_STATUSES: usize = 256;

/// The reports that were not sent yet.
#[derive(Debug)]
pub(crate) struct Outbox {
    reports: mpsc::UnboundedReceiver<AgentEvent>,
    /// A report of another kind that has ended the last message.
    first: Option<AgentEvent>,
}

impl Outbox {
    pub(crate) fn new() -> (mpsc::UnboundedSender<AgentEvent>, Self) {
        let (sender, reports) = mpsc::unbounded_channel();
        (
            sender,
            Self {
                reports,
                first: None,
            },
        )
    }

    /// The next message; `None` when the worker has ended. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<AgentEvent> {
        let mut message = match self.first.take() {
            Some(first) => first,
            None => self.reports.recv().await?,
        };
        while let AgentEvent::TaskStatuses(statuses) = &mut message
            && statuses.len() < MAX_STATUSES
            && let Ok(next) = self.reports.try_recv()
        {
            let AgentEvent::TaskStatuses(more) = next else {
                self.first = Some(next);
                break;
            };
            // The managers note when a task began to run. Of the states before that, they would
            // keep only the last one.
            let has_later = |task| more.iter().any(|(other, _)| *other == task);
            statuses.retain(|(task, status)| {
                status.state >= TaskState::Running || !has_later(task.clone())
            });
            statuses.extend(more);
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::{
        id::TaskId,
        types::{
            TaskState::{Accepted, Failed, Running, Starting},
            TaskStatus,
        },
    };

    use super::*;

    fn states(states: &[TaskState]) -> AgentEvent {
        let status = |&state| {
            (
                TaskId::default(),
                TaskStatus {
                    state,
                    ..TaskStatus::default()
                },
            )
        };
        AgentEvent::TaskStatuses(states.iter().map(status).collect())
    }

    #[tokio::test]
    async fn waiting_states_share_a_message_and_all_reports_keep_their_order() {
        let (worker, mut outbox) = Outbox::new();
        let life = [Accepted, Starting, Running, Failed].map(|state| states(&[state]));
        let others = [
            AgentEvent::Programmed(7),
            states(&[Running; MAX_STATUSES]),
            states(&[Failed]),
        ];
        for report in life.into_iter().chain(others.clone()) {
            worker.send(report).unwrap();
        }
        assert_eq!(outbox.next().await, Some(states(&[Running, Failed])));
        for message in others {
            assert_eq!(outbox.next().await, Some(message));
        }
    }
}
