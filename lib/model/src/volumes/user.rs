//! A service as the user of a volume. Its specification applies at once, and the record has the rest.

use alloc::string::String;

use super::{
    Mounted,
    program::{kind_of_spec, program},
};
use crate::{
    labels::volume::{POLICY, has_many_writers, policy},
    types::{
        Cluster, Mount, MountKind, ServiceSpec, Task, Volume, VolumeAccess, VolumeData,
        VolumeMount, VolumePolicy, VolumeUser,
    },
};

/// The entry that a service should have in the record. `mount` is one of `task`.
pub fn user_of(
    (spec, task): (&ServiceSpec, &Task),
    swarm: Option<&Cluster>,
    volume: &Volume,
    mount: &Mounted,
) -> VolumeUser {
    let (name, labels) = (&spec.annotations.name, &spec.annotations.labels);
    let container = &task.spec.container;
    let stored = volume.user(name);
    let mut user = stored.cloned().unwrap_or_default();
    user.service.clone_from(name);
    user.is_newcomer |= stored.is_none() || spec.mode.is_job();
    user.is_sole_writer = has_many_writers(labels) == Some(false);
    user.policy = policy(labels, swarm);
    // Only the service's own label makes a cache of what an import has pinned.
    if volume.is_pinned && !labels.contains_key(POLICY) {
        user.policy = user.policy.max(VolumePolicy::Prefer);
    }
    user.access = access(spec, volume, mount, user.policy);
    user.has_replicas = spec.mode.concurrent_tasks() > Some(1)
        && !mount.is_per_slot
        && has_many_writers(labels).is_none();

    if let Some((target, mount)) = task.mounts().nth(mount.index).and_then(as_volume) {
        (user.source, user.target) = (mount.source.clone(), target.into());
        user.program = (!spec.mode.is_job()).then(|| program(container, target, &mount.subpath));
    }

    // What a node has reported holds for every service with the same image and command.
    let mut known = volume.users.iter();
    let reported = known.find(|other| {
        user.program.is_some() && other.program == user.program && !other.program_kind.is_other()
    });
    user.program_kind =
        reported.map_or_else(|| kind_of_spec(container), |other| other.program_kind);
    user
}

fn as_volume(mount: &Mount) -> Option<(&str, &VolumeMount)> {
    match &mount.kind {
        MountKind::Volume(volume) => Some((mount.target.trim_end_matches('/'), volume)),
        MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
    }
}

/// The writers that an earlier release has brought together stay together.
fn access(spec: &ServiceSpec, volume: &Volume, mount: &Mounted, own: VolumePolicy) -> VolumeAccess {
    let name = &spec.annotations.name;
    let has_one_writer = volume.policy().max(own).admits_one_writer();
    let is_second = volume.users.first().is_some_and(|it| it.service != *name);
    let has_replicas = spec.mode.concurrent_tasks() > Some(1) && !mount.is_per_slot;
    let stored = volume.user(name).map(|it| it.access);
    match (has_many_writers(&spec.annotations.labels), stored) {
        _ if !mount.is_writable => VolumeAccess::ReadOnly,
        _ if own == VolumePolicy::Cache && !has_one_writer => VolumeAccess::Shared,
        (Some(true), _) => VolumeAccess::Shared,
        (None, Some(kept @ (VolumeAccess::Colocated | VolumeAccess::Inherited))) => kept,
        (None, Some(VolumeAccess::Unknown)) if has_one_writer && (is_second || has_replicas) => {
            VolumeAccess::Inherited
        }
        (None, Some(VolumeAccess::Unknown)) if is_second => VolumeAccess::Colocated,
        (_, _) => VolumeAccess::Exclusive,
    }
}

/// The volume with data that a service last had at the path where it now mounts `new`, which has none.
pub fn replaced_by<'v>(
    spec: &ServiceSpec,
    (new, user): (&Volume, &VolumeUser),
    volumes: impl Iterator<Item = &'v Volume>,
) -> Option<&'v Volume> {
    let is_mounted = |source: &String| {
        let mut mounts = spec.task.container.mounts.iter().filter_map(as_volume);
        mounts.any(|(_, it)| it.source == *source)
    };
    let was_there = |old: &VolumeUser| old.target == user.target && !is_mounted(&old.source);
    if new.data != VolumeData::Expected || user.policy == VolumePolicy::Cache {
        return None;
    }
    let with_data = volumes.filter(|volume| volume.data == VolumeData::Present);
    let earlier = with_data.filter_map(|volume| {
        let old = volume.user(&user.service).filter(|old| was_there(old))?;
        Some((old.is_deployed, volume.meta.created_at, volume))
    });
    let last = earlier.max_by_key(|(is_deployed, created_at, _)| (*is_deployed, *created_at));
    last.map(|(_, _, volume)| volume)
}
