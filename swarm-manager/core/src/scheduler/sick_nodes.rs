//! Keeps new tasks away from sick nodes. No rule here stops a task that runs or takes one from its
//! data, and none applies unless a healthy node can take the task.

use alloc::{collections::BTreeSet, vec::Vec};

use swarm_model::{
    id::{NodeId, TaskId},
    labels::node_wait,
    store::Draft,
    types::{Culprit, Node, Service, Task, TaskState},
    volumes::is_stateless,
};

use super::{
    Candidate, Placements,
    failed_starts::{is_failed_start, is_fault_of_node},
    replacement::fits_as_replacement,
};
use crate::volumes;

/// The nodes that get the task only if no other one can take it.
pub(super) fn avoided(
    draft: &Draft<'_>,
    placements: &Placements,
    task: &Task,
    nodes: &[&Node],
) -> BTreeSet<NodeId> {
    let failed = placements.starts.nodes_that_failed(task);
    let is_unreliable = |node: &Node| {
        node.flapping().is_some() || (node.is_cut_off() && !task.attachments.is_empty())
    };
    let suspects = nodes
        .iter()
        .filter(|node| node.is_sick() || is_unreliable(node) || failed.contains(&node.id));
    let avoided = suspects.filter(|it| !may_have_data(draft, task, &it.id));
    avoided.map(|it| it.id.clone()).collect()
}

/// Whether the service has written on the node to something without a home, such as a bind mount.
fn may_have_data(draft: &Draft<'_>, task: &Task, node: &NodeId) -> bool {
    // The history of a slot that keeps failing no longer has the task that ran.
    let may_have_run = |it: &Task| {
        it.started.is_some() || it.early_ends > 0 || it.status.state == TaskState::Complete
    };
    !is_stateless(&task.spec.container)
        && draft
            .tasks_of_node(node)
            .any(|it| it.service == task.service && may_have_run(it))
}

/// Whether the task's replacement would go to another node, which is healthy.
fn has_better_node(draft: &Draft<'_>, placements: &Placements, task: &Task) -> bool {
    let Some(service) = draft.service(&task.service) else {
        return false;
    };
    let is_bound = service.spec.mode.is_per_node()
        || service.is_on_trial(task)
        || matches!(
            node_wait::wait(&service.spec.annotations.labels),
            Ok(Some(_))
        )
        || volumes::has_places(draft, task)
        || may_have_data(draft, task, &task.node);
    let (candidate, failed) = (
        Candidate::new(draft, service),
        placements.starts.nodes_that_failed(task),
    );
    let is_better = |it: &Node| {
        it.id != task.node
            && !it.is_sick()
            && !failed.contains(&it.id)
            && (candidate.check(it, placements).is_ok()
                || fits_as_replacement(draft, placements, task, it))
    };
    !is_bound && draft.nodes().any(is_better)
}

/// Excuses a task whose start has just failed, if its node may be the cause. Without any sign of that,
/// a second node is tried, and no third.
pub(crate) fn excuse_failed_start(draft: &mut Draft<'_>, placements: &Placements, id: &TaskId) {
    let Some(task) = draft
        .task(id)
        .filter(|it| is_failed_start(it) && it.is_wanted())
    else {
        return;
    };
    let is_known = draft
        .base()
        .task(id)
        .is_none_or(|it| it.status.state.is_terminal());
    let starts = &placements.starts;
    let earlier = || starts.of_version(&task.service, task.spec_version);
    let is_suspect = is_fault_of_node(task)
        || starts
            .last_success(&task.service, task.spec_version)
            .is_some()
        || earlier().all(|(node, it)| *node == task.node || it.is_fault_of_node);
    // The scheduler has returned to the node. Without the restart delay this could go on for ever.
    let is_repeat = earlier().any(|(node, it)| *node == task.node && it.at <= task.meta.created_at);
    if !is_known && is_suspect && !is_repeat && has_better_node(draft, placements, task) {
        draft.edit_task(id, |task| task.excused = true);
    }
}

/// Whether the task waits on a node that cannot start it, and should be repeated elsewhere. The node
/// may yet start it, so a job's task stays.
pub(crate) fn is_stranded(draft: &Draft<'_>, placements: &Placements, task: &Task) -> bool {
    let state = task.status.state;
    // A task that is starting may have a process, unless its agent reports what is in the way.
    let waits = || {
        state < TaskState::Starting
            || (task.status.culprit() == Culprit::Runtime && is_stateless(&task.spec.container))
    };
    (TaskState::Assigned..TaskState::Running).contains(&state)
        && task.job_iteration.is_none()
        && draft.node(&task.node).is_some_and(Node::cannot_start_tasks)
        && waits()
        && has_better_node(draft, placements, task)
}

/// The nodes that the update of a global service leaves for later, because they cannot start its
/// task. None if all are sick. A node that passes its agent's checks must be the only such one, and
/// the sick ones a minority.
pub(crate) fn skipped_by_update(
    draft: &Draft<'_>,
    placements: &Placements,
    service: &Service,
    fits: impl Fn(&Node) -> bool,
) -> BTreeSet<NodeId> {
    let failures = placements
        .starts
        .of_version(&service.id, service.spec_version);
    let failed: BTreeSet<_> = failures
        .filter(|(_, it)| it.is_fault_of_node)
        .map(|(node, _)| node)
        .collect();
    let is_eligible = |it: &&Node| it.accepts_tasks() && fits(it);
    let sick = draft
        .nodes()
        .filter(|it| it.cannot_start_tasks() || failed.contains(&it.id));
    let sick: Vec<&Node> = sick.filter(is_eligible).collect();
    if sick.is_empty() {
        return BTreeSet::new();
    }
    let passes =
        |it: &Node| (it.description.as_ref()).is_none_or(|it| !it.findings.show_sickness());
    let eligible = draft.nodes().filter(is_eligible).count();
    let is_fault_of_nodes = match sick.iter().filter(|it| passes(it)).count() {
        0 => sick.len() < eligible,
        1 => 2 * sick.len() < eligible,
        _ => false,
    };
    if !is_fault_of_nodes {
        return BTreeSet::new();
    }
    sick.iter().map(|it| it.id.clone()).collect()
}
