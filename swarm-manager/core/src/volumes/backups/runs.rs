//! The start, the phases and the end of a run.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    image_reference::ImageReference,
    labels::cron::Schedule,
    store::Draft,
    time::Timestamp,
    types::{
        Archive, BackupFault, BackupPhase, BackupRun, Backups, NodeState, SavedImage, TaskSpec,
        Volume, VolumeData,
    },
};

use super::{edit, read_only};
use crate::volumes::{homes::epoch_at, moves::Group};

/// The pauses after the runs of a round that have failed. The last one is repeated.
const PAUSES: [Duration; 4] = [
    Duration::from_secs(5),
    Duration::from_secs(30),
    Duration::from_mins(3),
    Duration::from_hours(1),
];

/// The covered volumes with their records.
pub(crate) fn covered<'v>(
    volumes: impl Iterator<Item = &'v Volume>,
) -> impl Iterator<Item = (&'v Volume, &'v Archive)> {
    volumes.filter_map(|it| Some((it, it.backup.as_deref().filter(|it| it.is_covered)?)))
}

/// The start of the next round by the schedule. The clock of an earlier leader may have been ahead.
pub(crate) fn next_round(
    run: &BackupRun,
    schedule: &Schedule,
    now: Timestamp,
) -> Option<Timestamp> {
    let is_ahead = run.round_started > now + Duration::from_mins(1);
    (is_ahead.then_some(now)).or_else(|| schedule.after(run.round_started))
}

/// Returns when the next run is due.
pub(super) fn drive(
    draft: &mut Draft<'_>,
    backups: &mut Backups,
    schedule: &Schedule,
) -> Option<Timestamp> {
    match backups.run.phase {
        BackupPhase::Idle => return begin_if_due(backups, schedule, draft.now()),
        BackupPhase::Saving => {
            follow_images(draft, backups);
            let has_images = backups.images.iter().any(|it| is_image_due(it, backups));
            let has_tried_read_only = read_only::follow(draft, backups);
            if follow_groups(draft, &backups.run) && has_tried_read_only && !has_images {
                backups.run.phase = BackupPhase::State;
            }
        }
        BackupPhase::Pruning => {
            let own = read_only::saved(backups).map(|volume| &volume.archive);
            let own = own.chain([&backups.state, &backups.image_archive]);
            let mut all = covered(draft.volumes()).map(|it| it.1).chain(own);
            if !all.any(|it| is_prune_due(it, &backups.run)) {
                drop(all);
                end(draft, backups);
            }
        }
        BackupPhase::Opening | BackupPhase::State => {}
    }
    None
}

fn begin_if_due(backups: &mut Backups, schedule: &Schedule, now: Timestamp) -> Option<Timestamp> {
    let run = &mut backups.run;
    if backups.is_paused {
        return None;
    }
    let round = next_round(run, schedule, now);
    let pause = (run.failures.checked_sub(1)).map(|it| PAUSES[(it as usize).min(PAUSES.len() - 1)]);
    let retry = pause.map(|it| now.end_of_pause(run.ended, it).unwrap_or(now));
    let is_new_round = backups.is_requested || round.is_some_and(|it| it <= now);
    if !is_new_round && retry.is_none_or(|it| it > now) {
        return round.into_iter().chain(retry).min();
    }
    run.number = run.number.saturating_add(1).max(epoch_at(now));
    run.phase = BackupPhase::Opening;
    if is_new_round {
        (run.round, run.round_started, run.failures) = (run.number, now, 0);
        run.is_forced = core::mem::take(&mut backups.is_forced);
        backups.is_requested = false;
    }
    None
}

fn archives<'a>(draft: &'a Draft<'_>, backups: &'a Backups) -> impl Iterator<Item = &'a Archive> {
    let of_volumes = covered(draft.volumes()).map(|(_, archive)| archive);
    of_volumes.chain(backups.archives())
}

fn has_failed(backups: &Backups) -> bool {
    let lacks_image = backups.images.iter().any(|image| image.snapshot.is_empty());
    lacks_image || !backups.run.error.is_empty()
}

/// Whether the round has saved everything.
pub(crate) fn is_complete(draft: &Draft<'_>, backups: &Backups) -> bool {
    !has_failed(backups) && archives(draft, backups).all(|archive| archive.error.is_empty())
}

/// Ends the run. Any error but a skipped group is followed by a retry.
pub(crate) fn end(draft: &Draft<'_>, backups: &mut Backups) {
    let is_complete = is_complete(draft, backups);
    let needs_retry =
        |it: &Archive| !(it.prune_error.is_empty() && (it.error.is_empty() || it.is_skipped));
    let is_retried = has_failed(backups) || archives(draft, backups).any(needs_retry);
    let run = &mut backups.run;
    run.failures = if is_retried {
        run.failures.saturating_add(1)
    } else {
        0
    };
    (run.phase, run.ended) = (BackupPhase::Idle, draft.now());
    if is_complete {
        backups.last_success = Some(run.round_started);
    }
}

/// Whether the run has yet to try a volume. A retry leaves out what the round has saved or skipped.
pub(super) fn is_save_due(archive: &Archive, run: &BackupRun) -> bool {
    let is_settled =
        archive.attempt >= run.round && (archive.error.is_empty() || archive.is_skipped);
    archive.attempt < run.number && !is_settled
}

