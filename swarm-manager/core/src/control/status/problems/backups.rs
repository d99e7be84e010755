//! The problems of off-site backups and of a recovery.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    labels::cron::{Schedule, show},
    requests::{Advice, BackupActivity, Problem, ProblemKind},
    store::Store,
    time::Timestamp,
    types::{Archive, Backups, Cluster, Recovery, Volume},
    volumes::shrinkage,
};

use super::GRACE;
use crate::volumes::backups::{lack, records, runs::covered, settings};

/// The time for which a later incarnation's snapshot is reported. It is never pruned, and an
/// append-only store cannot be rid of it.
const SUCCESSOR_REPORTED_FOR: Duration = Duration::from_hours(7 * 24);

pub(super) fn problems(store: &Store, running: &[BackupActivity], now: Timestamp) -> Vec<Problem> {
    let Some((cluster, backups)) = store.cluster().zip(records(store.cluster())) else {
        return Vec::new();
    };
    let mut all = Vec::from_iter(
        backups
            .recovery
            .as_ref()
            .map(|it| of_recovery(store, cluster, it)),
    );
    let is_resumed = backups.recovery.as_ref().is_none_or(|it| it.is_resumed);
    let awaited = store.volumes().filter(|it| it.awaits_restore && is_resumed);
    all.extend(awaited.map(|it| of_awaited(backups, it)));
    for activity in running.iter().filter(|it| !it.progress.warning.is_empty()) {
        let kind = if activity.is_restore {
            ProblemKind::Restore
        } else {
            ProblemKind::Backup
        };
        let summary = format!("a {} makes no progress on {}", kind.name(), activity.node);
        let problem = private(
            Problem::new(kind, Problem::SWARM, summary),
            &activity.progress.warning,
        );
        all.push(problem.then("swarm-manager backup ls   # then check the store"));
    }
    let Some(settings) = settings(store) else {
        return all;
    };
    if backups.is_paused {
        let paused = swarm("off-site backups are off since the restore");
        let remedy =
            "swarm-manager backup run   # unless the swarm that made the backup still runs";
        all.extend(backups.recovery.is_none().then(|| paused.then(remedy)));
        return all;
    }
    let failed = of_runs(store, backups);
    all.extend(overdue(backups, &settings.schedule, now).filter(|_| failed.is_empty()));
    all.extend(failed);
    all.extend(of_successor(store, backups, now));
    all.extend(of_lost_history(store, backups));
    all
}

/// Repositories that a run has made anew, or that somebody has emptied.
fn of_lost_history(store: &Store, backups: &Backups) -> Option<Problem> {
    let of_volumes =
        volume_archives(store, backups).map(|(name, archive)| (name.as_str(), archive));
    let all = [("the state", &backups.state)]
        .into_iter()
        .chain(of_volumes);
    let lost = all.filter(|(_, archive)| archive.has_lost_history);
    let names: Vec<&str> = lost.map(|(name, _)| name).collect();

    let cause = match names.as_slice() {
        [] => return None,
        [only] => format!("it has only new ones of {only}"),
        [first, rest @ ..] => format!("it has only new ones of {first} and {} more", rest.len()),
    };
    let remedy = "swarm-manager backup run --force   # if that is intended";
    let problem = swarm("earlier snapshots have vanished from the store");
    Some(problem.because(cause).then(remedy))
}

/// The records of the volumes that runs save.
fn volume_archives<'s>(
    store: &'s Store,
    backups: &'s Backups,
) -> impl Iterator<Item = (&'s String, &'s Archive)> {
    let with_home = covered(store.volumes()).filter(|(volume, _)| !volume.awaits_restore);
    let with_home = with_home.map(|(volume, archive)| (&volume.name, archive));
    let read_only = backups.read_only.iter();
    with_home.chain(read_only.map(|volume| (&volume.name, &volume.archive)))
}

/// A swarm that was restored from this one's backup has written to the store.
fn of_successor(store: &Store, backups: &Backups, now: Timestamp) -> Option<Problem> {
    let of_volumes = covered(store.volumes()).map(|(_, archive)| archive);
    let archives = of_volumes.chain(backups.archives());
    let latest = archives.filter_map(|archive| archive.successor).max()?;

    (now.since(latest) < SUCCESSOR_REPORTED_FOR).then(|| {
        let cause = format!(
            "its latest snapshot is from {}; this swarm neither restores nor prunes them",
            show(latest)
        );
        swarm("a restored copy of this swarm has written to its store")
            .because(cause)
            .then("swarm-manager node ls   # on the copy; switch its hosts off if it is a rehearsal, or else those of this swarm")
    })
}

fn swarm(summary: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Backup, Problem::SWARM, summary)
}

