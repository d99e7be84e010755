//! The state of the backups and of a recovery, as the commands show it.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    backup_store::BackupStore,
    constraint::Constraint,
    requests::{BackupActivity, BackupReport, BackupRow},
    store::{Draft, Store},
    time::Timestamp,
    types::{
        Archive, Backups, Node, ReadOnlyVolume, Repository, RestorePhase, SavedImage, Service,
        Task, Volume, VolumeRestore,
    },
    volumes::mounted,
};

use super::uncovered::uncovered;
use crate::volumes::{
    backups::{
        Settings, lack, read_only, records,
        restores::{self, is_fetchable},
        runs::next_round,
        settings,
    },
    has_replaced_data, hostname,
};

/// The report, with the jobs that the leader has running.
pub fn backup_report(
    store: &Store,
    activities: Vec<BackupActivity>,
    now: Timestamp,
) -> BackupReport {
    let (settings, none) = (settings(store), Backups::default());
    let backups = records(store.cluster()).unwrap_or(&none);
    let scheduled = settings.as_ref().filter(|_| !backups.is_paused);
    let failed = backups
        .restores
        .iter()
        .filter(|it| it.is_automatic && !it.is_pending());
    let failed: Vec<&String> = failed.flat_map(|it| it.names()).collect();
    let is_next =
        |it: &Volume| is_fetchable(it) && it.message.is_empty() && !failed.contains(&&it.name);
    let is_resumed = backups.recovery.as_ref().is_none_or(|it| it.is_resumed);
    let has_room = backups.restores.len() < restores::MAX_RESTORES;
    BackupReport {
        secret: (settings
            .as_ref()
            .map_or_default(|it| it.secret.spec.annotations.name.clone())),
        is_paused: backups.is_paused,
        is_requested: backups.is_requested,
        run: backups.run.clone(),
        last_success: backups.last_success,
        next_run: scheduled.and_then(|it| next_round(&backups.run, &it.schedule, now)),
        host_files: settings.as_ref().map_or_default(host_files),
        rows: settings.map_or_default(|_| rows(store, backups)),
        uncovered: uncovered(store),
        activities,
        restores: backups
            .restores
            .iter()
            .map(|it| shown(store, it, now))
            .collect(),
        recovery: backups.recovery.clone(),
        is_recovering: backups.images.iter().any(|it| it.is_awaited)
            || backups
                .restores
                .iter()
                .any(|it| it.is_automatic && it.is_pending())
            || (is_resumed && has_room && store.volumes().any(is_next)),
        missing: missing(store, backups),
    }
}

fn host_files(settings: &Settings<'_>) -> Vec<String> {
    let store = BackupStore::parse(settings.secret.spec.data.bytes());
    store.map_or_default(|store| store.host_files())
}

/// A restore in place shows as under way until no task can write to the data that it has set aside.
fn shown(store: &Store, restore: &VolumeRestore, now: Timestamp) -> VolumeRestore {
    let (draft, names) = (Draft::new(store, now), restore.names());
    let is_stopping = |task: &Task| {
        !task.status.state.is_terminal()
            && mounted(task).iter().any(|it| names.contains(&&it.name))
            && has_replaced_data(&draft, task)
    };
    let is_committed = !restore.is_pending() && restore.error.is_empty();
    let mut shown = restore.clone();
    if is_committed
        && restores::is_up(&draft, &restore.node)
        && store.tasks_of_node(&restore.node).any(is_stopping)
    {
        shown.phase = RestorePhase::Fetching;
    }
    shown
}

fn row(repository: Repository, archive: &Archive) -> BackupRow {
    let shrunk = archive.shrunk_from.as_ref().map(|it| {
        let name = &it.volume;
        format!("it has shrunk, so nothing is pruned; `backup ls {name}` lists its earlier data")
    });
    let lost = (archive.has_lost_history)
        .then(|| String::from("its earlier snapshots have vanished from the store"));

    // A snapshot is counted only when its repository is pruned, which a restored state predates.
    let latest = archive.snapshot.as_ref();
    let is_uncounted = latest.is_some_and(|snapshot| snapshot.run > archive.pruned);
    let count = archive.count + u64::from(is_uncounted);
    let latest = latest.map(|snapshot| snapshot.time);
    let oldest = Some(archive.oldest).filter(|time| !time.is_zero() && count > 1);
    BackupRow {
        repository,
        latest,
        bytes: archive.snapshot.as_ref().map_or(0, |it| it.space),
        count,
        oldest: oldest.or(latest),
        error: archive.error.clone(),
        message: match archive.prune_error.as_str() {
            "" => lost.or(shrunk).unwrap_or_default(),
            error => error.into(),
        },
        ..BackupRow::default()
    }
}

