//! Applies a plan to the draft: creates, releases and stops tasks.

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use swarm_model::{
    constraint::Constraint,
    id::{NodeId, Random, ServiceId, TaskId},
    labels::node_wait,
    store::Draft,
    types::{
        Condition, ConditionKind, Controller, Decision, Endpoint, Meta, Service, Task, TaskSpec,
        TaskState, TaskStatus, UpdateStatus,
    },
};

use super::{
    Action, NewTask, Plan, Template,
    barrier::Barrier,
    changes, constraint_enforcer,
    dirty_slots::{self, SlotSubset},
    slots::SlotKey,
};
use crate::volumes::{self, Home};

/// Applies a plan.
pub(super) fn apply_plan(
    draft: &mut Draft<'_>,
    service: &Service,
    plan: Plan,
    barrier: &mut Barrier<'_>,
    rng: &mut dyn Random,
) {
    let past = if plan.created.is_empty() {
        Inherited::default()
    } else {
        Inherited {
            serves: has_served(draft, service),
            pinned_nodes: pinned_nodes(draft, service, &plan.created),
        }
    };
    let mut replaced = None;
    for action in plan.actions {
        if draft.is_full() && !completes(draft, service, &action, replaced.as_ref()) {
            break;
        }
        match action {
            Action::Create(new) => {
                replaced = Some(new.slot.clone());
                let task = make_task(draft, service, new, &past, rng);
                draft.put_task(task);
            }
            Action::Stop { task, desired } => barrier.stop(draft, &task, desired),
            Action::Release { task } => {
                let goal = service.spec.mode.goal();
                draft.edit_task(&task, |task| task.desired_state = goal);
            }
            Action::Enforce { task } => draft.edit_task(&task, |task| {
                let (kind, text) = (
                    ConditionKind::ConstraintsViolated,
                    constraint_enforcer::ENFORCED,
                );
                task.status.set_conditions([Condition::new(kind, text)]);
            }),
            Action::Excuse { task } => {
                draft.edit_task(&task, |task| task.excused = true);
                // In the same transaction, or an excused task could go on to run.
                barrier.stop(draft, &task, TaskState::Shutdown);
            }
            Action::Status(status) => write_status(draft, &service.id, status),
            Action::RollBack { message, failed } => roll_back(draft, &service.id, message, &failed),
        }
    }
}

/// Whether the action stops the task that the last new one replaces. The two belong into one
/// transaction: a replacement does not wait for a task that is not stopping.
fn completes(
    draft: &Draft<'_>,
    service: &Service,
    action: &Action,
    replaced: Option<&SlotKey>,
) -> bool {
    let (Action::Stop { task, .. } | Action::Enforce { task } | Action::Excuse { task }) = action
    else {
        return false;
    };
    let task = draft.task(task).filter(|task| task.is_wanted());
    task.is_some_and(|task| Some(&SlotKey::of(service, task)) == replaced)
}

/// What new tasks take over from the service's earlier ones.
#[derive(Default)]
struct Inherited {
    serves: bool,
    pinned_nodes: BTreeMap<u64, NodeId>,
}

/// Whether processes of the service's tasks have listened on a port.
fn has_served(draft: &Draft<'_>, service: &Service) -> bool {
    let mut tasks = draft.tasks_of_service(&service.id);
    tasks.any(|task| {
        let container = task.status.container.as_ref();
        container.is_some_and(|container| container.listens)
    })
}

fn make_task(
    draft: &Draft<'_>,
    service: &Service,
    new: NewTask,
    past: &Inherited,
    rng: &mut dyn Random,
) -> Task {
    let default_driver = draft
        .cluster()
        .and_then(|cluster| cluster.spec.task_log_driver.clone());
    let (slot, node) = match new.slot {
        SlotKey::Number(slot) => (
            slot,
            past.pinned_nodes.get(&slot).cloned().unwrap_or_default(),
        ),
        SlotKey::Node(node) => (0, node),
    };
    let (spec, spec_version, endpoint) = specification(draft, service, &new.template);

    Task {
        id: TaskId::random(rng),
        meta: Meta::of_new_object(draft.index()),
        spec: spec.clone(),
        spec_version,
        service: service.id.clone(),
        service_annotations: service.spec.annotations.clone(),
        slot,
        node,
        status: TaskStatus {
            timestamp: draft.now(),
            state: TaskState::New,
            message: "created".to_owned(),
            ..TaskStatus::default()
        },
        desired_state: if new.waits {
            TaskState::Ready
        } else {
            service.spec.mode.goal()
        },
        attachments: Vec::new(),
        endpoint: endpoint.cloned(),
        draining: false,
        start_after: new.start_after,
        started: None,
        early_ends: new.early_ends,
        serves: past.serves,
        job_iteration: service.job_status.map(|job| job.iteration),
        log_driver: spec.log_driver.clone().or(default_driver),
        generic_resources: Vec::new(),
        missing_data: Vec::new(),
        volume_warning: alloc::string::String::new(),
        rebalanced: false,
        excused: false,
        is_canary: false,
        inherited_volumes: swarm_model::volumes::inherited_mounts(service, &spec.container, slot),
    }
}

