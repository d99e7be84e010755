//! The anonymous volumes of known databases, such as an image's `VOLUME`. The slot keeps those of its
//! first task, and they have homes like named ones. As in Docker, they end with their service,
//! unless they are mounted below other storage.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use swarm_model::{
    id::{NodeId, ServiceId},
    store::Draft,
    types::{
        Mount, OldCopy, Service, ServiceMode, Task, TaskState, Volume, VolumePolicy, is_below,
    },
    volumes::{
        MAX_TRACKED_REPLICAS, inherited_mounts, is_name, live_tasks, mounted, policy_of, prototype,
    },
};

use super::shared_storage::shared_source;

/// Stores the anonymous volumes that the service's tasks have reported, and gives them to the tasks
/// that have no node yet.
pub(super) fn pass_on_volumes(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(stored) = draft.service(id).filter(|_| !draft.is_full()) else {
        return;
    };
    let ServiceMode::Replicated { replicas } = stored.spec.mode else {
        return;
    };
    let is_in_force = policy_of(draft, stored) >= VolumePolicy::Auto;
    if stored.inherited_volumes.is_empty() && (!is_in_force || replicas > MAX_TRACKED_REPLICAS) {
        return;
    }

    let reporters = reporters(draft, stored);
    let orphans = orphans(draft, stored, replicas);
    if stored.inherited_volumes.is_empty() && reporters.is_empty() && orphans.is_empty() {
        return;
    }
    let mut service = stored.clone();
    for (slot, target, name) in orphans {
        let slot = service.inherited_volumes.entry(slot).or_default();
        slot.entry(target.into()).or_insert_with(|| name.into());
    }
    for task in reporters {
        let reported = task.status.container.iter();
        let slot = service.inherited_volumes.entry(task.slot).or_default();
        slot.extend(reported.flat_map(|container| container.anonymous_volumes.clone()));
    }
    if !is_in_force {
        service.inherited_volumes.clear();
    }

    let tasks = draft.tasks_of_service(id);
    let tasks: Vec<Task> = tasks.filter_map(|task| heir(&service, task)).collect();
    if service.inherited_volumes != stored.inherited_volumes {
        draft.put_service(service);
    }
    for task in tasks {
        if draft.may_touch(&task.id) {
            draft.put_task(task);
        }
    }
}

/// The storage of the task's slot that is mounted above `target`. See [`Volume::parent`].
pub(super) fn parent_of(
    draft: &Draft<'_>,
    service: &Service,
    task: &Task,
    target: &str,
) -> Option<String> {
    let mounts = &task.spec.container.mounts;
    let is_above = |mount: &Mount| is_below(target, mount.target.trim_end_matches('/'));
    let is_single = service.spec.mode.concurrent_tasks() <= Some(1);

    let named = mounted(task).into_iter().find(|mount| {
        mounts.get(mount.index).is_some_and(is_above)
            && mount.is_writable
            && (is_single || mount.is_per_slot)
    });
    if let Some(named) = named {
        return Some(named.name);
    }

    // One path may have different data on each node, so only the same service returns to it.
    let above = mounts.iter().filter(|mount| is_above(mount));
    let mut sources = above.filter_map(|mount| shared_source(draft, mount));
    let source = sources.find(|source| is_single || source.contains(".Task.Slot"))?;
    let name = &service.spec.annotations.name;
    Some(format!("{name}.{}:{source}", task.slot))
}

/// The slot, the target and the name of each volume that a removed service has left below this
/// service's storage.
fn orphans<'d>(
    draft: &'d Draft<'_>,
    service: &Service,
    replicas: u64,
) -> Vec<(u64, &'d str, &'d str)> {
    if service.serving_spec().task.container.mounts.is_empty() {
        return Vec::new();
    }
    let left = draft.volumes().filter(|volume| {
        !volume.parent.is_empty() && !volume.is_discarded && draft.service(&volume.owner).is_none()
    });
    let heirs = left.filter_map(|volume| {
        let target = &volume.users.last()?.target;
        let is_heir = |slot: &u64| {
            let parent = parent_of(draft, service, &prototype(service, *slot), target);
            parent.as_ref() == Some(&volume.parent)
        };
        let slot = (1..=replicas.min(MAX_TRACKED_REPLICAS)).find(is_heir)?;
        Some((slot, target.as_str(), volume.name.as_str()))
    });
    heirs.collect()
}

