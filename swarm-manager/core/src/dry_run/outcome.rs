//! What a dry run has done to the tasks of a service.

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use swarm_go::duration;
use swarm_model::{
    id::{NodeId, ServiceId, TaskId},
    labels::start,
    requests::{PlanAction, PlanStep},
    rollout::is_task_dirty,
    store::Store,
    types::{Service, ServiceMode, Task, TaskState, UpdateConfig, UpdateState},
    volumes::task_warnings,
};

use super::{preview::hostname, world::World};
use crate::control::differences;
use crate::orchestrator::{
    changes::{comparable, is_same},
    start_order,
    trial::{canaries_of, wanted_canaries},
};

/// The most tasks that a step names.
const MAX_NAMED: usize = 10;

/// A slot's number, or the node of a global service.
type Slot = (u64, NodeId);

fn slot(task: &Task) -> Slot {
    let node = (task.slot == 0).then(|| task.node.clone());
    (task.slot, node.unwrap_or_default())
}

fn is_live(task: &Task) -> bool {
    task.is_wanted() && !task.status.state.is_terminal()
}

fn serves(task: &Task) -> bool {
    task.is_wanted() && !task.draining && !task.is_canary && task.status.state == TaskState::Running
}

/// The course of a rollout.
pub(super) struct Rollout {
    serving: BTreeSet<(Slot, TaskId)>,
    /// The slots whose task has stopped serving, after the store's index then, and whether its
    /// successor ran already.
    left: BTreeMap<(u64, Slot), bool>,
    /// Whether the last task that served has stopped.
    was_empty: bool,
}

impl Rollout {
    pub(super) fn of<'t>(tasks: impl Iterator<Item = &'t Task>) -> Self {
        let serving = tasks.filter(|it| serves(it));
        Self {
            serving: serving.map(|it| (slot(it), it.id.clone())).collect(),
            left: BTreeMap::new(),
            was_empty: false,
        }
    }

    pub(super) fn note(&mut self, task: &Task, index: u64) {
        let key = (slot(task), task.id.clone());
        if serves(task) {
            self.serving.insert(key);
        } else if self.serving.remove(&key) {
            let mut from_slot = self.serving.range((slot(task), TaskId::default())..);
            let has_successor = from_slot.next().is_some_and(|it| it.0 == key.0);
            self.left.insert((index, key.0), has_successor);
            self.was_empty |= self.serving.is_empty();
        }
    }
}

fn tasks(count: u64) -> String {
    match count {
        0 => "no task".to_owned(),
        1 => "1 task".to_owned(),
        count => format!("{count} tasks"),
    }
}

fn live_slots<'s>(store: &'s Store, id: &ServiceId) -> BTreeMap<Slot, Vec<&'s Task>> {
    let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in store
        .tasks_of_service(id)
        .filter(|it| is_live(it) && !it.is_canary)
    {
        slots.entry(slot(task)).or_default().push(task);
    }
    slots
}

pub(super) fn of_removal(before: &Store, id: &ServiceId, step: PlanStep) -> PlanStep {
    let stopped = live_slots(before, id).len() as u64;
    let ports = before
        .service(id)
        .map(|service| differences::ports(&service.spec));
    let ports = ports.filter(|ports| !ports.is_empty());
    PlanStep {
        stopped,
        summary: format!("stops {}", tasks(stopped)),
        details: Vec::from_iter(ports.map(|ports| format!("gives up ports: {ports}"))),
        ..step
    }
}

/// Whether the service's tasks wait for addresses from a plugin, which no dry run calls.
pub(super) fn needs_plugin(service: &Service, store: &Store) -> bool {
    let attachments = service.spec.task.networks.iter();
    let mut networks = attachments.filter_map(|attachment| store.network(&attachment.network));
    networks.any(|network| network.spec.has_leader_plugins())
}

/// `new` is the service as its request has left it, and `warnings` are those of that request.
/// `is_cut_short` means that `world` was stopped before it came to rest.
pub(super) fn of_service(
    before: &Store,
    new: &Service,
    warnings: Vec<String>,
    world: &World<'_>,
    is_cut_short: bool,
) -> PlanStep {
    let old = before.service(&new.id);
    let mut step = PlanStep {
        name: new.spec.annotations.name.clone(),
        action: match old {
            None => PlanAction::Create,
            Some(old) if is_same(&old.spec, &new.spec) => PlanAction::Keep,
            Some(_) => PlanAction::Update,
        },
        details: differences::between(old, new, [before, &world.store]),
        ..PlanStep::default()
    };
    if new.spec.mode.is_job() {
        count_run(old, new, &world.store, &mut step);
    } else {
        count_rollout(before, new, world, is_cut_short, &mut step);
    }
    if step.action == PlanAction::Keep {
        let target = |it: &Service| it.rollback_spec().map(comparable);
        if old
            .and_then(target)
            .is_some_and(|it| Some(it) != target(new))
        {
            let text = "a rollback would no longer undo its last change";
            step.details.push(text.to_owned());
        }
        return step;
    }
    step.warnings = warnings;
    let after = (new.start_hold).and_then(|_| new.spec.annotations.labels.get(start::AFTER));
    (step.details).extend(after.map(|it| format!("starts after: {it}")));
    step.details.extend(trial(new));
    if !is_cut_short && !needs_plugin(new, &world.store) {
        add_placement(before, new, &world.store, &mut step);
    }
    step
}

