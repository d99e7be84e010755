//! The volumes that replicas only read. They have no home, so that the replicas spread. Such a volume
//! was filled by hand and may exist nowhere else, so each run saves one copy that has files.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use swarm_model::{
    feature_level,
    id::NodeId,
    labels::backup::opts_out,
    store::Draft,
    types::{
        BackupFault, BackupRun, Backups, FeatureLevel, Node, NodeState, ReadOnlyVolume, Service,
        TaskState, VolumePolicy,
    },
    volumes::{mounted, policy_for, policy_of, prototype},
};

use super::runs::{is_save_due, note_failure};

/// The level from which managers keep these records, and agents know their job.
const LEVEL: FeatureLevel = FeatureLevel(7);
/// The most volumes with such a record, which is a part of the cluster's. Others are only listed.
const MAX_VOLUMES: usize = 100;

/// The volumes that no service writes or follows, each with the readers that want it saved.
pub(crate) fn readers<'d>(draft: &'d Draft<'_>) -> BTreeMap<String, Vec<&'d Service>> {
    let (mut readers, mut others) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    let has_mounts = |service: &&Service| !service.serving_spec().task.container.mounts.is_empty();
    for service in draft.services().filter(has_mounts) {
        let wants_backup = opts_out(&service.spec.annotations.labels) != Ok(true)
            && policy_of(draft, service) != VolumePolicy::Cache;
        for mount in mounted(&prototype(service, 1)) {
            if mount.is_writable || policy_for(draft, service, &mount, None).is_some() {
                others.insert(mount.name);
            } else if wants_backup {
                readers.entry(mount.name).or_default().push(service);
            }
        }
    }

    readers.retain(|name, _| !others.contains(name));
    readers
}

/// Whether a volume has no home, and has had none.
pub(super) fn is_homeless(draft: &Draft<'_>, name: &str) -> bool {
    let record = draft.volume(name);
    record.is_none_or(|volume| volume.node.is_empty() && !volume.is_lost())
}

/// Lists the volumes, and the nodes to ask for each. Returns whether the run has tried them all.
pub(super) fn follow(draft: &Draft<'_>, backups: &mut Backups) -> bool {
    let mut wanted = readers(draft);
    let is_known = feature_level::of(draft.base()) >= LEVEL;
    wanted.retain(|name, _| is_known && is_homeless(draft, name));

    backups
        .read_only
        .retain(|volume| wanted.contains_key(&volume.name));
    for name in wanted.keys() {
        if backups.read_only_volume(name).is_none() && backups.read_only.len() < MAX_VOLUMES {
            backups.read_only.push(ReadOnlyVolume {
                name: name.clone(),
                ..ReadOnlyVolume::default()
            });
        }
    }

    let run = &backups.run;
    for volume in &mut backups.read_only {
        if !is_save_due(&volume.archive, run) {
            volume.sources.clear();
        } else if volume.sources.is_empty() {
            volume.sources = sources(draft, volume, &wanted[&volume.name]);
            if volume.sources.is_empty() {
                note_no_copy(volume, run);
            }
        }
    }
    backups
        .read_only
        .iter()
        .all(|volume| volume.sources.is_empty())
}

/// The nodes that may have a copy, beginning with those on which it is read now. The node of the
/// last snapshot comes first among equals, so that runs do not alternate between copies that differ.
fn sources(draft: &Draft<'_>, volume: &ReadOnlyVolume, readers: &[&Service]) -> Vec<NodeId> {
    let mut is_read_on = BTreeMap::from([(&volume.node, false)]);
    for task in readers
        .iter()
        .flat_map(|service| draft.tasks_of_service(&service.id))
    {
        *is_read_on.entry(&task.node).or_default() |= task.status.state == TaskState::Running;
    }

    let can_save = |node: &Node| {
        let description = node.description.as_ref();
        node.status.state != NodeState::Down
            && description.is_some_and(|description| description.feature_level >= LEVEL)
    };
    let mut nodes = Vec::from_iter(is_read_on);
    nodes.retain(|(id, _)| draft.node(id).is_some_and(can_save));
    nodes.sort_by_key(|(id, is_read)| (!is_read, **id != volume.node));
    nodes.into_iter().map(|(id, _)| id.clone()).collect()
}

/// Ends the attempt for a volume of which no node has files. That is an error if one had them, until
/// the operator accepts it.
pub(crate) fn note_no_copy(volume: &mut ReadOnlyVolume, run: &BackupRun) {
    let archive = &mut volume.archive;
    if run.is_forced {
        archive.snapshot = None;
        archive.shrunk_from = None;
    }

    let error = archive.snapshot.as_ref().map_or("", |_| {
        "no node that is up has its files any more: `volume restore` brings them back, and `backup run --force` accepts their loss"
    });
    note_failure(archive, run.number, (error, BackupFault::Skipped));
}

/// The volumes that have a snapshot. Another may have no repository to prune.
pub(super) fn saved(backups: &Backups) -> impl Iterator<Item = &ReadOnlyVolume> {
    let all = backups.read_only.iter();
    all.filter(|volume| volume.archive.snapshot.is_some())
}
