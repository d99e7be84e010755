//! The first change of a swarm that is restored from an off-site backup.

use alloc::{boxed::Box, string::String, vec::Vec};

use swarm_model::{
    backup_store::BackupStore,
    error::{Code, ControlError},
    id::{NodeId, Random, VolumeId},
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::{
        Archive, Backups, Cluster, Condition, ConditionKind, FileData, FileSpec, NodeState,
        ReadOnlyVolume, Snapshot, Volume, VolumeData, VolumePolicy,
    },
};

use super::super::file_versions::rotate;
use crate::volumes::{
    backups::{location, put, records, runs, settings},
    epoch_at,
};

const LOST: &str = "node was replaced by a restore";

/// Follows [`crate::control::restore`], and holds everything that could harm a swarm that still
/// lives. All nodes but `own` count as lost. The secret for backups gets the content of `file`,
/// because the store may have another address or other keys by now.
pub fn recover(
    store: &Store,
    own: &NodeId,
    file: &FileData,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Transaction, ControlError> {
    let invalid = |text: String| ControlError::new(Code::InvalidArgument, text);
    BackupStore::parse(file.bytes()).map_err(|it| invalid(alloc::format!("{it}")))?;
    let found = settings(store).zip(records(store.cluster()).cloned());
    let (settings, mut backups) =
        found.ok_or_else(|| invalid("the backup has no secret for off-site backups".into()))?;
    let (rotation, rotated) = rotate(store, settings.secret, file, now, rng)?;
    backups.secret = rotation.file;
    backups.location = location(&FileSpec {
        data: file.clone(),
        ..FileSpec::default()
    });
    backups.recovery.get_or_insert_default().is_resumed = false;
    for image in &mut backups.images {
        image.is_awaited = !image.snapshot.is_empty();
    }
    let mut draft = Draft::new(store, now);
    note_own_run(&draft, &mut backups);
    let read_only = core::mem::take(&mut backups.read_only);
    let generation = backups.generation;
    put(&mut draft, backups);
    if let Some(cluster) = draft.cluster().cloned() {
        let holders = Vec::new();
        draft.put_cluster(Cluster { holders, ..cluster });
    }
    for mut node in store.nodes().filter(|it| it.id != *own).cloned() {
        (node.status.state, node.status.since) = (NodeState::Down, now);
        (node.status).set_conditions([Condition::new(ConditionKind::ReplacedByRestore, LOST)]);
        draft.put_node(node);
    }
    await_volumes(&mut draft);
    for volume in read_only {
        await_read_only(&mut draft, volume, generation, rng);
    }
    let mut transaction = draft.into_transaction();
    transaction.changes.extend(rotated.changes);
    Ok(transaction)
}

/// The state was saved during its run, so it has neither its own snapshot nor the end of that run.
fn note_own_run(draft: &Draft<'_>, backups: &mut Backups) {
    let run = &backups.run;
    let earlier = backups.state.snapshot.take().unwrap_or_default();
    backups.state.error.clear();
    backups.state.snapshot = Some(Snapshot {
        run: run.number,
        time: run.round_started,
        space: earlier.space,
        ..Snapshot::default()
    });
    if runs::is_complete(draft, backups) {
        backups.last_success = Some(run.round_started);
    }
}

fn await_volumes(draft: &mut Draft<'_>) {
    for volume in draft.base().volumes() {
        let has_data = !matches!(volume.data, VolumeData::Expected | VolumeData::Shared);
        draft.put_volume(Volume {
            awaits_restore: has_data && volume.policy() != VolumePolicy::Cache,
            standby: None,
            message: String::new(),
            ..volume.clone()
        });
    }
}

/// Gives a saved volume that replicas only read the record of lost data, so that it is fetched as
/// any other.
fn await_read_only(
    draft: &mut Draft<'_>,
    volume: ReadOnlyVolume,
    generation: u64,
    rng: &mut dyn Random,
) {
    if volume.archive.snapshot.is_none() {
        return;
    }

    let stored = draft.volume(&volume.name).cloned().unwrap_or_default();
    let archive = Archive {
        generation,
        is_covered: true,
        ..volume.archive
    };
    draft.put_volume(Volume {
        name: volume.name,
        id: VolumeId::random(rng),
        data: VolumeData::Present,
        epoch: epoch_at(draft.now()).max(stored.epoch.saturating_add(1)),
        search: Vec::new(),
        backup: Some(Box::new(archive)),
        awaits_restore: true,
        ..stored
    });
}
