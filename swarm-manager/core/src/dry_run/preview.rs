//! Dry run of `service create`: where the tasks would be scheduled.

use alloc::{borrow::ToOwned as _, collections::BTreeMap, format, string::String};

use swarm_model::{
    error::{Code, ControlError},
    id::{NodeId, Random, ServiceId},
    requests::{Omission, PlacedTasks, Preview, RefusedNodes},
    store::{Change, Draft, Object, Store},
    time::Timestamp,
    types::{Node, ServiceMode, ServiceSpec, Task, TaskState},
};

use super::{MAX_TASKS, world::World};
use crate::{
    control::create_service,
    scheduler::{Placements, refused_nodes},
};

/// Places the tasks of a service that does not exist, and forgets them.
pub fn preview_service(
    store: &Store,
    spec: ServiceSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Preview, ControlError> {
    check_size(spec.mode)?;
    let (id, mut created) = create_service(store, spec, now, rng)?;
    // A cron job is placed as its first run would be, and a start order as when it is met.
    for change in &mut created.changes {
        if let Change::Put {
            object: Object::Service(service),
            ..
        } = change
        {
            (service.cron, service.start_hold) = (None, None);
        }
    }
    let mut world = World::new(store, now, rng, &|| false);
    world.apply(created)?;
    place(&mut world).map_err(|reason| {
        ControlError::new(Code::Unknown, format!("cannot place the tasks: {reason}"))
    })?;

    Ok(describe(&world.store, world.leader.placements(), &id))
}

/// Runs the scheduler, and the searches for volumes that it waits for. No task starts.
fn place(world: &mut World<'_>) -> Result<(), Omission> {
    world.lead()?;
    while world.report_volumes()? {
        world.lead()?;
    }
    Ok(())
}

fn check_size(mode: ServiceMode) -> Result<(), ControlError> {
    let tasks = match mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        ServiceMode::Global | ServiceMode::GlobalJob => return Ok(()),
    };
    if tasks > MAX_TASKS {
        let text = format!("a dry run places no more than {MAX_TASKS} tasks");
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    Ok(())
}

fn describe(world: &Store, placements: &Placements, id: &ServiceId) -> Preview {
    let name = |id: &NodeId| world.node(id).map_or_else(String::new, hostname);
    let mut placed: BTreeMap<&NodeId, u64> = BTreeMap::new();
    let mut preview = Preview::default();
    let has_node = |task: &Task| task.status.state >= TaskState::Assigned;
    for task in world.tasks_of_service(id) {
        if has_node(task) {
            let count = placed.entry(&task.node).or_default();
            *count = count.saturating_add(1);
        } else {
            preview.waiting = preview.waiting.saturating_add(1);
            preview.problem.clone_from(&task.status.err);
        }
    }
    if let Some(service) = world.service(id) {
        let task = Task {
            service: id.clone(),
            spec: service.spec.task.clone(),
            endpoint: service.endpoint.clone(),
            ..Task::default()
        };
        // A node that has a task is checked for a further one only if one is pending.
        let is_asked = preview.waiting > 0 && !service.spec.mode.is_per_node();
        let nodes = world.nodes();
        let nodes = nodes.filter(|node| is_asked || !placed.contains_key(&node.id));
        let draft = Draft::new(world, Timestamp::default());
        let refused = refused_nodes(&task, &draft, nodes, placements).into_iter();
        preview.refused = refused
            .map(|(reason, nodes)| RefusedNodes {
                reason,
                nodes: nodes.iter().map(name).collect(),
            })
            .collect();
    }
    let placed = placed.into_iter();
    preview.placed = placed
        .map(|(node, tasks)| PlacedTasks {
            node: name(node),
            tasks,
        })
        .collect();
    preview
        .placed
        .sort_by(|one, other| one.node.cmp(&other.node));
    preview
}

pub(super) fn hostname(node: &Node) -> String {
    let description = node.description.as_ref();
    description
        .map_or(node.id.as_str(), |found| &found.hostname)
        .to_owned()
}
