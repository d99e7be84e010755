//! Data that no move takes along, such as a writable bind mount. The service remembers the node of
//! each slot. `keep` and `move` require that node, and `auto` prefers it.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

use swarm_model::{
    id::{NodeId, ServiceId},
    labels::node_wait,
    store::Draft,
    types::{Condition, ConditionKind, Node, Service, ServiceMode, Task, TaskState, VolumePolicy},
    volumes::{MAX_TRACKED_REPLICAS, image_volume, local_data, policy_of},
};

use super::hostname;

/// The first data of a task that holds it on the node where its slot has run.
pub(super) fn holding_data(draft: &Draft<'_>, task: &Task) -> Option<String> {
    let data = local_data(&task.spec.container).next()?;
    let service = draft.service(&task.service)?;
    requires_nodes(draft, service).then_some(data)
}

/// The data of a task that its policy would have to take along, and cannot.
pub(crate) fn immovable_data(draft: &Draft<'_>, task: &Task) -> Option<String> {
    let of_image = || {
        let volume = image_volume(task)?;
        requires_nodes(draft, draft.service(&task.service)?).then_some(volume)
    };
    holding_data(draft, task).or_else(of_image)
}

fn requires_nodes(draft: &Draft<'_>, service: &Service) -> bool {
    !service.spec.mode.is_per_node() && policy_of(draft, service).requires_home()
}

fn prefers_nodes(draft: &Draft<'_>, service: &Service) -> bool {
    let is_tracked = matches!(
        service.spec.mode,
        ServiceMode::Replicated { replicas } if replicas <= MAX_TRACKED_REPLICAS
    );
    is_tracked && policy_of(draft, service) == VolumePolicy::Auto
}

/// Whether the task's service has one task at a time.
pub(super) fn is_single(draft: &Draft<'_>, task: &Task) -> bool {
    let service = draft.service(&task.service);
    service.is_some_and(|service| service.spec.mode.concurrent_tasks() == Some(1))
}

/// The node on which the task's slot has last run, if the service remembers that.
pub(super) fn last_node<'d>(draft: &'d Draft<'_>, task: &Task) -> Option<&'d NodeId> {
    draft.service(&task.service)?.slot_nodes.get(&task.slot)
}

/// The first such data of a task under `auto`, with its node. A node draws only the lowest of its
/// slots, so that a forced update still spreads the replicas.
pub(super) fn preferred_node<'d>(draft: &'d Draft<'_>, task: &Task) -> Option<(String, &'d Node)> {
    let node = last_node(draft, task)?;
    let service = draft.service(&task.service)?;
    let data = local_data(&task.spec.container).next()?;

    let mut lower_slots = service.slot_nodes.range(..task.slot);
    if !prefers_nodes(draft, service) || lower_slots.any(|(_, other)| other == node) {
        return None;
    }
    Some((data, draft.node(node)?))
}

/// The warning for the only task of a service that starts away from such data.
pub(super) fn left_behind(draft: &Draft<'_>, task: &Task) -> Option<Condition> {
    let (data, node) = preferred_node(draft, task)?;
    let host = hostname(draft, &node.id);
    let text = format!(
        "started without the data of {data}, which is on {host}: `service update --force` accepts that"
    );
    (node.id != task.node && is_single(draft, task))
        .then(|| Condition::new(ConditionKind::WithoutData, text))
}

/// Stores where each slot of a service with such data, or with [`node_wait::WAIT`], has last run.
/// The history of tasks is too short for that.
pub(super) fn remember_slot_nodes(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(service) = draft.service(id) else {
        return;
    };
    let has_data = local_data(&service.serving_spec().task.container)
        .next()
        .is_some()
        && (requires_nodes(draft, service) || prefers_nodes(draft, service));
    let label = service.spec.annotations.labels.get(node_wait::WAIT);
    let has_label = label.is_some_and(|value| !value.trim().is_empty());

    let mut nodes = BTreeMap::new();
    if (has_data || has_label) && !service.spec.mode.is_per_node() {
        let tasks = draft.tasks_of_service(id);
        // The reaper takes the tasks of a removed slot in any order.
        let ran =
            tasks.filter(|task| task.started.is_some() && task.desired_state != TaskState::Remove);
        let mut ran: Vec<&Task> = ran.collect();
        ran.sort_by_key(|task| task.meta.age());

        nodes = service.slot_nodes.clone();
        let is_preference = !has_label && !requires_nodes(draft, service);
        for task in ran {
            let container = task.status.container.as_ref();
            // A network file system has the data on every node.
            if is_preference && container.is_some_and(|container| container.has_network_binds) {
                nodes.remove(&task.slot);
            } else {
                nodes.insert(task.slot, task.node.clone());
            }
        }
    }

    if nodes != service.slot_nodes && !draft.is_full() {
        let service = Service {
            slot_nodes: nodes,
            ..service.clone()
        };
        draft.put_service(service);
    }
}