/// Whether the run has yet to try an image. One that is saved never changes.
pub(super) fn is_image_due(image: &SavedImage, backups: &Backups) -> bool {
    image.snapshot.is_empty() && image.attempt < backups.run.number
}

/// Whether the run has yet to prune a repository. Only one with a new, complete snapshot is pruned.
pub(super) fn is_prune_due(archive: &Archive, run: &BackupRun) -> bool {
    let is_renewed = archive.attempt >= run.round && archive.error.is_empty();
    let is_settled = archive.pruned >= archive.attempt && archive.prune_error.is_empty();
    is_renewed && archive.pruned < run.number && !is_settled
}

/// Ends the attempt to save a group without a snapshot.
pub(crate) fn fail(draft: &mut Draft<'_>, group: &[String], run: u64, why: (&str, BackupFault)) {
    for name in group {
        edit(draft, name, |archive| note_failure(archive, run, why));
    }
}

/// Ends the attempt to save one volume without a snapshot.
pub(crate) fn note_failure(archive: &mut Archive, run: u64, (error, fault): (&str, BackupFault)) {
    archive.group.clear();
    archive.attempt = run;
    archive.error = error.into();
    archive.is_skipped = fault == BackupFault::Skipped;
}

/// Forms the groups of the volumes that are due, and ends those that cannot be saved. Returns whether
/// no volume is left.
fn follow_groups(draft: &mut Draft<'_>, run: &BackupRun) -> bool {
    let due = covered(draft.volumes()).filter(|it| is_save_due(it.1, run));
    let due: Vec<String> = due.map(|it| it.0.name.clone()).collect();
    for name in &due {
        let found = covered(draft.volume(name).into_iter()).next();
        let Some((volume, archive)) = found.filter(|it| is_save_due(it.1, run)) else {
            continue;
        };
        if draft.is_full() {
            break;
        }
        let is_intact = archive.group.iter().all(|member| {
            let member = covered(draft.volume(member).into_iter()).next();
            member.is_some_and(|it| it.1.group == archive.group && it.0.node == volume.node)
        });
        let planned = if archive.group.is_empty() || !is_intact {
            plan(draft, volume)
        } else {
            Ok((archive.group.clone(), archive.max_freeze))
        };
        let (group, max_freeze) = match planned {
            Ok(planned) => planned,
            Err(why) => {
                fail(
                    draft,
                    core::slice::from_ref(name),
                    run.number,
                    (&why, BackupFault::Other),
                );
                continue;
            }
        };
        let mut members = group.iter().filter_map(|it| draft.volume(it));
        match members.find_map(|it| obstacle(draft, it)) {
            Some(why) => fail(draft, &group, run.number, (&why, BackupFault::Other)),
            None => group.iter().for_each(|member| {
                edit(draft, member, |it| {
                    (it.group, it.max_freeze) = (group.clone(), max_freeze);
                });
            }),
        }
    }
    due.is_empty()
}

/// The covered volumes that tasks mount with this one, and the limit of their freeze.
fn plan(draft: &Draft<'_>, volume: &Volume) -> Result<(Vec<String>, Duration), String> {
    let group = Group::of_standby(draft, volume)?;
    let names = covered(group.volumes.iter()).map(|it| it.0.name.clone());
    Ok((names.collect(), group.max_freeze(draft)))
}

fn obstacle(draft: &Draft<'_>, volume: &Volume) -> Option<String> {
    let (name, home) = (&volume.name, &volume.hostname);
    let node = draft.node(&volume.node);
    if node.is_none_or(|it| it.status.state == NodeState::Down) {
        Some(format!("{home} is down"))
    } else if volume.moving.is_some() {
        Some(format!("volume {name} is moving"))
    } else if volume.data != VolumeData::Present || volume.is_unconfirmed() {
        Some(format!(
            "{home} has not confirmed that it has volume {name}"
        ))
    } else {
        None
    }
}

/// The name of a template's image with its digest, if no registry has it.
pub(super) fn local_reference(task: &TaskSpec) -> Option<String> {
    let (image, name) = (task.local_image.as_ref()?, &task.container.image);
    let name = ImageReference::parse(name).ok()?;
    Some(name.with_digest(Some(&image.digest)).familiar())
}

/// Lists the images of the services. That of a rollback stays if it is saved.
fn follow_images(draft: &Draft<'_>, backups: &mut Backups) {
    let specs = draft
        .services()
        .flat_map(|it| [&it.spec, it.serving_spec()]);
    let mut wanted: BTreeSet<String> = specs.filter_map(|it| local_reference(&it.task)).collect();
    let previous = draft.services().filter_map(|it| it.previous_spec.as_ref());
    let previous: BTreeSet<String> = previous
        .filter_map(|it| local_reference(&it.task))
        .collect();
    backups.images.retain(|it| {
        wanted.remove(&it.reference)
            || (previous.contains(&it.reference) && !it.snapshot.is_empty())
    });
    backups
        .images
        .extend(wanted.into_iter().map(|reference| SavedImage {
            reference,
            ..SavedImage::default()
        }));
    let archive = &mut backups.image_archive;
    let has_snapshots = archive.count > 0 || !archive.prune_error.is_empty();
    if has_snapshots || backups.images.iter().any(|it| !it.snapshot.is_empty()) {
        archive.attempt = backups.run.number;
    }
}
