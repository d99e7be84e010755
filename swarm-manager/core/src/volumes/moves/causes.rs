//! The reasons for which the leader moves a volume by itself: a drain, a constraint, and under `auto`
//! a lasting lack of room.

use alloc::{collections::BTreeSet, string::String, vec::Vec};

use swarm_model::{
    id::ServiceId,
    store::Draft,
    types::{Availability, Node, Service, Task, TaskState, Volume, VolumePolicy},
};

use super::{
    Scheduler,
    group::{mounts, slots},
};
use crate::volumes::homes::{meets_constraints, required_homes};

/// The volumes whose homes have no room for a task that `auto` holds there.
pub(super) fn crowded_volumes(
    draft: &Draft<'_>,
    scheduler: &dyn Scheduler,
    unplaced: impl Iterator<Item = ServiceId>,
) -> BTreeSet<String> {
    let services = unplaced.filter_map(|id| draft.service(&id));
    let services = services.filter(|service| swarm_model::volumes::has_mounts(service));
    let tasks = services.flat_map(|service| draft.tasks_of_service(&service.id));
    // A task without a reason has yet to meet the scheduler, or waits for its start order.
    let refused = tasks.filter(|task| {
        let status = &task.status;
        task.is_wanted() && status.state == TaskState::Pending && !status.err.is_empty()
    });

    let mut crowded = BTreeSet::new();
    for task in refused {
        for volume in required_homes(draft, task) {
            let home = draft.node(&volume.node);
            if home.is_some_and(|home| scheduler.lacks_room(draft, task, home)) {
                crowded.insert(volume.name.clone());
            }
        }
    }
    crowded
}

/// Whether the volume has to leave its home. Under `auto` it leaves only for the sake of a task, so
/// that no upgrade and no drain moves the data of services that are scaled to 0.
pub(super) fn must_leave(draft: &Draft<'_>, volume: &Volume, crowded: &BTreeSet<String>) -> bool {
    let Some(home) = draft.node(&volume.node) else {
        return false;
    };
    let is_auto = volume.policy() == VolumePolicy::Auto;
    let mut users = volume.users.iter();
    if is_auto && !users.any(|user| user.is_active && volume.own_copy(&user.service).is_none()) {
        return false;
    }

    home.spec.availability == Availability::Drain
        || crowded.contains(&volume.name)
        || breaks_constraints(draft, volume, home)
}

/// Whether the home does not meet the constraints of one of the volume's services. A service that
/// has had no task there does not stop the tasks of others.
fn breaks_constraints(draft: &Draft<'_>, volume: &Volume, home: &Node) -> bool {
    let misfits = |service: &&Service| {
        !meets_constraints(&service.serving_spec().task, home)
            && (slots(draft, service).iter()).any(|task| mounts(task, volume))
    };
    let users = volume.users.iter();
    let services = users.filter_map(|user| draft.service_by_name(&user.service));
    let (leaving, others): (Vec<&Service>, Vec<&Service>) = services.partition(misfits);
    if leaving.is_empty() {
        return false;
    }

    let has_task = |services: &[&Service], is_selected: &dyn Fn(&Task) -> bool| {
        let mut tasks = services
            .iter()
            .flat_map(|service| draft.tasks_of_service(&service.id));
        tasks.any(|task| is_selected(task) && mounts(task, volume))
    };
    let is_live = |task: &Task| task.is_wanted() && task.status.state != TaskState::Complete;
    let is_held = |task: &Task| {
        let homes = || required_homes(draft, task);
        is_live(task) && task.node.is_empty() && homes().iter().any(|held| held.name == volume.name)
    };

    let is_unused = volume.policy() != VolumePolicy::Auto && !has_task(&others, &is_live);
    has_task(&leaving, &|task| task.node == home.id) || has_task(&leaving, &is_held) || is_unused
}