/// The detail about the canaries that precede the rollout.
fn trial(service: &Service) -> Option<String> {
    service.open_trial()?;
    let canaries = match wanted_canaries(service) {
        1 => "1 canary".to_owned(),
        count => format!("{count} canaries"),
    };
    let end = match canaries_of(&service.spec)?.promote_after {
        Some(time) => {
            let time = duration::format(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
            format!("for {time}")
        }
        None => "until `service promote`".to_owned(),
    };
    Some(format!("trial: {canaries} beside the old tasks, {end}"))
}

fn count_run(old: Option<&Service>, new: &Service, after: &Store, step: &mut PlanStep) {
    let iteration = |it: &Service| it.job_status.map(|job| job.iteration);
    if old.map_or_else(
        || new.cron.is_none(),
        |old| iteration(old) != iteration(new),
    ) {
        step.started = match new.spec.mode {
            ServiceMode::ReplicatedJob {
                total_completions, ..
            } => total_completions,
            ServiceMode::Replicated { .. } | ServiceMode::Global | ServiceMode::GlobalJob => {
                let all = after.tasks_of_service(&new.id);
                all.filter(|it| it.job_iteration == iteration(new)).count() as u64
            }
        };
        (step.action, step.summary) = (PlanAction::Run, format!("starts {}", tasks(step.started)));
    } else if step.action != PlanAction::Keep {
        "runs only on its schedule".clone_into(&mut step.summary);
    }
}

fn count_rollout(
    before: &Store,
    new: &Service,
    world: &World<'_>,
    is_cut_short: bool,
    step: &mut PlanStep,
) {
    let after = &world.store;
    let (old_slots, new_slots) = (live_slots(before, &new.id), live_slots(after, &new.id));
    // An outdated task counts too: the rollout stalls, was not followed to its end, or has started
    // its successor already.
    let is_outdated = |task: &&Task| is_task_dirty(new, task, after.node(&task.node));
    let is_replaced = |(key, old): &(&Slot, &Vec<&Task>)| {
        let is_new = |task: &&Task| old.iter().all(|it| it.id != task.id);
        let has_ended = |task: &&Task| !after.task(&task.id).is_some_and(is_live);
        let had_outdated = old.iter().any(|it| has_ended(it) && is_outdated(it));
        let mut tasks = new_slots.get(*key).into_iter().flatten();
        tasks.any(|it| is_new(it) || is_outdated(it) || had_outdated)
    };
    let replaced: BTreeSet<&Slot> = (old_slots.iter().filter(is_replaced).map(|it| it.0)).collect();
    let kept = old_slots.keys().filter(|it| new_slots.contains_key(*it));
    let (had, mut kept, mut has) = (
        old_slots.len() as u64,
        kept.count() as u64,
        new_slots.len() as u64,
    );
    if is_cut_short && let Some(replicas) = new.spec.mode.concurrent_tasks() {
        (kept, has) = (had.min(replicas), replicas);
    }
    step.replaced = kept.min(replaced.len() as u64);
    (step.started, step.stopped) = (has - kept, had - kept);
    match step.action {
        PlanAction::Keep if step.replaced == 0 => return (step.started, step.stopped) = (0, 0),
        PlanAction::Keep => step
            .details
            .push("continues its unfinished update".to_owned()),
        PlanAction::Create => return step.summary = format!("starts {}", tasks(step.started)),
        PlanAction::Update | PlanAction::Run | PlanAction::Remove => {}
    }
    step.action = PlanAction::Update;
    let mut parts = Vec::from([format!("replaces {}", tasks(step.replaced))]);
    if let Some(rollout) = world.rollouts.get(&new.id) {
        let left: Vec<_> = (rollout.left.iter().filter(|it| replaced.contains(&it.0.1))).collect();
        if !left.is_empty() {
            let overlaps = left.iter().all(|it| *it.1);
            parts.push(
                if overlaps {
                    "start-first"
                } else {
                    "stop-first"
                }
                .to_owned(),
            );
        }
        let slots = left.iter().map(|it| &it.0.1);
        (step.details).extend((left.len() > 1).then(|| order(new, slots, after)));
        let stopped_first = left
            .iter()
            .filter(|it| !*it.1)
            .flat_map(|it| &old_slots[&it.0.1]);
        (step.details).extend(gap(rollout.was_empty && has > 0, stopped_first.copied()));
    }
    for (verb, count) in [("starts", step.started), ("stops", step.stopped)] {
        parts.extend((count > 0).then(|| format!("{verb} {}", tasks(count))));
    }
    step.summary = parts.join(", ");
}

/// The detail about a time without service. `stopped_first` are the tasks that stop before their
/// successors run.
fn gap<'t>(was_empty: bool, mut stopped_first: impl Iterator<Item = &'t Task>) -> Option<String> {
    let text = if was_empty {
        "no task serves until a new one has started"
    } else if stopped_first.any(|it| it.host_ports().next().is_some()) {
        "a node's host ports are closed until its new task has started"
    } else {
        return None;
    };
    Some(format!("gap: {text}"))
}

