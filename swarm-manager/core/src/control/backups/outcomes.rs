//! The outcomes of the jobs of off-site backups.

use alloc::{format, string::String, vec::Vec};
use core::slice;

use swarm_model::{
    agent_call::{BackupJob, BackupOutcome, PruneTarget, Pruned},
    id::Random,
    limits::sanitize,
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::{
        Archive, BackupFault, BackupPhase, BackupRun, Backups, Repository, RestorePhase, Snapshot,
        Volume, VolumeRestore,
    },
    volumes::{is_name, live_tasks, shrinkage},
};

use crate::volumes::backups::{DueJob, edit, jobs, put, read_only, records, restores, runs};
use crate::volumes::install_older_copy;

/// The most removed volumes that `backup ls` lists. The repositories of earlier ones stay too.
const MAX_REMOVED: usize = 500;

/// Stores the outcome of a job, unless that is no longer due.
pub fn take_backup_outcome(
    store: &Store,
    due: &DueJob,
    outcome: &BackupOutcome,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Transaction {
    let mut draft = Draft::new(store, now);
    let Some(mut backups) = records(store.cluster())
        .filter(|_| jobs(store).contains(due))
        .cloned()
    else {
        return draft.into_transaction();
    };
    let mut outcome = outcome.clone();
    sanitize(&mut outcome.error);
    let (run, made) = (backups.run.clone(), outcome.snapshots.first());
    let made = made.filter(|it| is_id(&it.id) && outcome.error.is_empty());
    match &due.job {
        BackupJob::Open { .. } => opened(&draft, &mut backups, &outcome),
        BackupJob::Prepare { volumes } => prepared(&mut draft, &mut backups, volumes, &outcome),
        BackupJob::Save { volumes, .. } => {
            let group: Vec<String> = volumes.keys().cloned().collect();
            saved(&mut draft, &mut backups, &group, &outcome);
        }
        BackupJob::SaveReadOnly { volume, .. } => {
            read_only_saved(&mut backups, volume, &outcome, now);
        }
        BackupJob::SaveImage { reference, .. } => {
            for image in backups
                .images
                .iter_mut()
                .filter(|it| it.reference == *reference)
            {
                image.snapshot = made.map_or_default(|it| it.id.clone());
                (image.attempt, image.error) = (run.number, outcome.error.clone());
            }
        }
        BackupJob::SaveState { .. } => state_saved(&draft, &mut backups, made, &outcome.error),
        BackupJob::Prune { targets, .. } => pruned(&mut draft, &mut backups, targets, &outcome),
        BackupJob::Find { restore, .. } | BackupJob::Fetch { restore, .. } => {
            for restore in backups
                .restores
                .iter_mut()
                .filter(|it| it.number == *restore)
            {
                restored(&mut draft, restore, &outcome, rng);
            }
        }
        BackupJob::LoadImage { reference, .. } => {
            for image in backups
                .images
                .iter_mut()
                .filter(|it| it.reference == *reference)
            {
                (image.is_awaited, image.error) = (false, outcome.error.clone());
            }
        }
        BackupJob::List { .. } => {}
    }
    put(&mut draft, backups);
    draft.into_transaction()
}

/// Whether a node's text is the identifier of a snapshot. It becomes an argument of restic.
fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit())
}

fn opened(draft: &Draft<'_>, backups: &mut Backups, outcome: &BackupOutcome) {
    backups.run.error.clone_from(&outcome.error);
    backups.run.has_rival = outcome.fault == BackupFault::Rival;
    backups.run.phase = BackupPhase::Saving;
    if !outcome.error.is_empty() {
        runs::end(draft, backups);
    }
}

