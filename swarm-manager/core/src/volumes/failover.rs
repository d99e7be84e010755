//! Tasks that start away from their data. The node of such a writer is recorded as another copy at
//! once. It becomes the home when the writer has run, and the former home is then the other copy.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::Random,
    store::Draft,
    time::Timestamp,
    types::{
        Availability, NodeState, START_FAILED, Service, Task, TaskState, UpdateState, Volume,
        VolumeAccess, VolumeData,
    },
    volumes::{followed, live_tasks},
};

use super::{
    hostname, knows_homes,
    placement::is_displaced,
    users::add_user,
    with_new_home,
    writers::{Rival, is_stopping, rival, writers_on, writes},
};

/// How long a task of a crash loop or of an unfinished update runs before it takes a home.
const PROBATION: Duration = Duration::from_mins(1);

/// Gives the first home to the volumes of a task that has got its node, and notes in the task what
/// it runs without.
pub(crate) fn note_placed(draft: &mut Draft<'_>, task: &mut Task, rng: &mut dyn Random) {
    let Some(service) = draft.service(&task.service).cloned() else {
        return;
    };
    let mut warnings = Vec::new();
    for followed in followed(draft, task) {
        let (mount, policy) = &followed;
        let name = &mount.name;
        let mut volume = draft.volume(name).cloned().unwrap_or_else(|| Volume {
            name: name.clone(),
            ..Volume::default()
        });
        if volume.node != task.node && (policy.is_strict() || is_unused(draft, &volume)) {
            volume = with_new_home(draft, volume, &task.node, rng);
        } else if volume.node != task.node {
            let (home, node) = (volume.hostname.clone(), hostname(draft, &task.node));
            warnings.push(format!(
                "started without the data of volume {name}, which is on {home}"
            ));
            volume.message = format!(
                "{} started on {node} without the data, which is on {home}",
                task.name()
            );
            if mount.is_writable {
                volume.add_other_copy(&task.node, false);
            }
        }
        let user = add_user(draft, &mut volume, &service, mount);
        user.is_active = true;
        if rival(draft, task, &followed, &task.node) == Some(Rival::Repels) {
            user.access = VolumeAccess::Colocated;
        }
        draft.put_volume(volume);
    }
    task.volume_warning = warnings.join("; ");
}

/// Whether no node has made the volume, or is about to.
fn is_unused(draft: &Draft<'_>, volume: &Volume) -> bool {
    let home = draft.node(&volume.node);
    let is_ready = home.is_some_and(|it| it.accepts_tasks() && knows_homes(it));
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
        && !status.err.starts_with(START_FAILED)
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

/// Makes the nodes on which the service's writers have run the homes of their volumes. Returns when
/// a probation ends.
pub(super) fn follow_writers(
    draft: &mut Draft<'_>,
    service: &Service,
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    let has_run = |task: &&Task| {
        let state = task.status.state;
        state == TaskState::Running && !is_stopping(draft, task) && is_up(draft, task)
            || state == TaskState::Complete
                && task.job_iteration.is_some()
                && is_latest(draft, task)
    };
    let tasks = draft.tasks_of_service(&service.id).filter(has_run);
    let tasks: Vec<Task> = tasks
        .filter(|it| !taken_along(draft, it).is_empty())
        .cloned()
        .collect();
    let mut wakes = Vec::new();
    let update = service.update_status.as_ref().map(|status| status.state);
    let is_updating = matches!(
        update,
        Some(UpdateState::Updating | UpdateState::RollbackStarted)
    );
    for task in tasks {
        let is_on_trial = task.early_ends > 0 || is_updating;
        let since = task
            .started
            .filter(|_| is_on_trial && !task.status.state.is_terminal());
        if let Some(end) = since.and_then(|it| draft.now().end_of_pause(it.seen, PROBATION)) {
            wakes.push(end);
        } else if !draft.is_full() {
            for volume in taken_along(draft, &task) {
                let moved = fail_over(draft, volume, &task, rng);
                draft.put_volume(moved);
            }
        }
    }
    wakes.into_iter().min()
}

fn is_up(draft: &Draft<'_>, task: &Task) -> bool {
    (draft.node(&task.node)).is_some_and(|it| it.status.state != NodeState::Down)
}

/// Whether no later task of the slot has got a node.
fn is_latest(draft: &Draft<'_>, task: &Task) -> bool {
    let mut others = draft.tasks_of_service(&task.service);
    !others.any(|it| it.slot == task.slot && !it.node.is_empty() && it.meta.age() > task.meta.age())
}

/// The volumes that a task writes to away from their homes: all of them, or none if one has to stay.
fn taken_along(draft: &Draft<'_>, task: &Task) -> Vec<Volume> {
    let mut volumes = Vec::new();
    for (mount, policy) in followed(draft, task) {
        let volume = draft
            .volume(&mount.name)
            .filter(|it| mount.is_writable && it.node != task.node);
        let Some(volume) = volume.filter(|it| it.other_copy(&task.node).is_some()) else {
            continue;
        };
        let is_fixed = policy.is_strict() || volume.moving.is_some() || volume.is_unconfirmed();
        if is_fixed || is_displaced(task, volume) || is_needed_at_home(draft, volume, task) {
            return Vec::new();
        }
        volumes.push(volume.clone());
    }
    volumes
}

/// Whether a writer runs at the home, or the home is left to an earlier service that writes.
fn is_needed_at_home(draft: &Draft<'_>, volume: &Volume, task: &Task) -> bool {
    let Some(home) = draft
        .node(&volume.node)
        .filter(|it| it.status.state != NodeState::Down)
    else {
        return false;
    };
    let mut users = volume
        .users
        .iter()
        .filter(|it| it.access != VolumeAccess::ReadOnly);
    let first = users.find_map(|user| draft.service_by_name(&user.service));
    let is_left_to_first = first.is_some_and(|it| it.id != task.service)
        && home.spec.availability != Availability::Drain;
    is_left_to_first || writers_on(draft, &home.id, &volume.name).next().is_some()
}

fn fail_over(draft: &Draft<'_>, before: Volume, task: &Task, rng: &mut dyn Random) -> Volume {
    let (home, left, message): (_, String, _) = (
        before.node.clone(),
        before.hostname.clone(),
        before.message.clone(),
    );
    let aborted = before.aborted;
    let mut volume = with_new_home(draft, before, &task.node, rng);
    if draft.node(&task.node).is_some_and(knows_homes) {
        volume.data = VolumeData::Chosen;
    }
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
