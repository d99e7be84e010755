//! Counts the starts that have failed on each node, on the leader's clock. Volatile: a new leader
//! rebuilds the counts from the tasks in the store.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use swarm_model::{
    id::{NodeId, ServiceId, TaskId},
    store::Draft,
    time::Timestamp,
    types::{ConditionKind, Culprit, Task, TaskState},
};

/// The failed starts in a row that make a node sick.
const SICK_AFTER: usize = 3;
/// How long a failed start counts. The node then gets tasks again, which show whether it works.
const MEMORY: Duration = Duration::from_mins(5);
/// The versions of one service whose successful starts are remembered.
const MAX_VERSIONS: usize = 8;

/// Whether the task has ended before it had a process, for a reason that may be its node's. A missing
/// image, bind source or command is none.
pub(super) fn is_failed_start(task: &Task) -> bool {
    let status = &task.status;
    let is_start =
        || status.has(ConditionKind::StartFailed) || status.has(ConditionKind::NetworkFailed);
    matches!(status.state, TaskState::Failed | TaskState::Rejected)
        && match status.culprit() {
            Culprit::Runtime | Culprit::Disk => status.state == TaskState::Rejected || is_start(),
            Culprit::Unknown => is_start(),
            Culprit::Image | Culprit::Spec => false,
        }
}

/// Whether the agent blames its own runtime or disk for the task's failed start.
pub(crate) fn is_fault_of_node(task: &Task) -> bool {
    is_failed_start(task) && task.status.culprit() != Culprit::Unknown
}

#[derive(Debug)]
pub(super) struct FailedStart {
    service: ServiceId,
    version: u64,
    created_at: Timestamp,
    pub(super) at: Timestamp,
    pub(super) is_fault_of_node: bool,
}

#[derive(Debug, Default)]
pub(crate) struct FailedStarts {
    by_node: BTreeMap<NodeId, BTreeMap<TaskId, FailedStart>>,
    /// The time up to which a node's failures do not make it sick: it has started a task then, or its
    /// agent has reported a fault, whose end the agent reports too.
    cleared: BTreeMap<NodeId, Timestamp>,
    /// The last successful start of each version of a service.
    successes: BTreeMap<ServiceId, BTreeMap<u64, Timestamp>>,
}

impl FailedStarts {
    pub(super) fn note(&mut self, task: &Task) {
        // The removal of an old task renews its time.
        if task.desired_state == TaskState::Remove {
            return;
        }
        let completed = (task.status.state == TaskState::Complete).then_some(task.meta.updated_at);
        if let Some(at) = task.started.map(|it| it.seen).or(completed) {
            let versions = self.successes.entry(task.service.clone()).or_default();
            let of_node = self.cleared.entry(task.node.clone()).or_default();
            for last in [of_node, versions.entry(task.spec_version).or_default()] {
                *last = at.max(*last);
            }
            if versions.len() > MAX_VERSIONS {
                versions.pop_first();
            }
        } else if is_failed_start(task) {
            let of_node = self.by_node.entry(task.node.clone()).or_default();
            of_node
                .entry(task.id.clone())
                .or_insert_with(|| FailedStart {
                    service: task.service.clone(),
                    version: task.spec_version,
                    created_at: task.meta.created_at,
                    at: task.meta.updated_at,
                    is_fault_of_node: is_fault_of_node(task),
                });
        }
    }

    pub(super) fn forget_service(&mut self, service: &ServiceId) {
        self.successes.remove(service);
    }

    /// The recent failures of one version of a service, with their nodes.
    pub(super) fn of_version<'s>(
        &'s self,
        service: &'s ServiceId,
        version: u64,
    ) -> impl Iterator<Item = (&'s NodeId, &'s FailedStart)> {
        let all = self
            .by_node
            .iter()
            .flat_map(|(node, all)| all.values().map(move |it| (node, it)));
        all.filter(move |(_, it)| it.version == version && it.service == *service)
    }

    /// The nodes on which the task's version has failed to start, unless they have recovered since.
    pub(super) fn nodes_that_failed<'s>(&'s self, task: &'s Task) -> BTreeSet<&'s NodeId> {
        let failures = self.of_version(&task.service, task.spec_version);
        let open =
            failures.filter(|(node, it)| !(it.is_fault_of_node && self.is_cleared(node, it)));
        open.map(|(node, _)| node).collect()
    }

    pub(super) fn last_success(&self, service: &ServiceId, version: u64) -> Option<Timestamp> {
        self.successes.get(service)?.get(&version).copied()
    }

    fn is_cleared(&self, node: &NodeId, failure: &FailedStart) -> bool {
        self.cleared.get(node) >= Some(&failure.at)
    }

    /// Marks the nodes that keep failing, and unmarks the others. `changed` are the nodes whose stored
    /// mark may be another leader's. Returns the time until a failure expires.
    pub(crate) fn mark_nodes(
        &mut self,
        draft: &mut Draft<'_>,
        changed: &BTreeSet<NodeId>,
    ) -> Option<Duration> {
        let now = draft.now();
        let ids: BTreeSet<NodeId> = self.by_node.keys().chain(changed).cloned().collect();
        for id in ids {
            if draft.is_full() {
                break;
            }
            self.expire(&id, now);
            let Some(node) = draft.node(&id) else {
                self.cleared.remove(&id);
                continue;
            };
            let is_explained =
                (node.description.as_ref()).is_some_and(|it| it.findings.show_sickness());
            // The clock may have been set back.
            if is_explained || self.cleared.get(&id) > Some(&now) {
                self.cleared.insert(id.clone(), now);
            }
            let evidence = self.evidence(&id).cloned().unwrap_or_default();
            if evidence != node.status.failed_start {
                let mut node = node.clone();
                node.status.failed_start = evidence;
                draft.put_node(node);
            }
        }
        let failures = self.by_node.values().flat_map(BTreeMap::values);
        failures.map(|it| (it.at + MEMORY).since(now)).min()
    }

    fn expire(&mut self, node: &NodeId, now: Timestamp) {
        if let Some(failures) = self.by_node.get_mut(node) {
            failures.retain(|_, it| now.since(it.at).max(it.at.since(now)) < MEMORY);
            if failures.is_empty() {
                self.by_node.remove(node);
            }
        }
    }

    /// The last failed task of a node that is sick. A success from before a failed task was made shows
    /// nothing: the service may fail everywhere by now.
    fn evidence(&self, node: &NodeId) -> Option<&TaskId> {
        let counted = self.by_node.get(node)?.iter().filter(|(_, it)| {
            !self.is_cleared(node, it)
                && self.last_success(&it.service, it.version) >= Some(it.created_at)
        });
        let (last, _) = counted.clone().max_by_key(|(_, it)| it.at)?;
        (counted.count() >= SICK_AFTER).then_some(last)
    }
}