fn task_name(service: &Service, (number, node): &Slot, store: &Store) -> String {
    let name = &service.spec.annotations.name;
    match store.node(node) {
        Some(node) => format!("{name} on {}", hostname(node)),
        None => format!("{name}.{number}"),
    }
}

fn order<'s>(service: &Service, slots: impl Iterator<Item = &'s Slot>, store: &Store) -> String {
    let names = slots.map(|it| task_name(service, it, store));
    let mut names: Vec<String> = names.take(MAX_NAMED + 1).collect();
    if let Some(last) = names.get_mut(MAX_NAMED) {
        "and so on".clone_into(last);
    }
    let state = service.update_status.as_ref().map(|it| it.state);
    let config = match state {
        Some(UpdateState::RollbackStarted) => &service.spec.rollback,
        Some(_) | None => &service.spec.update,
    };
    let UpdateConfig {
        parallelism, delay, ..
    } = config.clone().unwrap_or_default();
    let pause = duration::format(i64::try_from(delay.as_nanos()).unwrap_or(i64::MAX));
    let pace = match (parallelism, delay.is_zero()) {
        (0, _) => "all at once".to_owned(),
        (count, true) => format!("{count} at a time"),
        (count, false) => format!("{count} at a time, {pause} apart"),
    };
    format!("order: {}; {pace}", names.join(", "))
}

/// Adds the volumes that move, and the tasks that wait or lack their data.
fn add_placement(before: &Store, new: &Service, after: &Store, step: &mut PlanStep) {
    for volume in after.volumes().filter(|it| it.user(&step.name).is_some()) {
        let old = before.volume(&volume.name).filter(|it| it.id == volume.id);
        if let Some(old) = old.filter(|it| it.arrived != volume.arrived) {
            let (name, from, to) = (&volume.name, &old.hostname, &volume.hostname);
            (step.details).push(format!("volume {name} moves from {from} to {to}"));
        }
    }
    let service = after.service(&new.id);
    if let Some(reason) =
        (service.filter(|it| it.start_hold.is_some())).and_then(start_order::reason)
    {
        let is_earlier = (before.service(&new.id))
            .is_some_and(|it| it.start_hold.is_some() && it.spec.task == new.spec.task);
        let subject = if is_earlier {
            "this change takes effect, but the replacements of an earlier one"
        } else {
            "its rollout"
        };
        return step
            .warnings
            .push(format!("{subject} would not begin: {reason}"));
    }
    let (mut waiting, mut outdated) = (BTreeMap::<&str, u64>::new(), 0);
    let mut causes = BTreeSet::new();
    for task in after.tasks_of_service(&new.id).filter(|it| it.is_wanted()) {
        if task.status.state < TaskState::Assigned {
            *waiting.entry(&task.status.err).or_default() += 1;
        } else if before.task(&task.id).is_none() && step.warnings.len() < MAX_NAMED {
            let (name, missing) = (task_name(new, &slot(task), after), task.missing_data());
            let texts = missing
                .iter()
                .map(|it| it.text.replacen("started", "would start", 1));
            (step.warnings).extend(texts.map(|text| format!("{name} {text}")));
        } else if is_live(task) && is_task_dirty(new, task, after.node(&task.node)) {
            outdated += 1;
            causes.extend(task_warnings(after, task).into_iter().map(|it| it.text));
        }
    }
    for (reason, count) in waiting {
        (step.warnings).push(format!("{} would wait: {reason}", tasks(count)));
    }
    if outdated > 0 && !new.spec.mode.is_job() {
        (step.warnings).push(format!(
            "the update would stall with {} not replaced",
            tasks(outdated)
        ));
        step.warnings.extend(causes.into_iter().take(MAX_NAMED));
    }
}
