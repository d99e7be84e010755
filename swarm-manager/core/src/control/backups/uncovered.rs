//! The mounts of services that no run saves: the writable ones, and named local volumes.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use swarm_model::{
    id::NodeId,
    labels::{backup::OPT_OUT, volume::POLICY},
    requests::{UncoveredMount, port_conflicts::name},
    store::{Draft, Store},
    time::Timestamp,
    types::{Mount, MountKind, Node, Service, Task, TaskState, Volume, VolumeData, VolumePolicy},
    volumes::{image_volume, is_volatile, mounted, policy_of, prototype, put_mount},
};

use crate::volumes::{backups::records, hostname};

/// Every such mount once, with each reason.
pub(super) fn uncovered(store: &Store) -> Vec<UncoveredMount> {
    let (draft, mut found) = (Draft::new(store, Timestamp::default()), BTreeSet::new());
    for service in store.services() {
        let mut add = |target: &str, reason: String| {
            found.insert(UncoveredMount {
                service: service.spec.annotations.name.clone(),
                target: target.into(),
                reason,
            });
        };
        let next = prototype(service, 1);
        let tasks = store.tasks_of_service(&service.id);
        let running = tasks.filter(|it| it.is_wanted() && it.status.state == TaskState::Running);
        for task in running.chain([&next]) {
            if let Some(status) = image_volume(task).and(task.status.container.as_ref()) {
                add(
                    &status.image_volume_path,
                    "an anonymous volume of the image".into(),
                );
            }

            let task = &with_all_mounts(task);
            let mounts = task.spec.container.mounts.iter().enumerate();
            for (index, mount) in mounts {
                if mount.read_only && !is_unsaved_volume(store, task, index, mount) {
                    continue;
                }
                if let Some(reason) = reason(&draft, service, task, (index, mount)) {
                    add(&mount.target, reason);
                }
            }
            for own in mounted(task) {
                let (mount, volume) = (
                    &task.spec.container.mounts[own.index],
                    store.volume(&own.name),
                );
                let saved = volume.filter(|it| it.is_backed_up() && !mount.read_only);
                for reason in saved.into_iter().flat_map(|it| other_copies(store, it)) {
                    add(&mount.target, reason);
                }
            }
        }
    }
    found.into_iter().collect()
}

/// The task with its inherited volumes in its specification, because they are saved like named ones.
fn with_all_mounts(task: &Task) -> Task {
    let mut task = task.clone();
    for mount in core::mem::take(&mut task.inherited_volumes) {
        put_mount(&mut task.spec.container, mount);
    }
    task
}

/// Whether a mount is a named local volume of which no copy is saved. One that tasks only read was
/// filled by hand, and may exist nowhere else.
fn is_unsaved_volume(store: &Store, task: &Task, index: usize, mount: &Mount) -> bool {
    let MountKind::Volume(volume) = &mount.kind else {
        return false;
    };
    let own = mounted(task).into_iter().find(|own| own.index == index);
    let record = own.and_then(|own| store.volume(&own.name));

    !volume.source.is_empty() && volume.is_directory() && !record.is_some_and(Volume::is_backed_up)
}

/// The copies that writers have left, as after a drain. A run saves only that of the home.
fn other_copies<'s>(store: &'s Store, volume: &'s Volume) -> impl Iterator<Item = String> {
    let copies = volume.other_copies.iter().filter(|it| it.has_data);
    copies.filter_map(|it| Some(other_copy(volume, store.node(&it.node)?)))
}

fn other_copy(volume: &Volume, node: &Node) -> String {
    format!(
        "volume {} has another copy on {} than that on {}",
        volume.name,
        name(node),
        volume.hostname
    )
}

/// The node whose copy is saved, of a volume that services only read.
fn source_of_read_only<'d>(draft: &'d Draft<'_>, volume: &str) -> Option<&'d NodeId> {
    let backups = records(draft.cluster()).filter(|backups| !backups.secret.is_empty())?;
    let record = backups.read_only_volume(volume)?;
    record.archive.snapshot.as_ref().map(|_| &record.node)
}

fn reason(
    draft: &Draft<'_>,
    service: &Service,
    task: &Task,
    (index, mount): (usize, &Mount),
) -> Option<String> {
    let source = match &mount.kind {
        MountKind::Tmpfs(_) => return None,
        MountKind::Bind(it) => {
            return (!is_volatile(&it.source)).then(|| format!("a bind mount of {}", it.source));
        }
        MountKind::Volume(it) if it.source.is_empty() => return Some("an anonymous volume".into()),
        MountKind::Volume(it) if !it.is_directory() => {
            return Some(format!(
                "volume {} has driver options or a plugin",
                it.source
            ));
        }
        MountKind::Volume(it) => &it.source,
    };
    let is_same = |other: usize| {
        let kind = task.spec.container.mounts.get(other).map(|it| &it.kind);
        other == index || matches!(kind, Some(MountKind::Volume(it)) if it.source == *source)
    };
    let Some(own) = mounted(task).into_iter().find(|it| is_same(it.index)) else {
        return Some(format!("the name {source} depends on the node or the task"));
    };
    let (volume, node) = (draft.volume(&own.name), draft.node(&task.node));
    if let Some(saved_from) = source_of_read_only(draft, &own.name) {
        let other = node.filter(|node| node.id != *saved_from)?;
        let (other, saved_from) = (name(other), hostname(draft, saved_from));
        return Some(format!(
            "volume {} has another copy on {other} than that on {saved_from}",
            own.name
        ));
    }
    let is_cache = policy_of(draft, service) == VolumePolicy::Cache
        && volume.is_none_or(|it| it.policy() == VolumePolicy::Cache);
    let why = match volume {
        _ if service.spec.mode.is_per_node() => "is on every node of a global service".into(),
        _ if is_cache => format!("has {POLICY}=cache"),
        Some(it) if it.backup.as_ref().is_some_and(|it| it.is_opted_out) => {
            format!("has {OPT_OUT}=none")
        }
        Some(it) if it.data == VolumeData::Shared => "has driver options or a plugin".into(),
        Some(it) if it.node == task.node => return None,
        // The task of a lost node keeps its state until it is replaced.
        Some(it) if node?.is_replaced() && (!it.awaits_restore || name(node?) == it.hostname) => {
            return None;
        }
        Some(it) => return Some(other_copy(it, node?)),
        None => format!("has no home, and is on {}", name(node?)),
    };
    Some(format!("volume {} {why}", own.name))
}