fn prepared(
    draft: &mut Draft<'_>,
    backups: &mut Backups,
    names: &[String],
    outcome: &BackupOutcome,
) {
    if !outcome.error.is_empty() {
        let why = (outcome.error.as_str(), outcome.fault);
        let mut read_only = backups.read_only.iter_mut();
        if let Some(volume) = read_only.find(|volume| names.contains(&volume.name)) {
            volume.sources.clear();
            return runs::note_failure(&mut volume.archive, backups.run.number, why);
        }

        let archive = names
            .first()
            .and_then(|it| draft.volume(it)?.backup.as_ref());
        let group = archive.map_or_default(|it| it.group.clone());
        return runs::fail(draft, &group, backups.run.number, why);
    }
    backups.prepared.extend_from_slice(names);
    let is_read = |name: &String| backups.read_only.iter().any(|volume| volume.name == *name);
    let is_removed = |name: &String| draft.volume(name).is_none() && !is_read(name);
    let removed = backups.prepared.iter().filter(|it| is_removed(it)).count();
    let surplus = backups.prepared.extract_if(.., |it| is_removed(it));
    surplus
        .take(removed.saturating_sub(MAX_REMOVED))
        .for_each(drop);
}

/// Records the snapshots of a group, all or none.
fn saved(draft: &mut Draft<'_>, backups: &mut Backups, group: &[String], outcome: &BackupOutcome) {
    let (run, now) = (&backups.run, draft.now());
    let of_member = |name: &String| reported(outcome, name, group, run.number, now);
    let all: Option<Vec<Snapshot>> = group.iter().map(of_member).collect();
    let Some(all) = all.filter(|_| outcome.error.is_empty()) else {
        let error = Some(outcome.error.as_str()).filter(|it| !it.is_empty());
        let error = error.unwrap_or("its home has reported no snapshot");
        runs::fail(draft, group, run.number, (error, outcome.fault));
        if outcome.fault == BackupFault::NoAccess {
            backups.prepared.retain(|it| !group.contains(it));
        }
        return;
    };
    for snapshot in all {
        let name = snapshot.volume.clone();
        edit(draft, &name, |archive| note_saved(archive, run, snapshot));
    }
}

/// The snapshot that a node has made of a volume, with the fields that the leader knows better.
fn reported(
    outcome: &BackupOutcome,
    name: &str,
    group: &[String],
    run: u64,
    now: Timestamp,
) -> Option<Snapshot> {
    let mut made = outcome.snapshots.iter();
    let made = made.find(|snapshot| snapshot.volume == name && is_id(&snapshot.id))?;
    Some(Snapshot {
        run,
        time: made.time.min(now),
        group: group.to_vec(),
        ..made.clone()
    })
}

fn note_saved(archive: &mut Archive, run: &BackupRun, snapshot: Snapshot) {
    let before = archive
        .shrunk_from
        .take()
        .or_else(|| archive.snapshot.take());
    let has_shrunk = |old: &Snapshot| {
        shrinkage([old.files, snapshot.files], [old.bytes, snapshot.bytes]).is_some()
    };
    archive.shrunk_from = before.filter(|old| !run.is_forced && has_shrunk(old));

    archive.group.clear();
    archive.attempt = run.number;
    archive.is_skipped = false;
    archive.error.clear();
    archive.snapshot = Some(snapshot);
}

/// Records the snapshot of a volume that services only read, or goes on to the next node.
fn read_only_saved(backups: &mut Backups, name: &String, outcome: &BackupOutcome, now: Timestamp) {
    let mut all = backups.read_only.iter_mut();
    let Some(volume) = all.find(|volume| volume.name == *name && !volume.sources.is_empty()) else {
        return;
    };
    let (run, node) = (&backups.run, volume.sources.remove(0));

    if !outcome.error.is_empty() {
        volume.sources.clear();
        runs::note_failure(
            &mut volume.archive,
            run.number,
            (&outcome.error, outcome.fault),
        );
        if outcome.fault == BackupFault::NoAccess {
            backups.prepared.retain(|prepared| prepared != name);
        }
    } else if let Some(snapshot) = reported(outcome, name, slice::from_ref(name), run.number, now) {
        volume.sources.clear();
        volume.node = node;
        note_saved(&mut volume.archive, run, snapshot);
    } else if volume.sources.is_empty() {
        read_only::note_no_copy(volume, run);
    }
}

fn state_saved(draft: &Draft<'_>, backups: &mut Backups, made: Option<&Snapshot>, error: &str) {
    (backups.state.attempt, backups.state.error) = (backups.run.number, error.into());
    backups.run.phase = BackupPhase::Pruning;
    match made {
        Some(made) => backups.state.snapshot = Some(made.clone()),
        // The state in the store still names the earlier snapshots, so they must stay.
        None => runs::end(draft, backups),
    }
}