/// Adds a cause that may name the store, which only an admin reads.
fn private(problem: Problem, cause: &str) -> Problem {
    Problem {
        cause: cause.into(),
        ..problem
    }
}

fn of_runs(store: &Store, backups: &Backups) -> Vec<Problem> {
    if !backups.run.error.is_empty() {
        let failed = private(swarm("the last backup has failed"), &backups.run.error);
        if backups.run.has_rival {
            let remedy = "swarm-manager secret update SECRET FILE   # with another path in RESTIC_REPOSITORY";
            return Vec::from([failed.then(remedy)]);
        }
        return Vec::from([failed]);
    }
    let mut all = Vec::new();
    for (name, archive) in [
        ("its state", &backups.state),
        ("its images", &backups.image_archive),
    ] {
        all.extend(of_archive(archive, name, &swarm));
    }
    for image in backups
        .images
        .iter()
        .filter(|it| it.snapshot.is_empty() && !it.error.is_empty())
    {
        let summary = format!("the last backup lacks image {}", image.reference);
        all.push(private(swarm(summary), &image.error));
    }
    let volumes = volume_archives(store, backups);
    all.extend(volumes.flat_map(|(name, archive)| of_volume(name, archive)));
    all
}

fn of_volume(name: &str, archive: &Archive) -> Vec<Problem> {
    let subject = ["volume", name, name];
    let new = |summary: String| Problem::new(ProblemKind::Backup, subject, summary);
    let mut all = Vec::from_iter(of_archive(archive, "it", &new));
    if let Some((old, last)) = archive.shrunk_from.as_ref().zip(archive.snapshot.as_ref()) {
        let change = shrinkage([old.files, last.files], [old.bytes, last.bytes]);
        let remedy = "swarm-manager backup run --force   # if that is intended";
        let cause = format!(
            "it {} since {}; `backup ls {name}` lists the earlier data",
            change.unwrap_or_default(),
            show(old.time)
        );
        all.push(
            new("its old snapshots are not pruned".into())
                .because(cause)
                .then(remedy),
        );
    }
    all
}

fn of_archive(archive: &Archive, name: &str, new: &dyn Fn(String) -> Problem) -> Option<Problem> {
    if archive.error.is_empty() {
        let problem = new(format!(
            "the stored backups of {name} cannot be checked or pruned"
        ));
        return (!archive.prune_error.is_empty()).then(|| private(problem, &archive.prune_error));
    }
    let problem = new(format!("the last backup lacks {name}"));
    Some(if archive.is_skipped {
        problem.because(&archive.error)
    } else {
        private(problem, &archive.error)
    })
}

/// A swarm whose last two rounds have not ended with a complete backup.
fn overdue(backups: &Backups, schedule: &Schedule, now: Timestamp) -> Option<Problem> {
    let since = backups.last_success.unwrap_or_default().max(backups.since);
    let second = schedule.after(since).and_then(|it| schedule.after(it))?;
    let since = backups.last_success.unwrap_or(since);
    (second + GRACE < now).then(|| {
        let problem = swarm(format!("no backup has completed since {}", show(since)));
        (problem.because("a run takes longer than the schedule allows"))
            .then("swarm-manager backup ls")
    })
}

fn of_recovery(store: &Store, cluster: &Cluster, recovery: &Recovery) -> Problem {
    let new = |summary: String| Problem::new(ProblemKind::Restore, Problem::SWARM, summary);
    if !recovery.is_resumed {
        let remedy = "swarm-manager restore --resume   # once the nodes have joined";
        return new("it was restored from a backup, and no task runs yet".into())
            .then(remedy)
            .severe();
    }
    let is_paused =
        settings(store).is_some() && records(Some(cluster)).is_some_and(|it| it.is_paused);
    let what = if is_paused {
        "cron jobs, the ingress address and backups"
    } else {
        "cron jobs and the ingress address"
    };
    new(format!("{what} are off since the restore"))
        .then("swarm-manager restore --finish   # unless the swarm that made the backup still runs")
}

fn of_awaited(backups: &Backups, volume: &Volume) -> Problem {
    let name = volume.name.as_str();
    let problem = Problem::new(
        ProblemKind::Restore,
        ["volume", name, name],
        "it has no data yet",
    );
    let mut own = backups
        .restores
        .iter()
        .filter(|it| it.names().contains(&&volume.name));
    match own.next_back().filter(|it| !it.error.is_empty()) {
        Some(failed) => private(problem, &failed.error),
        None if volume.snapshot().is_none() => (problem.because("it is not in the backup")).then(
            Advice::new("swarm-manager volume adopt --empty {} NODE", [name]),
        ),
        None => problem.because(format!("it {}", lack(volume))),
    }
}
