//! The anonymous volumes of a database, which each task passes on to the next one of its slot.

use alloc::{string::String, vec::Vec};

use crate::{
    standalone::ANONYMOUS_VOLUME_LABEL,
    types::{ContainerSpec, Mount, MountKind, Service, Task},
};

/// Whether a mount asks for a new local directory without a name.
pub fn is_anonymous(mount: &Mount) -> bool {
    matches!(&mount.kind, MountKind::Volume(volume) if volume.source.is_empty() && volume.is_directory())
}

fn has_target(mount: &Mount, target: &str) -> bool {
    mount.target.trim_end_matches('/') == target.trim_end_matches('/')
}

/// The mount of the anonymous volume `name` at `target`, with the settings of the container's own
/// mount there. `None` if the container mounts anything else there.
pub fn anonymous_mount(container: &ContainerSpec, target: &str, name: &str) -> Option<Mount> {
    let mut mounts = container.mounts.iter();
    let mut mount = match mounts.find(|mount| has_target(mount, target)) {
        Some(own) => is_anonymous(own).then(|| own.clone())?,
        None => Mount {
            target: target.into(),
            ..Mount::default()
        },
    };
    if let MountKind::Volume(volume) = &mut mount.kind {
        volume.source = name.into();
        volume
            .labels
            .insert(ANONYMOUS_VOLUME_LABEL.into(), String::new());
    }
    Some(mount)
}

/// Adds a mount to a container, in place of the one with its target.
pub fn put_mount(container: &mut ContainerSpec, mount: Mount) {
    let mut mounts = container.mounts.iter_mut();
    match mounts.find(|own| has_target(own, &mount.target)) {
        Some(own) => *own = mount,
        None => container.mounts.push(mount),
    }
}

/// The mounts that a container of the service inherits in a slot.
pub fn inherited_mounts(service: &Service, container: &ContainerSpec, slot: u64) -> Vec<Mount> {
    let volumes = service.inherited_volumes.get(&slot).into_iter().flatten();
    volumes
        .filter_map(|(target, name)| anonymous_mount(container, target, name))
        .collect()
}

/// The task as its node runs it, with the inherited volumes among the mounts of its specification.
/// That never changes, so the volumes that the task has brought itself are left out.
pub fn with_inherited_mounts(task: &Task) -> Task {
    let container = task.status.container.as_ref();
    let is_own = |mount: &Mount| {
        let mut targets = container
            .iter()
            .flat_map(|own| own.anonymous_volumes.keys());
        targets.any(|target| has_target(mount, target))
    };

    let mut sent = task.clone();
    for mount in core::mem::take(&mut sent.inherited_volumes) {
        if !is_own(&mount) {
            put_mount(&mut sent.spec.container, mount);
        }
    }
    sent
}

/// Whether the next task of the slot gets this one's volume at `target`.
pub(super) fn passes_on(task: &Task, target: &str) -> bool {
    let mut mounts = task.inherited_volumes.iter();
    mounts.any(|mount| has_target(mount, target))
}

/// Whether a service's tasks may mount anything.
pub fn has_mounts(service: &Service) -> bool {
    !service.serving_spec().task.container.mounts.is_empty()
        || !service.inherited_volumes.is_empty()
}
