//! Hosts whose agents send heartbeats while their runtime or disk fails.

use swarm_agent_core::{
    findings::{Space, full_disk, may_report_gone},
    worker::{Action, Outcome},
};
use swarm_model::types::{Condition, ConditionKind, Culprit, HostFindings, Task};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Containers neither start nor stop.
    DeadContainerd,
    /// Starts fail, and so does the agent's trial.
    BrokenRuntime,
    /// Starts fail, and only the leader can notice.
    FailingStarts,
    /// Everything still works.
    FullDisk,
}

#[derive(Debug, Default)]
pub(crate) struct Sickness {
    pub(crate) fault: Option<Fault>,
    /// The fault, once the agent's checks have found it.
    pub(crate) found: Option<Fault>,
    /// The fault in the session's last description.
    pub(crate) reported: Option<Fault>,
}

impl Sickness {
    /// Whether a task's action gets no further.
    pub(crate) fn blocks(&self, task: &Task, action: Action) -> bool {
        self.fault == Some(Fault::DeadContainerd)
            && match action {
                Action::Prepare | Action::Start | Action::Shutdown => true,
                Action::Wait => {
                    self.found.is_none() || !may_report_gone(task, task.endpoint.is_some())
                }
                Action::Rest | Action::Advance(_) => false,
            }
    }

    pub(crate) fn failure(&self, action: Action) -> Option<Outcome> {
        let culprit = match self.fault.filter(|_| action == Action::Start)? {
            Fault::BrokenRuntime => Culprit::Runtime,
            Fault::FailingStarts => Culprit::Unknown,
            Fault::DeadContainerd | Fault::FullDisk => return None,
        };
        let failed = Condition::new(ConditionKind::StartFailed, "starting container failed");
        Some(Outcome::Failed(failed.caused_by(culprit)))
    }

    pub(crate) fn findings(&self) -> HostFindings {
        let (mut found, full) = (
            HostFindings::default(),
            Space {
                used: 99,
                total: 100,
            },
        );
        match self.found {
            Some(Fault::DeadContainerd) => found.containerd_error.push_str("connection refused"),
            Some(Fault::BrokenRuntime) => found.start_error.push_str("input/output error"),
            Some(Fault::FullDisk) => found.disks.extend(full_disk("/", full, Space::default())),
            Some(Fault::FailingStarts) | None => {}
        }
        found
    }

    /// Whether the findings have changed since the last call.
    pub(crate) fn take_change(&mut self) -> bool {
        std::mem::replace(&mut self.reported, self.found) != self.found
    }
}