/// The task of each slot that runs or has last run, if it has anonymous volumes of its own.
fn reporters<'d>(draft: &'d Draft<'_>, service: &Service) -> Vec<&'d Task> {
    let has_own = |task: &Task| {
        let container = task.status.container.as_ref();
        container.is_some_and(|container| !container.anonymous_volumes.is_empty())
    };
    if !draft.tasks_of_service(&service.id).any(has_own) {
        return Vec::new();
    }

    let tasks = draft.tasks_of_service(&service.id);
    let mut ran: Vec<&Task> = tasks.filter(|task| task.started.is_some()).collect();
    ran.sort_by_key(|task| core::cmp::Reverse((task.is_wanted(), task.meta.age())));

    let mut slots = BTreeSet::new();
    ran.retain(|task| {
        slots.insert(task.slot) && task.desired_state != TaskState::Remove && has_own(task)
    });
    ran
}

/// The task with the inherited volumes that it should have, if it has others. A task on a node has
/// its container, so it gets only the volumes that it has brought itself.
fn heir(service: &Service, task: &Task) -> Option<Task> {
    if task.status.state.is_terminal() {
        return None;
    }
    let mut mounts = inherited_mounts(service, &task.spec.container, task.slot);
    if task.status.state >= TaskState::Assigned {
        let slot = service.inherited_volumes.get(&task.slot)?;
        let own = &task.status.container.as_ref()?.anonymous_volumes;
        let is_own = |target: &str| {
            own.get(target)
                .is_some_and(|name| slot.get(target) == Some(name))
        };
        mounts.retain(|mount| is_own(&mount.target) || task.inherited_volumes.contains(mount));
    }
    (mounts != task.inherited_volumes).then(|| Task {
        inherited_volumes: mounts,
        ..task.clone()
    })
}

/// Has the nodes delete the inherited volumes of removed services, and then ends their records.
pub(crate) fn discard_inherited(draft: &mut Draft<'_>) {
    let due = draft.volumes().filter(|volume| {
        if volume.is_discarded {
            volume.old_copies.is_empty()
        } else {
            is_abandoned(draft, volume)
        }
    });
    for volume in due.cloned().collect::<Vec<Volume>>() {
        if draft.is_full() {
            return;
        }
        if volume.is_discarded {
            draft.remove_volume(&volume.name);
            continue;
        }

        let holders = volume
            .nodes_with_name()
            .filter(|id| draft.node(id).is_some());
        let holders: BTreeSet<NodeId> = holders.cloned().collect();
        draft.put_volume(Volume {
            is_discarded: true,
            old_copies: holders.into_iter().map(OldCopy::replaced).collect(),
            other_copies: Vec::new(),
            standby: None,
            ..volume
        });
    }
}

/// Whether the volume's service is gone with its tasks, and so is its parent, and no service names it.
fn is_abandoned(draft: &Draft<'_>, volume: &Volume) -> bool {
    let has_task = |node| live_tasks(draft, node, &volume.name).next().is_some();
    // Nothing tells when a directory or a share is given up.
    let is_parent_gone = is_name(&volume.parent) && draft.volume(&volume.parent).is_none();
    !volume.owner.is_empty()
        && draft.service(&volume.owner).is_none()
        && (volume.parent.is_empty() || is_parent_gone)
        && volume.moving.is_none()
        && !volume.policy().outlives_services()
        && !volume.users.iter().any(|user| user.is_deployed)
        && !volume.nodes_with_name().any(has_task)
}
