//! The named local volumes of a task.

use alloc::{string::String, vec::Vec};

use crate::{
    id::NodeId,
    labels,
    spec_templates::Context,
    store::Draft,
    types::{MountKind, NodeDescription, Service, Task, TaskState, VolumeData, VolumePolicy},
};

/// The most replicas of a service whose copies of one volume are recorded. A larger service spreads as
/// in Docker, and its tasks are not read at every step.
pub const MAX_TRACKED_REPLICAS: u64 = 100;

/// Docker's rule for the name of a volume.
pub fn is_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    (2..=255).contains(&name.len())
        && bytes.next().is_some_and(|it| it.is_ascii_alphanumeric())
        && bytes.all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it))
}

/// A volume that can have a home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mounted {
    /// The name, with its templates expanded.
    pub name: String,
    /// Whether each slot has another name.
    pub is_per_slot: bool,
    /// Whether the task can write to it.
    pub is_writable: bool,
    /// The position among [`Task::mounts`].
    pub index: usize,
}

/// The task's named volumes that are directories. A name that depends on the node or on the task's
/// identifier is left out, and one that is mounted twice counts once.
pub fn mounted(task: &Task) -> Vec<Mounted> {
    let mounts = task.mounts().enumerate().filter_map(|(index, mount)| {
        let MountKind::Volume(volume) = &mount.kind else {
            return None;
        };
        let source = volume.is_directory().then_some(&volume.source)?;
        let (name, is_per_slot) = if source.contains("{{") {
            let name = expand(task, source, task.slot, 'a')?;
            (expand(task, source, task.slot, 'b')? == name).then_some(())?;
            let is_per_slot = expand(task, source, task.slot.saturating_add(1), 'a')? != name;
            (name, is_per_slot)
        } else {
            (source.clone(), index >= task.spec.container.mounts.len())
        };
        is_name(&name).then_some(Mounted {
            name,
            is_per_slot,
            is_writable: !mount.read_only,
            index,
        })
    });
    let mut found: Vec<Mounted> = Vec::new();
    for mount in mounts {
        match found.iter_mut().find(|it| it.name == mount.name) {
            Some(known) if known.is_writable => {}
            Some(known) => *known = mount,
            None => found.push(mount),
        }
    }
    found
}

/// The name in a slot, for a task and a node whose identifiers consist of `filler`.
fn expand(task: &Task, template: &str, slot: u64, filler: char) -> Option<String> {
    let text: String = core::iter::repeat_n(filler, crate::id::ID_LEN).collect();
    let task = &Task {
        id: text.parse().ok()?,
        node: text.parse().ok()?,
        slot,
        service: task.service.clone(),
        service_annotations: task.service_annotations.clone(),
        ..Task::default()
    };
    let mut node = NodeDescription::default();
    node.platform.architecture.clone_from(&text);
    node.platform.os = String::from("linux");
    node.hostname = text;
    Context { task, node: &node }.text(template).ok()
}

/// The task that a slot would get now.
pub fn prototype(service: &Service, slot: u64) -> Task {
    let template = &service.serving_spec().task;
    Task {
        spec: template.clone(),
        spec_version: service.spec_version,
        service: service.id.clone(),
        service_annotations: service.spec.annotations.clone(),
        endpoint: service.endpoint.clone(),
        log_driver: template.log_driver.clone(),
        inherited_volumes: super::inherited_mounts(service, &template.container, slot),
        slot,
        ..Task::default()
    }
}

/// The service's own policy.
pub fn policy_of(draft: &Draft<'_>, service: &Service) -> VolumePolicy {
    labels::volume::policy(&service.spec.annotations.labels, draft.cluster())
}

/// The policy under which the task of a slot follows a volume, or with `None` that of any slot.
/// `None` if it does not: further writing replicas, and all of several read-only ones, spread as in
/// Docker, unless a label says otherwise.
pub fn policy_for(
    draft: &Draft<'_>,
    service: &Service,
    mount: &Mounted,
    slot: Option<u64>,
) -> Option<VolumePolicy> {
    let own = policy_of(draft, service);
    let volume = draft.volume(&mount.name);
    let policy = volume.map_or(own, |volume| volume.policy().max(own));

    let is_moving = volume.is_some_and(|volume| volume.moving.is_some());
    let is_followed =
        policy.requires_home() || is_moving || follows_at_rest(draft, service, mount, slot);
    let is_shared = volume.is_some_and(|volume| volume.data == VolumeData::Shared);
    (is_followed && !is_shared && !service.spec.mode.is_per_node()).then_some(policy)
}

/// Whether `auto` or `none` has the task of a slot, or of any slot, follow a volume that is not moving.
pub fn follows_at_rest(
    draft: &Draft<'_>,
    service: &Service,
    mount: &Mounted,
    slot: Option<u64>,
) -> bool {
    let Some(tasks) = service.spec.mode.concurrent_tasks() else {
        return false;
    };
    let volume = draft.volume(&mount.name);
    let user = volume.and_then(|volume| volume.user(&service.spec.annotations.name));

    let is_tracked = tasks <= MAX_TRACKED_REPLICAS;
    let lowest = u64::from(!service.spec.mode.is_job());
    let first = user.map_or_else(|| is_tracked.then_some(lowest), |user| user.slot);
    let is_first = mount.is_writable
        && slot.map_or_else(|| is_tracked || first.is_some(), |slot| first == Some(slot));
    // With `writers=one`, further replicas follow the volume in order to wait for it.
    let has_label = labels::volume::has_many_writers(&service.spec.annotations.labels)
        .is_some_and(|is_many| is_many || mount.is_writable);

    policy_of(draft, service) != VolumePolicy::Cache
        && (tasks <= 1 || mount.is_per_slot || has_label || is_first)
}

/// The volumes that a task follows, each with its policy.
pub fn followed(draft: &Draft<'_>, task: &Task) -> Vec<(Mounted, VolumePolicy)> {
    let with_policy = |mount| {
        let policy = policy_for(
            draft,
            draft.service(&task.service)?,
            &mount,
            Some(task.slot),
        )?;
        Some((mount, policy))
    };
    mounted(task).into_iter().filter_map(with_policy).collect()
}

/// The tasks that a node was given, that mount a volume, and that have not ended.
pub fn live_tasks<'d>(
    draft: &'d Draft<'_>,
    node: &'d NodeId,
    name: &'d str,
) -> impl Iterator<Item = &'d Task> {
    draft.tasks_of_node(node).filter(move |task| {
        (TaskState::Assigned..=TaskState::Running).contains(&task.status.state)
            && mounted(task).iter().any(|mount| mount.name == name)
    })
}
