//! The single writer of storage that other nodes may reach too: a share, a plugin's volume or a bind
//! mount. Its container outlives the agent, so its slot gets no other task while its host replies.
//! A drain or the node's removal is the operator's word that it has ended.

use alloc::format;

use swarm_model::{
    labels::{node_wait, volume::has_many_writers},
    store::Draft,
    types::{
        Availability, Condition, ConditionKind, Mount, MountKind, Node, NodeState, ServiceMode,
        Task, TaskState, VolumeData, VolumePolicy,
    },
    volumes::{is_host_directory, policy_of},
};

use super::hostname;

/// The name or the path of storage that a mount writes to, and that other nodes may reach.
fn shared_source<'m>(draft: &Draft<'_>, mount: &'m Mount) -> Option<&'m str> {
    let (source, is_shared) = match &mount.kind {
        MountKind::Bind(bind) => (&bind.source, is_host_directory(&bind.source)),
        MountKind::Volume(volume) => {
            let record = draft.volume(&volume.source);
            let has_options = !volume.is_directory()
                || record.is_some_and(|record| record.data == VolumeData::Shared);
            let is_memory = (volume.options.get("type")).is_some_and(|kind| kind == "tmpfs");
            (&volume.source, has_options && !is_memory)
        }
        MountKind::Tmpfs(_) => return None,
    };
    (is_shared && !mount.read_only).then_some(source)
}

/// The target of the first such mount to which only the task's slot writes.
fn guarded_target<'t>(draft: &Draft<'_>, task: &'t Task) -> Option<&'t str> {
    let service = draft.service(&task.service)?;
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return None;
    };
    let mut mounts = task.spec.container.mounts.iter();
    let mount = mounts.find(|mount| {
        let source = shared_source(draft, mount);
        source.is_some_and(|source| replicas <= 1 || source.contains(".Task.Slot"))
    })?;

    let labels = &service.spec.annotations.labels;
    let has_opted_out = policy_of(draft, service) < VolumePolicy::Auto
        || has_many_writers(labels) == Some(true)
        || matches!(node_wait::wait(labels), Ok(Some(_)));
    (!has_opted_out).then_some(&mount.target)
}

/// Whether containers may run on the node that no agent will stop.
fn may_run_unstopped(node: &Node) -> bool {
    let is_away = matches!(
        node.status.state,
        NodeState::Disconnected | NodeState::Unknown
    );
    (is_away || node.runs_unattended()) && node.spec.availability != Availability::Drain
}

/// Whether `earlier` may still write to the shared storage of `task`. A stack that was removed and
/// deployed again has other services with the same names.
pub(crate) fn may_still_write(draft: &Draft<'_>, earlier: &Task, task: &Task) -> bool {
    earlier.id != task.id
        && earlier.slot == task.slot
        && earlier.service_annotations.name == task.service_annotations.name
        && earlier.status.state >= TaskState::Assigned
        && !earlier.status.state.is_terminal()
        && draft.node(&earlier.node).is_some_and(may_run_unstopped)
        && guarded_target(draft, task).is_some()
}

/// The reason for which a task gets no node.
pub(super) fn wait(draft: &Draft<'_>, task: &Task) -> Option<Condition> {
    let target = guarded_target(draft, task)?;
    let mut nodes = draft.nodes().filter(|node| may_run_unstopped(node));
    let node = nodes.find(|node| {
        let mut tasks = draft.tasks_of_node(&node.id);
        tasks.any(|earlier| may_still_write(draft, earlier, task))
    })?;

    let host = hostname(draft, &node.id);
    let text = format!(
        "the task on {host} may still write to {target}: only the agent is known to have stopped there"
    );
    Some(Condition::new(ConditionKind::WriterMayRun, text).about(node.id.as_str()))
}