/// The specification of a template, its version, and its ports unless they are the service's.
fn specification<'d>(
    draft: &'d Draft<'_>,
    service: &'d Service,
    template: &Template,
) -> (&'d TaskSpec, u64, Option<&'d Endpoint>) {
    /// The version of the previous specification is not stored. Every real one is higher.
    const EARLIER: u64 = 0;

    let earlier = match template {
        Template::Current => None,
        Template::Like(id) => {
            let task = draft.task(id);
            task.map(|task| (&task.spec, task.spec_version, task.endpoint.as_ref()))
        }
        Template::Previous => {
            let previous = service.previous_spec.as_ref();
            previous.map(|spec| (&spec.task, EARLIER, None))
        }
    };
    earlier.unwrap_or((&service.spec.task, service.spec_version, None))
}

/// The task with which rebalancing moves a slot to a node.
pub(super) fn make_replacement(
    draft: &Draft<'_>,
    service: &Service,
    slot: u64,
    node: &NodeId,
    rng: &mut dyn Random,
) -> Task {
    let past = Inherited {
        serves: has_served(draft, service),
        pinned_nodes: [(slot, node.clone())].into(),
    };
    let new = NewTask::at_once(SlotKey::Number(slot));
    Task {
        rebalanced: true,
        ..make_task(draft, service, new, &past, rng)
    }
}

/// The task with which a trial begins the update of a slot.
pub(super) fn make_canary(
    draft: &Draft<'_>,
    service: &Service,
    slot: u64,
    rng: &mut dyn Random,
) -> Task {
    let past = Inherited {
        serves: has_served(draft, service),
        pinned_nodes: BTreeMap::new(),
    };
    let new = NewTask::at_once(SlotKey::Number(slot));
    Task {
        is_canary: true,
        // The anonymous volumes of the slot stay with the task that writes to them.
        inherited_volumes: Vec::new(),
        ..make_task(draft, service, new, &past, rng)
    }
}

/// The node that has the data of each slot, if the service's tasks wait for it.
fn pinned_nodes(
    draft: &Draft<'_>,
    service: &Service,
    slots: &BTreeSet<SlotKey>,
) -> BTreeMap<u64, NodeId> {
    let Ok(Some(wait)) = node_wait::wait(&service.spec.annotations.labels) else {
        return BTreeMap::new();
    };
    let tasks = draft.tasks_of_service(&service.id);
    let ran =
        tasks.filter(|task| task.started.is_some() && task.desired_state != TaskState::Remove);
    let mut ran: Vec<&Task> = ran.collect();
    ran.sort_by_key(|task| task.meta.age());
    // A later task of a slot replaces an earlier one.
    let last = ran.iter().map(|task| (task.slot, task.node.clone()));
    let mut pinned_nodes = service.slot_nodes.clone();
    pinned_nodes.extend(last);
    for key in slots {
        let SlotKey::Number(slot) = *key else {
            continue;
        };
        match volumes::home_of(draft, &swarm_model::volumes::prototype(service, slot)) {
            Home::At(node) => drop(pinned_nodes.insert(slot, node)),
            Home::Enforced => drop(pinned_nodes.remove(&slot)),
            Home::Unknown => {}
        }
    }
    let constraints = Constraint::parse_all(&service.spec.task.placement.constraints);
    pinned_nodes.retain(|_, id| {
        draft.node(id).is_some_and(|node| {
            constraints.iter().all(|found| found.matches(node))
                && node_wait::is_home(node, wait, draft.now())
        })
    });
    pinned_nodes
}

/// Lets tasks take connections again that were draining and are no longer to stop.
pub(super) fn undrain(
    draft: &mut Draft<'_>,
    service: &Service,
    part: Option<&SlotSubset>,
    plan: &Plan,
) {
    let kept = dirty_slots::tasks(draft, &service.id, part)
        .into_iter()
        .filter(|task| task.draining && task.is_wanted() && !plan.stopping.contains(&task.id));
    let kept: Vec<TaskId> = kept.map(|task| task.id.clone()).collect();
    for id in kept {
        if draft.is_full() {
            break;
        }
        draft.edit_task(&id, |task| task.draining = false);
    }
}

fn write_status(draft: &mut Draft<'_>, id: &ServiceId, status: UpdateStatus) {
    if let Some(mut service) = draft.service(id).cloned() {
        service.update_status = Some(status);
        draft.put_service(service);
    }
}

/// The decision keeps the cause, which the end of the rollback replaces in the update's status.
pub(super) fn roll_back(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    cause: alloc::string::String,
    failed: &TaskId,
) {
    let (store, now) = (draft.base(), draft.now());
    let error = draft.task(failed).map(|it| it.status.err.clone());
    let decision = Decision::done(Controller::Update, "rollback", cause.as_str());
    let decision = decision
        .about(failed)
        .with_detail(error.unwrap_or_default());
    let service = draft.service(id);
    let service = service.and_then(|it| changes::roll_back(store, it, Some(cause), now));
    if let Some(mut service) = service {
        service.decide(now, decision);
        draft.put_service(service);
    }
}

/// Removes the tasks of a service that was removed.
pub(super) fn remove_tasks_of_missing_service(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    barrier: &mut Barrier<'_>,
) {
    let tasks = draft.tasks_of_service(id);
    let tasks = tasks.filter(|task| task.desired_state != TaskState::Remove);
    let tasks: Vec<TaskId> = tasks.map(|task| task.id.clone()).collect();
    for task in tasks {
        if draft.is_full() {
            break;
        }
        barrier.stop(draft, &task, TaskState::Remove);
    }
}
