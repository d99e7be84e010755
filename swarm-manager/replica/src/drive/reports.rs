//! Reports of agents that have not been committed yet. One transaction carries all waiting reports:
//! first the beginnings and ends of sessions, then the others, each in the order of their arrival.
//! After a change of leader all agents register and report all their tasks; an agent that waited
//! behind the tasks of the others would be taken for dead. It gets its response once its
//! registration is committed.

use std::collections::VecDeque;

use openraft::type_config::TypeConfigExt as _;
use swarm_manager_core::leader::{Leader, Left, Pace, Report};
use swarm_model::{
    assignments::AttachRequest,
    error::{Code, ControlError},
    id::NodeId,
    time::Timestamp,
};
use tokio::sync::oneshot;

use super::event::Registration;
use crate::{node::RaftNode, platform::Platform, timing::RETRY_PAUSE};

/// Number of failed attempts after which the pause between attempts no longer grows.
const PAUSES: u32 = 16;

/// Maximal number of waiting reports. A transaction carries about a thousand nodes' reports, and
/// there are ten transactions a second.
const MAX_WAITING: usize = 20_000;

/// Reports that wait for a commit.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// Beginnings and ends of sessions.
    sessions: VecDeque<Waiting>,
    others: VecDeque<Waiting>,
    pace: Pace,
    /// Consecutive failed attempts to commit the first report, at most [`PAUSES`].
    attempts: u32,
}

#[derive(Debug)]
struct Waiting {
    node: NodeId,
    report: Report,
    reply: Option<oneshot::Sender<Result<(), ControlError>>>,
}

impl Reports {
    pub(super) fn add(&mut self, node: NodeId, report: Report) {
        let queue = match report {
            Report::Registered { .. } | Report::Left(_) => &mut self.sessions,
            Report::Described(_) | Report::Tasks(_) | Report::Attach(_) | Report::Volume(_) => {
                &mut self.others
            }
        };
        queue.push_back(Waiting {
            node,
            report,
            reply: None,
        });
    }

    pub(super) fn register(&mut self, registration: Registration) {
        let report = Report::Registered {
            session: registration.session,
            description: registration.description,
            addr: registration.addr,
            data_path_addr: registration.data_path_addr,
            relay: registration.relay,
        };
        self.sessions.push_back(Waiting {
            node: registration.node,
            report,
            reply: Some(registration.reply),
        });
    }

    pub(super) fn attach(
        &mut self,
        node: NodeId,
        request: AttachRequest,
        reply: oneshot::Sender<Result<(), ControlError>>,
    ) {
        self.others.push_back(Waiting {
            node,
            report: Report::Attach(request),
            reply: Some(reply),
        });
    }

    /// Whether the limit is reached. The loop then takes no more events, their queue fills up, and
    /// the sessions stop reading.
    pub(super) fn is_full(&self) -> bool {
        self.sessions.len() + self.others.len() >= MAX_WAITING
    }

    /// When the reports are to be committed. `None` if there are none.
    pub(super) fn due(&self, now: Timestamp) -> Option<Timestamp> {
        let is_empty = self.sessions.is_empty() && self.others.is_empty();
        (!is_empty).then(|| self.pace.due(now))
    }

    fn in_order(&self) -> impl Iterator<Item = (&NodeId, &Report)> {
        let reports = self.sessions.iter().chain(&self.others);
        reports.map(|one| (&one.node, &one.report))
    }

    /// Commits the first reports, as many as fit into one transaction. Reports stay in the queue if
    /// a commit fails with a transient error: an agent does not repeat them during a session, and
    /// sessions should survive a short loss of the majority.
    pub(super) async fn write<P: Platform>(&mut self, raft: &RaftNode<P>, leader: &mut Leader) {
        self.pace.written(raft.now());
        let decided = {
            let store = raft.store().read();
            leader.decide_reports(&store, self.in_order(), raft.now())
        };
        let written = raft.propose(decided.transaction).await;
        if let Err(error) = &written {
            if is_transient(error) {
                tracing::debug!(%error, "cannot commit agent reports; retrying");
                self.attempts = (self.attempts + 1).min(PAUSES);
                P::Types::sleep(RETRY_PAUSE / PAUSES * self.attempts).await;
                return;
            }
            tracing::warn!(%error, reports = decided.outcomes.len(), "cannot commit agent reports; dropping them");
        }
        self.attempts = 0;
        if written.is_ok() {
            leader.open_sessions(&raft.store().read(), decided.sessions, raft.uptime());
        }
        let sessions = self.sessions.len().min(decided.outcomes.len());
        let others = decided.outcomes.len() - sessions;
        let done = self.sessions.drain(..sessions);
        let done: Vec<Waiting> = done.chain(self.others.drain(..others)).collect();
        for (one, outcome) in done.into_iter().zip(decided.outcomes) {
            let outcome = outcome.and_then(|()| written.clone());
            self.response(raft, leader, one, outcome);
        }
    }

    /// Responds to an agent that waits for its report. If one that registered no longer waits, its
    /// session is closed.
    fn response<P: Platform>(
        &mut self,
        raft: &RaftNode<P>,
        leader: &mut Leader,
        one: Waiting,
        outcome: Result<(), ControlError>,
    ) {
        let Some(reply) = one.reply else {
            return;
        };
        let failed = outcome.is_err();
        if reply.send(outcome).is_ok() || failed {
            return;
        }
        tracing::debug!(node = %one.node, "an agent gave up before its report was committed");
        if let Report::Registered { session, .. } = &one.report
            && leader.close_session(&raft.store().read(), &one.node, session, raft.uptime())
        {
            self.add(one.node, Report::Left(Left::Closed));
        }
    }
}

/// Whether the error is transient: another write came first, or no quorum replies at the moment. A
/// leader that is replaced drops its waiting reports and ends all sessions.
fn is_transient(error: &ControlError) -> bool {
    matches!(
        error.code,
        Code::Aborted | Code::Unavailable | Code::DeadlineExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_sessions_overtake_reports_about_tasks() {
        let (tasks, left) = (Report::Tasks(Vec::new()), Report::Left(Left::Closed));
        let mut reports = Reports::default();
        for report in [&tasks, &left] {
            reports.add(NodeId::default(), report.clone());
        }
        let order: Vec<_> = reports.in_order().map(|(_, report)| report).collect();
        assert_eq!(order, [&left, &tasks]);
    }
}
