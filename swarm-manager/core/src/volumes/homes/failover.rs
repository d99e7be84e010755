//! Tasks that start away from their data. The node of such a writer is recorded as another copy at
//! once. When the writer has run, it stays with that copy, and the last one to leave takes the home along.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::{NodeId, Random},
    requests::Word,
    store::Draft,
    time::Timestamp,
    types::{
        Availability, Condition, ConditionKind, Node, Service, Task, TaskState, UpdateState,
        Volume, VolumeData, VolumeUser,
    },
    volumes::{followed, live_tasks},
};

use super::{
    auto, checkpoints, hostname, is_up, local_data,
    placement::is_displaced,
    users::add_user,
    with_new_home,
    writers::{has_instance, holder, is_stopping, wanted, writes},
};

/// How long a task of a crash loop or of an unfinished update runs before it stays with a new copy.
const PROBATION: Duration = Duration::from_mins(1);

/// Gives the first home to the volumes of a task that has got its node, and notes in the task what
/// it runs without.
pub(crate) fn note_placed(draft: &mut Draft<'_>, task: &mut Task, rng: &mut dyn Random) {
    let Some(service) = draft.service(&task.service).cloned() else {
        return;
    };
    let mut warnings = Vec::new();
    for (mount, policy) in followed(draft, task) {
        let name = &mount.name;
        let mut volume = draft.volume(name).cloned().unwrap_or_else(|| Volume {
            name: name.clone(),
            ..Volume::default()
        });
        let index = add_user(draft, &mut volume, &service, task, &mount);
        volume.users[index].is_active = true;
        volume.users[index].slot.get_or_insert(task.slot);
        let mut user = volume.users[index].clone();
        let copy = volume.node_of(&user.service).clone();
        if copy != task.node && (policy.requires_home() || is_unused(draft, &volume)) {
            volume = with_new_home(draft, volume, &task.node, rng);
        } else if copy != task.node {
            let own = (copy != volume.node).then(|| hostname(draft, &copy));
            let (home, node) = (
                own.unwrap_or_else(|| volume.hostname.clone()),
                hostname(draft, &task.node),
            );
            let remedy = uniting_move(draft, task, &copy).unwrap_or_default();
            let text =
                format!("started without the data of volume {name}, which is on {home}{remedy}");
            warnings.push(Condition::new(ConditionKind::WithoutData, text).about(name));
            volume.message = format!(
                "{} started on {node} without the data, which is on {home}",
                task.name()
            );
            note_copy(draft, &mut volume, task);
        } else if user.is_newcomer
            && mount.is_writable
            && user.program.is_some()
            && copy == volume.node
            && holder(draft, &volume, &user).is_none()
        {
            // Until it has run, it ranks after the instances that have.
            user.is_newcomer = false;
            volume.users.remove(index);
            volume.users.push(user);
        }
        if mount.is_writable && volume.node == task.node {
            checkpoints::issue(draft, &mut volume, 0);
        }
        draft.put_volume(volume);
    }
    warnings.extend(local_data::left_behind(draft, task));
    task.set_missing_data(warnings);
}

/// The advice for a task that one volume holds on its node, while another is on `other`.
fn uniting_move(draft: &Draft<'_>, task: &Task, other: &NodeId) -> Option<String> {
    let mut volumes = followed(draft, task)
        .into_iter()
        .filter_map(|it| draft.volume(&it.0.name));
    let (name, host) = (
        &volumes.find(|it| it.node == task.node)?.name,
        hostname(draft, other),
    );
    let is_possible = draft.node(other)?.accepts_tasks();
    is_possible.then(|| {
        format!(
            ": `volume move {name} {}` brings its volumes together",
            Word(&host)
        )
    })
}

/// Records the copy of a writer away from the home, unless that is another instance's. The writers
/// of a volume that awaits its restore are from before the loss of the hosts.
pub(super) fn note_copy(draft: &Draft<'_>, volume: &mut Volume, task: &Task) {
    let is_away = volume.node != task.node && !volume.hostname.is_empty() && !volume.awaits_restore;
    if is_away && writes(task, &volume.name) && !has_instance(draft, task, volume, &task.node) {
        volume.add_other_copy(&task.node, false);
    }
}

/// Whether no node has made the volume, or is about to.
fn is_unused(draft: &Draft<'_>, volume: &Volume) -> bool {
    let home = draft.node(&volume.node);
    let is_ready = home.is_some_and(Node::accepts_tasks);
    let has_no_task = || {
        live_tasks(draft, &volume.node, &volume.name)
            .next()
            .is_none()
    };
    volume.hostname.is_empty() || (volume.data == VolumeData::Expected && is_ready && has_no_task())
}

/// Whether the task's process has existed, as far as its status can tell.
fn may_have_run(task: &Task) -> bool {
    let status = &task.status;
    status.state >= TaskState::Running
        && status.state != TaskState::Rejected
        && !status.has(ConditionKind::StartFailed)
}