fn volume_rows(store: &Store, backups: &Backups) -> Vec<BackupRow> {
    let draft = Draft::new(store, Timestamp::default());
    let recovered = backups
        .recovery
        .as_ref()
        .map_or_default(|_| read_only::readers(&draft));
    let of_volume = |volume: &Volume| {
        let archive = volume
            .backup
            .as_ref()
            .filter(|it| it.is_covered || it.snapshot.is_some())?;
        let mut row = row(Repository::Volume(volume.name.clone()), archive);
        row.node.clone_from(&volume.hostname);
        if !archive.is_covered {
            (row.error, row.message) = (String::new(), "no longer saved".into());
        } else if row.message.is_empty() && recovered.contains_key(&volume.name) {
            row.message = "only one node gets it; replicas on other nodes find it empty".into();
        }
        Some(row)
    };

    let of_read_only = |volume: &ReadOnlyVolume| BackupRow {
        node: hostname(&draft, &volume.node),
        ..row(Repository::Volume(volume.name.clone()), &volume.archive)
    };
    let with_home = store.volumes().filter_map(of_volume);
    with_home
        .chain(backups.read_only.iter().map(of_read_only))
        .collect()
}

fn rows(store: &Store, backups: &Backups) -> Vec<BackupRow> {
    let removed = backups
        .prepared
        .iter()
        .filter(|name| store.volume(name).is_none() && backups.read_only_volume(name).is_none());
    let removed = removed.map(|name| BackupRow {
        repository: Repository::Volume(name.clone()),
        message: format!("removed; `backup ls {name}` lists its snapshots"),
        ..BackupRow::default()
    });
    let of_image = |it: &SavedImage| BackupRow {
        repository: Repository::Images,
        image: it.reference.clone(),
        latest: (!it.snapshot.is_empty()).then(|| Timestamp(it.attempt.saturating_mul(1_000_000))),
        count: u64::from(!it.snapshot.is_empty()),
        error: it.error.clone(),
        message: backups.image_archive.prune_error.clone(),
        ..BackupRow::default()
    };
    let volumes = volume_rows(store, backups).into_iter().chain(removed);
    let all = volumes.chain(backups.images.iter().map(of_image));
    [row(Repository::State, &backups.state)]
        .into_iter()
        .chain(all)
        .collect()
}

/// The things for which the services of a restored swarm wait, or will.
fn missing(store: &Store, backups: &Backups) -> Vec<String> {
    let awaited = store.volumes().filter(|it| it.awaits_restore);
    let blocked = awaited.filter(|it| !is_fetchable(it) || !it.message.is_empty());
    let mut all: Vec<String> = blocked
        .map(|it| format!("volume {} {}", it.name, lack(it)))
        .collect();
    let failed = backups
        .restores
        .iter()
        .filter(|it| it.is_automatic && !it.error.is_empty());
    all.extend(
        failed.map(|it| format!("cannot restore volume {}: {}", it.request.volume, it.error)),
    );
    if backups.recovery.is_none() {
        return all;
    }
    all.extend(store.services().filter_map(|it| lacking_node(store, it)));
    let images = backups.images.iter();
    all.extend(
        images
            .filter(|it| !it.error.is_empty())
            .map(|it| format!("image {} is missing: {}", it.reference, it.error)),
    );
    all
}

/// Names the constraints of a service that no node meets, and a former node that did.
fn lacking_node(store: &Store, service: &Service) -> Option<String> {
    let written = &service.spec.task.placement.constraints;
    let constraints = Constraint::parse_all(written);
    let fits = |node: &&Node| constraints.iter().all(|it| it.matches(node));
    if written.is_empty() || store.nodes().filter(fits).any(Node::accepts_tasks) {
        return None;
    }
    let former = store
        .nodes()
        .filter(fits)
        .find_map(|it| it.description.as_ref());
    let former = former.map_or_else(String::new, |it| format!(" (it was {})", it.hostname));
    let name = service.spec.annotations.name.as_str();
    Some(format!(
        "service {name} needs a node with {}{former}",
        written.join(" and ")
    ))
}
