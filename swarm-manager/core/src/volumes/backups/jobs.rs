//! The jobs that follow from the records, and the calls that carry them.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    agent_call::{BackupCall, BackupJob, CHECK_PARTS, PruneTarget},
    autolock::SecretKey,
    backup_store::BackupStore,
    id::NodeId,
    labels::backup::{Retention, SCHEDULE},
    store::Store,
    time::Timestamp,
    types::{
        Archive, BackupPhase, Backups, Node, NodeState, ReadOnlyVolume, Repository, RestorePhase,
        TaskState, VolumeRestore,
    },
};

use super::{
    read_only, records,
    runs::{covered, is_image_due, is_prune_due, local_reference},
    settings,
};

/// The least time between two parts that are read back. It is below a day, so that no daily run
/// comes too early.
const CHECK_INTERVAL: Duration = Duration::from_hours(20);

/// A job that an agent should do now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueJob {
    /// `None` for the agent of the leader.
    pub node: Option<NodeId>,
    pub job: BackupJob,
}

impl DueJob {
    /// A job for the agent of the leader.
    pub const fn of_leader(job: BackupJob) -> Self {
        Self { node: None, job }
    }
}

/// All jobs that are due, the urgent ones first. One that leaves this list is to be cancelled.
pub fn jobs(store: &Store) -> Vec<DueJob> {
    let Some((cluster, backups)) = store.cluster().zip(records(store.cluster())) else {
        return Vec::new();
    };
    let images = backups.images.iter().filter(|it| it.is_awaited);
    let images = images.map(|it| {
        DueJob::of_leader(BackupJob::LoadImage {
            reference: it.reference.clone(),
            snapshot: it.snapshot.clone(),
        })
    });
    let mut due: Vec<DueJob> = images
        .chain(backups.restores.iter().filter_map(of_restore))
        .collect();
    let (run, swarm) = (backups.run.number, cluster.id.clone());
    match backups.run.phase {
        BackupPhase::Opening => due.push(DueJob::of_leader(BackupJob::Open { run, swarm })),
        BackupPhase::Saving => due.extend(saves(store, backups).chain(read_only_saves(backups))),
        BackupPhase::State => due.push(DueJob::of_leader(BackupJob::SaveState { run, swarm })),
        // A restore takes no lock, so that read-only keys do. Pruning would move its data.
        BackupPhase::Pruning if !backups.restores.iter().any(VolumeRestore::is_pending) => {
            let keep = settings(store).and_then(|settings| settings.keep);
            due.extend(prunes(store, backups, keep).map(DueJob::of_leader));
        }
        BackupPhase::Pruning | BackupPhase::Idle => {}
    }
    due
}

fn of_restore(restore: &VolumeRestore) -> Option<DueJob> {
    match restore.phase {
        RestorePhase::Finding => Some(DueJob::of_leader(BackupJob::Find {
            restore: restore.number,
            request: restore.request.clone(),
        })),
        RestorePhase::Fetching => {
            let named = restore.snapshots.iter();
            let job = BackupJob::Fetch {
                restore: restore.number,
                snapshots: (named.map(|it| (restore.name_of(it).clone(), it.clone()))).collect(),
                replaces: restore.request.is_forced || restore.is_automatic,
            };
            let node = Some(restore.node.clone());
            Some(DueJob { node, job })
        }
        RestorePhase::Placing | RestorePhase::Ended => None,
    }
}

fn saves<'s>(store: &'s Store, backups: &'s Backups) -> impl Iterator<Item = DueJob> {
    let run = backups.run.number;
    let firsts = covered(store.volumes()).filter(|it| it.1.group.first() == Some(&it.0.name));
    let groups = firsts.map(move |(first, archive)| {
        let new = archive
            .group
            .iter()
            .filter(|it| !backups.prepared.contains(it));
        let volumes: Vec<String> = new.cloned().collect();
        if !volumes.is_empty() {
            return DueJob::of_leader(BackupJob::Prepare { volumes });
        }
        let members = archive.group.iter().filter_map(|it| store.volume(it));
        let job = BackupJob::Save {
            run,
            volumes: members.map(|it| (it.name.clone(), it.id.clone())).collect(),
            max_freeze: archive.max_freeze,
        };
        let node = Some(first.node.clone());
        DueJob { node, job }
    });
    let images = backups.images.iter().filter(|it| is_image_due(it, backups));
    groups.chain(images.map(move |it| {
        let reference = it.reference.clone();
        DueJob::of_leader(BackupJob::SaveImage { run, reference })
    }))
}

