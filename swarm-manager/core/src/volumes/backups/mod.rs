//! Off-site backups, as the leader drives them. The records say which [`jobs()`] are due, a shell has
//! agents do them, and `control` stores their outcomes. So a new leader repeats what has not ended.
//!
//! | module | subject |
//! |---|---|
//! | this file | the labelled secret, and the volumes that are covered |
//! | `runs` | the start, the phases and the end of a run |
//! | `read_only` | the volumes without a home that replicas only read |
//! | `restores` | the target of a restore, and the restores of a recovery |
//! | `jobs` | the work that follows from the records |
//! | `hold` | the hold of a restored swarm, and the tasks that wait for a recovery |

mod hold;
mod jobs;
pub(crate) mod read_only;
pub(crate) mod restores;
pub(crate) mod runs;
#[cfg(test)]
mod tests;

use alloc::{boxed::Box, vec::Vec};

use swarm_model::{
    autolock::SecretKey,
    backup_store::BackupStore,
    hash,
    id::{FileId, Random},
    labels::{
        backup::{self, Retention},
        cron::Schedule,
    },
    store::{Draft, Store},
    time::Timestamp,
    types::{
        Archive, BackupPhase, BackupRun, Backups, Cluster, FileKind, FileSpec, StoredFile, Volume,
        VolumeAccess, VolumeData, VolumePolicy,
    },
};

use crate::volumes::moves::Scheduler;
pub(crate) use hold::{hold_restored, lack, release, renew_incarnation, without_held};
pub use jobs::{DueJob, call_for, jobs};

/// The settings in the labels of the secret.
pub(crate) struct Settings<'s> {
    pub(crate) secret: &'s StoredFile,
    pub(crate) schedule: Schedule,
    /// `None` if all snapshots stay.
    pub(crate) keep: Option<Retention>,
}

/// Whether a secret has the label that turns backups on.
pub(crate) fn is_labelled(spec: &FileSpec) -> bool {
    spec.annotations.labels.contains_key(backup::SCHEDULE)
}

/// The settings, while backups are on.
pub(crate) fn settings(store: &Store) -> Option<Settings<'_>> {
    let mut secrets = store.current_files(FileKind::Secret);
    let secret = secrets.find(|it| is_labelled(&it.spec))?;
    let labels = &secret.spec.annotations.labels;
    Some(Settings {
        secret,
        schedule: backup::schedule(labels).ok()??,
        keep: backup::retention(labels).ok()?,
    })
}

/// The swarm's records, once backups have been turned on.
pub(crate) fn records(cluster: Option<&Cluster>) -> Option<&Backups> {
    cluster?.backups.as_deref()
}

/// Stores the swarm's records.
pub(crate) fn put(draft: &mut Draft<'_>, backups: Backups) {
    let cluster = draft.cluster();
    if let Some(mut cluster) = cluster
        .filter(|_| records(cluster) != Some(&backups))
        .cloned()
    {
        cluster.backups = Some(Box::new(backups));
        draft.put_cluster(cluster);
    }
}

/// Changes the record of a volume's backups.
pub(crate) fn edit(draft: &mut Draft<'_>, name: &str, change: impl FnOnce(&mut Archive)) {
    if let Some(mut volume) = draft.volume(name).cloned() {
        change(volume.backup.get_or_insert_default());
        draft.put_volume(volume);
    }
}

/// The hash by which a change of the store's address is noticed. 0 for a file that cannot be read.
pub(crate) fn location(spec: &FileSpec) -> u64 {
    let store = BackupStore::parse(spec.data.bytes());
    store.map_or(0, |it| hash::of_bytes(&[it.address.as_bytes()]))
}

