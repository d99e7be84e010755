//! Dry run of `service create`: where the tasks would be scheduled. The leader's controllers run on
//! a copy of the store, so the result is what would happen if nothing else changes.

use alloc::{
    borrow::ToOwned as _,
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    error::{Code, ControlError},
    id::{NodeId, Random, ServiceId, TaskId},
    requests::{PlacedTasks, Preview, RefusedNodes},
    store::{Change, Draft, Object, Store, Transaction},
    time::Timestamp,
    types::{Node, ServiceMode, ServiceSpec, Task, TaskState, Volume},
    volumes::{VolumeFact, VolumeReport},
};

use super::create_service;
use crate::{
    allocator::{allocate_service, allocate_tasks},
    orchestrator::{Programmed, reconcile_service},
    scheduler::{Placements, refused_nodes, schedule},
    volumes,
};

/// Tasks that one preview places at most. A user could ask for billions.
const MAX_TASKS: u64 = 10_000;

/// Places the tasks of a service that does not exist, and forgets them.
pub fn preview_service(
    store: &Store,
    spec: ServiceSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Preview, ControlError> {
    check_size(spec.mode)?;
    let (id, mut created) = create_service(store, spec, now, rng)?;
    // A cron job is placed as its first run would be.
    for change in &mut created.changes {
        if let Change::Put {
            object: Object::Service(service),
            ..
        } = change
        {
            service.cron = None;
        }
    }
    let mut world = store.clone();
    let mut placements = Placements::default();
    for task in world.tasks() {
        placements.account(task);
    }
    let mut next = created;
    while !next.is_empty() {
        apply(&mut world, next)?;
        next = step(&world, &mut placements, &id, now, rng);
    }
    Ok(describe(&world, &placements, &id))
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

fn apply(world: &mut Store, transaction: Transaction) -> Result<(), ControlError> {
    let applied = world.apply(world.index().saturating_add(1), transaction);
    match applied {
        Ok(_events) => Ok(()),
        Err(error) => Err(ControlError::new(Code::Unknown, error.to_string())),
    }
}

/// What the leader would decide about the service next.
fn step(
    world: &Store,
    placements: &mut Placements,
    id: &ServiceId,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Transaction {
    let mut draft = Draft::new(world, now);
    let problem = allocate_service(&mut draft, id).err();
    volumes::follow_service(&mut draft, id, rng);
    find_nothing(world, &mut draft);
    reconcile_service(
        &mut draft,
        id,
        &mut None,
        &Programmed::default(),
        placements,
        rng,
    );
    let waiting = |draft: &Draft<'_>, state| -> Vec<TaskId> {
        let tasks = draft.tasks_of_service(id);
        let tasks = tasks.filter(|task| task.status.state == state);
        tasks.map(|task| task.id.clone()).collect()
    };
    let new = waiting(&draft, TaskState::New);
    allocate_tasks(&mut draft, new, problem.as_ref());
    let pending = waiting(&draft, TaskState::Pending);
    schedule(&mut draft, placements, &pending, rng);
    draft.into_transaction()
}

/// A dry run asks no node for its volumes, and assumes that none has one without a home.
fn find_nothing(world: &Store, draft: &mut Draft<'_>) {
    let searched = draft.volumes().filter(|volume| volume.node.is_empty());
    let searched: Vec<Volume> = searched.cloned().collect();
    for volume in searched {
        let report = VolumeReport::of(&volume, VolumeFact::Absent);
        let has_replied = |node: &&Node| volume.search.iter().any(|it| it.node == node.id);
        for node in world.nodes().filter(|node| !has_replied(node)) {
            volumes::take_report(draft, &node.id, &report);
        }
    }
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

fn hostname(node: &Node) -> String {
    let description = node.description.as_ref();
    description
        .map_or(node.id.as_str(), |found| &found.hostname)
        .to_owned()
}
