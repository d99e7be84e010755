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
    volumes::{has_local_device, is_host_directory, policy_of},
};

use super::hostname;

/// The name or the path of storage that a mount writes to, and that other nodes may reach.
pub(super) fn shared_source<'m>(draft: &Draft<'_>, mount: &'m Mount) -> Option<&'m str> {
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

/// Whether the mount is of such storage, and only the task's slot writes to it.
fn is_guarded(draft: &Draft<'_>, task: &Task, mount: &Mount) -> bool {
    let Some((source, service)) = shared_source(draft, mount).zip(draft.service(&task.service))
    else {
        return false;
    };
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return false;
    };

    let labels = &service.spec.annotations.labels;
    let has_opted_out = policy_of(draft, service) < VolumePolicy::Auto
        || has_many_writers(labels) == Some(true)
        || matches!(node_wait::wait(labels), Ok(Some(_)));
    (replicas <= 1 || source.contains(".Task.Slot")) && !has_opted_out
}

/// The target of the first such mount.
fn guarded_target<'t>(draft: &Draft<'_>, task: &'t Task) -> Option<&'t str> {
    let mut mounts = task.spec.container.mounts.iter();
    let mount = mounts.find(|mount| is_guarded(draft, task, mount))?;
    Some(&mount.target)
}

/// Whether the task is the single writer of storage that is known to be on the network, so that the
/// rehearsal of a restore would write beside production.
pub(crate) fn writes_to_share(draft: &Draft<'_>, task: &Task) -> bool {
    let has_network_binds = || {
        let tasks = draft.tasks_of_service(&task.service);
        let mut containers = tasks.filter_map(|task| task.status.container.as_ref());
        containers.any(|container| container.has_network_binds)
    };
    let is_remote = |mount: &Mount| match &mount.kind {
        MountKind::Volume(volume) => !has_local_device(volume) || has_network_binds(),
        MountKind::Bind(_) => has_network_binds(),
        MountKind::Tmpfs(_) => false,
    };
    let mut mounts = task.spec.container.mounts.iter();
    mounts.any(|mount| is_guarded(draft, task, mount) && is_remote(mount))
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