fn pruned(
    draft: &mut Draft<'_>,
    backups: &mut Backups,
    all: &[PruneTarget],
    outcome: &BackupOutcome,
) {
    let failure = Pruned {
        error: outcome.error.clone(),
        ..Pruned::default()
    };
    let (run, incarnation) = (backups.run.clone(), backups.incarnation);
    for (index, target) in all.iter().enumerate() {
        let result = outcome.pruned.get(index).unwrap_or(&failure);
        let note = |archive: &mut Archive| {
            // The swarm that made a backup may have pruned since.
            let last_seen = archive.pruned.max(incarnation);
            let is_lost = archive.count > 0 && result.first_run > last_seen;
            archive.has_lost_history = (archive.has_lost_history || is_lost) && !run.is_forced;
            note_pruned(archive, &run, target, result);
        };
        match &target.repository {
            Repository::Volume(name) => {
                let mut read_only = backups.read_only.iter_mut();
                match read_only.find(|volume| volume.name == *name) {
                    Some(volume) => note(&mut volume.archive),
                    None => edit(draft, name, note),
                }
            }
            Repository::State => note(&mut backups.state),
            // A vanished image is saved again, and has no history.
            Repository::Images => note_pruned(&mut backups.image_archive, &run, target, result),
        }
        for image in backups
            .images
            .iter_mut()
            .filter(|it| result.missing.contains(&it.snapshot))
        {
            (image.snapshot, image.error) = (String::new(), VANISHED.into());
        }
    }
}

const VANISHED: &str = "its latest snapshot has vanished from the store";

fn note_pruned(archive: &mut Archive, run: &BackupRun, target: &PruneTarget, result: &Pruned) {
    (archive.pruned, archive.prune_error) = (run.number, result.error.clone());
    sanitize(&mut archive.prune_error);
    if archive
        .snapshot
        .take_if(|it| result.missing.contains(&it.id))
        .is_some()
    {
        archive.error = VANISHED.into();
    }

    // A job that could not list the repository has counted nothing.
    if result.error.is_empty() || result.count > 0 {
        archive.count = result.count;
        archive.oldest = result.oldest;
    }
    if result.error.is_empty() || result.successor.is_some() {
        archive.successor = result.successor;
    }
    if result.error.is_empty() && target.part != 0 {
        (archive.checks, archive.checked) = (archive.checks.wrapping_add(1), run.round_started);
    }
}

fn restored(
    draft: &mut Draft<'_>,
    restore: &mut VolumeRestore,
    outcome: &BackupOutcome,
    rng: &mut dyn Random,
) {
    let now = draft.now();
    let is_valid = |it: &Snapshot| is_id(&it.id) && is_name(&it.volume);
    if !outcome.error.is_empty() {
        restore.end(outcome.error.clone(), now);
    } else if restore.phase == RestorePhase::Fetching {
        let committed = commit(draft, restore, rng);
        restore.end(committed.err().unwrap_or_default(), now);
    } else if outcome.snapshots.is_empty() || !outcome.snapshots.iter().all(is_valid) {
        restore.end("the store has no such snapshot".into(), now);
    } else {
        restore.snapshots.clone_from(&outcome.snapshots);
        restore.phase = RestorePhase::Placing;
    }
}

/// Makes the fetched copies the data, of all volumes in one transaction.
fn commit(
    draft: &mut Draft<'_>,
    restore: &VolumeRestore,
    rng: &mut dyn Random,
) -> Result<(), String> {
    restores::conflict(draft, restore).map_or(Ok(()), Err)?;
    let node = draft.node(&restore.node).cloned();
    let node = node.ok_or_else(|| format!("node {} has left the swarm", restore.node))?;
    for name in restore.names() {
        let had_tasks = draft.volume(name).is_some_and(|it| !it.awaits_restore)
            || live_tasks(draft, &node.id, name).next().is_some();
        install_older_copy(draft, name, &node, restore.number, rng).map_err(|it| it.message)?;
        if let Some(volume) = draft.volume(name).cloned() {
            draft.put_volume(Volume {
                restored_at: had_tasks.then_some(volume.adopted_at),
                ..volume
            });
        }
    }
    Ok(())
}