fn read_only_saves(backups: &Backups) -> impl Iterator<Item = DueJob> {
    backups.read_only.iter().filter_map(|record| {
        let (node, volume) = (record.sources.first()?, record.name.clone());
        if !backups.prepared.contains(&volume) {
            let volumes = Vec::from([volume]);
            return Some(DueJob::of_leader(BackupJob::Prepare { volumes }));
        }

        let run = backups.run.number;
        Some(DueJob {
            node: Some(node.clone()),
            job: BackupJob::SaveReadOnly { run, volume },
        })
    })
}

fn prunes<'s>(
    store: &'s Store,
    backups: &'s Backups,
    keep: Option<Retention>,
) -> impl Iterator<Item = BackupJob> {
    let run = &backups.run;
    let target = |repository, archive: &Archive| PruneTarget {
        repository,
        protected: archive.snapshot.iter().map(|it| it.id.clone()).collect(),
        part: part(archive, run.round_started),
    };
    let due = covered(store.volumes()).filter(|it| is_prune_due(it.1, run));
    let groups: BTreeSet<_> = due.filter_map(|it| Some(&it.0.snapshot()?.group)).collect();
    let groups = groups.into_iter().map(move |group| {
        let members = || covered(group.iter().filter_map(|it| store.volume(it)));
        let targets = members().map(|it| target(Repository::Volume(it.0.name.clone()), it.1));
        BackupJob::Prune {
            targets: targets.collect(),
            keep: keep.filter(|_| members().all(|it| it.1.shrunk_from.is_none())),
        }
    });
    let saved = backups.images.iter().map(|it| it.snapshot.clone());
    let images = BackupJob::Prune {
        targets: Vec::from([PruneTarget {
            protected: saved.filter(|it| !it.is_empty()).collect(),
            ..target(Repository::Images, &backups.image_archive)
        }]),
        keep: keep.map(|_| Retention::default()),
    };
    let state = BackupJob::Prune {
        targets: Vec::from([target(Repository::State, &backups.state)]),
        keep,
    };
    let own = read_only::saved(backups).map(move |ReadOnlyVolume { name, archive, .. }| {
        let targets = Vec::from([target(Repository::Volume(name.clone()), archive)]);
        let keep = keep.filter(|_| archive.shrunk_from.is_none());
        (archive, BackupJob::Prune { targets, keep })
    });
    let own = own.chain([(&backups.image_archive, images), (&backups.state, state)]);
    groups.chain(own.filter(|it| is_prune_due(it.0, run)).map(|it| it.1))
}

/// The part of a repository that a round reads back, or 0.
fn part(archive: &Archive, round_started: Timestamp) -> u32 {
    match round_started.end_of_pause(archive.checked, CHECK_INTERVAL) {
        Some(_) => 0,
        None => archive.checks % CHECK_PARTS + 1,
    }
}

/// The call for a job. `derive` makes the key of a volume's repository from the seed.
pub fn call_for(
    store: &Store,
    job: &BackupJob,
    derive: impl Fn(&SecretKey, &str) -> String,
) -> Result<BackupCall, String> {
    let seed = records(store.cluster()).and_then(|it| it.seed.as_ref());
    let (settings, seed) = (settings(store).zip(seed))
        .ok_or_else(|| format!("off-site backups are off: no secret has the label {SCHEDULE}"))?;
    let secret = &settings.secret.spec;
    let mut access = BackupStore::parse(secret.data.bytes())
        .map_err(|error| format!("cannot read secret {}: {error}", secret.annotations.name))?;
    if !job.needs_password() {
        access.password.clear();
    }
    let keyed = job.keyed_volumes().into_iter();
    let keys: BTreeMap<_, _> = keyed.map(|it| (it.clone(), derive(seed, it))).collect();
    let mut sources = Vec::new();
    if let BackupJob::SaveImage { reference, .. } = job {
        sources = image_sources(store, reference);
    }
    Ok(BackupCall {
        job: job.clone(),
        store: access,
        incarnation: records(store.cluster()).map_or(0, |backups| backups.incarnation),
        keys,
        sources,
    })
}

/// The nodes that are up, beginning with those on which a task has the image.
fn image_sources(store: &Store, reference: &str) -> Vec<NodeId> {
    let users = (store.services())
        .filter(|it| local_reference(&it.spec.task).is_some_and(|it| it == reference));
    let mut likely = BTreeSet::new();
    for service in users {
        likely.extend(service.spec.task.local_image.iter().map(|it| &it.node));
        let tasks = store.tasks_of_service(&service.id);
        likely.extend(
            tasks
                .filter(|it| it.status.state == TaskState::Running)
                .map(|it| &it.node),
        );
    }
    let up = store
        .nodes()
        .filter(|it| it.status.state != NodeState::Down);
    let mut up: Vec<&Node> = up.collect();
    up.sort_by_key(|it| !likely.contains(&it.id));
    up.into_iter().map(|it| it.id.clone()).collect()
}