/// Returns when to call it again even if nothing happens.
pub(crate) fn drive(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    let (settings, stored) = (settings(draft.base()), records(draft.cluster()));
    let mut backups =
        (stored.cloned()).or_else(|| settings.as_ref().map(|_| Backups::default()))?;
    follow_secret(&mut backups, settings.as_ref(), draft.now(), rng);
    hold::release_if_real(draft, &mut backups);
    (backups.read_only).retain(|volume| read_only::is_homeless(draft, &volume.name));
    let is_current = follow_volumes(draft, &backups);
    let run = settings
        .filter(|_| is_current)
        .and_then(|it| runs::drive(draft, &mut backups, &it.schedule));
    let restore = restores::drive(draft, &mut backups, scheduler);
    put(draft, backups);
    run.into_iter().chain(restore).min()
}

/// Ends the run of an earlier secret, and requests one for a new secret.
fn follow_secret(
    backups: &mut Backups,
    settings: Option<&Settings<'_>>,
    now: Timestamp,
    rng: &mut dyn Random,
) {
    let id = settings.map_or_else(FileId::default, |it| it.secret.id.clone());
    if id == backups.secret {
        return;
    }
    let location = settings.map_or(backups.location, |it| location(&it.secret.spec));
    if backups.secret.is_empty() {
        backups.since = now;
        // Turning the backups off and on does not give a rehearsal the store of its origin.
        backups.is_paused &= backups.recovery.is_some() && location == backups.location;
    }
    (backups.secret, backups.run.phase) = (id, BackupPhase::Idle);
    backups.is_requested = settings.is_some() && !backups.is_paused;
    backups.seed.get_or_insert_with(|| SecretKey::random(rng));
    if location != backups.location {
        *backups = Backups {
            seed: backups.seed.take(),
            secret: backups.secret.clone(),
            location,
            generation: backups.generation.saturating_add(1),
            since: now,
            is_paused: backups.is_paused,
            is_requested: backups.is_requested,
            run: BackupRun {
                number: backups.run.number,
                ..BackupRun::default()
            },
            recovery: backups.recovery.take(),
            incarnation: backups.incarnation,
            ..Backups::default()
        };
    }
}

/// Notes which volumes are covered. Returns whether the transaction had room for all.
fn follow_volumes(draft: &mut Draft<'_>, backups: &Backups) -> bool {
    let next = |volume: &Volume| {
        let stored = volume.backup.as_deref();
        let is_void = stored.is_none_or(|it| it.generation != backups.generation);
        let was_opted_out = stored.is_some_and(|it| it.is_opted_out);
        let is_opted_out = opts_out(draft, volume).unwrap_or(was_opted_out);
        let is_covered = !backups.secret.is_empty() && !is_opted_out && has_data(volume);
        let before = stored.map(|it| (it.is_covered, it.is_opted_out));
        (is_void || before != Some((is_covered, is_opted_out))).then(|| {
            let kept = stored.filter(|_| !is_void).cloned().unwrap_or_default();
            let archive = Archive {
                generation: backups.generation,
                is_covered,
                is_opted_out,
                group: Vec::new(),
                ..kept
            };
            (volume.name.clone(), archive)
        })
    };
    let changed: Vec<_> = draft.volumes().filter_map(next).collect();
    for (name, archive) in changed {
        if draft.is_full() {
            return false;
        }
        edit(draft, &name, |it| *it = archive);
    }
    true
}

/// Whether the volume has data at a home, or has had it there.
fn has_data(volume: &Volume) -> bool {
    !matches!(volume.data, VolumeData::Expected | VolumeData::Shared)
        && volume.policy() != VolumePolicy::Cache
}

/// Whether all services that write to the volume opt out. `None` if there is no such service.
fn opts_out(draft: &Draft<'_>, volume: &Volume) -> Option<bool> {
    let users = volume.users.iter();
    let writers = users.filter(|it| it.access != VolumeAccess::ReadOnly);
    let services = writers.filter_map(|it| draft.service_by_name(&it.service));
    let labels = services.map(|it| backup::opts_out(&it.spec.annotations.labels));
    labels.map(|it| it == Ok(true)).min()
}