/// Notes the other copies in which a writer has run, and forgets those in which none will.
pub(super) fn review_other_copies(draft: &Draft<'_>, volume: &mut Volume) {
    let before = volume.clone();
    volume.other_copies.retain_mut(|copy| {
        let tasks = || {
            draft
                .tasks_of_node(&copy.node)
                .filter(|task| writes(task, &before.name) && !is_displaced(task, &before))
        };
        let has_data = copy.has_data || tasks().any(may_have_run);
        let is_needed = has_data || tasks().any(|task| !task.status.state.is_terminal());
        let exists = draft.node(&copy.node).is_some();
        copy.has_data = has_data;
        is_needed && exists
    });
}

/// Has a service stay with the copies that its tasks have begun elsewhere. Returns when a probation
/// ends. A job always returns to the home.
pub(super) fn follow_writers(
    draft: &mut Draft<'_>,
    service: &Service,
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    let tasks = draft.tasks_of_service(&service.id).filter(|it| {
        let runs = it.status.state == TaskState::Running && !is_stopping(draft, it);
        runs && it.job_iteration.is_none() && is_up(draft, &it.node)
    });
    let tasks = tasks.filter(|it| !left_by(draft, it).is_empty());
    let mut wakes = Vec::new();
    let is_updating = matches!(
        service.update_status.as_ref().map(|status| status.state),
        Some(UpdateState::Updating | UpdateState::RollbackStarted)
    );
    for task in tasks.cloned().collect::<Vec<Task>>() {
        let since = task.started.filter(|_| task.early_ends > 0 || is_updating);
        if let Some(end) = since.and_then(|it| draft.now().end_of_pause(it.seen, PROBATION)) {
            wakes.push(end);
        } else if !draft.is_full() {
            let left = left_by(draft, &task).into_iter();
            let next: Vec<Volume> = left
                .map(|it| settle(draft, it.clone(), &task, rng))
                .collect();
            for volume in next {
                draft.put_volume(volume);
            }
        }
    }
    wakes.into_iter().min()
}

/// The volumes that a task writes to on another node than its service did, which has no task left there.
fn left_by<'d>(draft: &'d Draft<'_>, task: &Task) -> Vec<&'d Volume> {
    let written = followed(draft, task)
        .into_iter()
        .filter(|it| it.0.is_writable);
    let volumes = written.filter_map(|(mount, _)| draft.volume(&mount.name));
    let has_left = |volume: &&Volume| {
        let copy = volume.node_of(&task.service_annotations.name);
        let first = volume
            .user(&task.service_annotations.name)
            .and_then(|it| it.slot);
        let stays =
            |it: &Task| it.service == task.service && (it.is_wanted() || is_up(draft, copy));
        (volume.node == task.node || volume.other_copy(&task.node).is_some())
            && first.is_none_or(|it| it == task.slot)
            && !live_tasks(draft, copy, &volume.name).any(stays)
            && !(volume.is_unconfirmed() || is_displaced(task, volume))
            && !has_instance(draft, task, volume, &task.node)
    };
    volumes.filter(has_left).collect()
}

fn settle(draft: &Draft<'_>, mut volume: Volume, task: &Task, rng: &mut dyn Random) -> Volume {
    let (name, home) = (&task.service_annotations.name, volume.node.clone());
    let is_active = draft
        .node(&home)
        .is_some_and(|it| it.spec.availability != Availability::Drain);
    let is_available = is_active && is_up(draft, &home);
    let is_failover = !is_available && volume.residents().any(|it| it.service == *name);
    // Idle services follow a failover unless they would wait, and otherwise keep their copy.
    let stays = |it: &&VolumeUser| {
        it.service != *name
            && (!is_failover
                || auto::holds(draft, &volume, it)
                || wanted(draft, it).any(|it| it.node == home || it.node.is_empty()))
    };
    let staying: Vec<VolumeUser> = volume.residents().filter(stays).cloned().collect();
    let mut others = followed(draft, task)
        .into_iter()
        .filter_map(|it| draft.volume(&it.0.name));
    let is_needed = staying
        .iter()
        .any(|it| draft.service_by_name(&it.service).is_some())
        || (is_available && others.any(|it| *it.node_of(name) == task.node));
    let is_fixed = volume.policy().requires_home() || volume.moving.is_some();
    if is_needed || is_fixed || volume.own_copy(name).is_some() {
        volume.bind(name, &task.node);
        return volume;
    }
    let mut volume = fail_over(draft, volume, task, rng);
    for VolumeUser { service, .. } in staying {
        if volume.residents().any(|it| it.service == service) {
            volume.bind(&service, &home);
        }
    }
    volume
}

fn fail_over(draft: &Draft<'_>, before: Volume, task: &Task, rng: &mut dyn Random) -> Volume {
    let (home, left) = (before.node.clone(), before.hostname.clone());
    let (aborted, message) = (before.aborted, before.message.clone());
    let mut volume = with_new_home(draft, before, &task.node, rng);
    volume.data = VolumeData::Chosen;
    if draft.node(&home).is_some() {
        volume.add_other_copy(&home, true);
        for copy in volume.other_copies.iter_mut().filter(|it| it.node == home) {
            copy.aborted = aborted;
        }
    } else {
        volume.lost_on = left;
    }
    Volume { message, ..volume }
}
