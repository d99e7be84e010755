//! A leader whose agents do every job at once, with the outcome that a test chooses.

mod read_only;
mod rehearsals;
mod restores;
mod runs;

use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    agent_call::{BackupJob, BackupOutcome, Pruned},
    error::ControlError,
    id::ServiceId,
    labels::{
        backup::{KEEP, OPT_OUT, SCHEDULE},
        cron,
    },
    requests::{BackupChange, BackupReport},
    types::{
        Availability, BackupFault, BackupPhase, Backups, BindMount, FileKind, FileReference,
        FileSpec, Mount, MountKind, RestoreOrder, Role, ServiceMode, ServiceSpec, Snapshot,
    },
};

use super::{DueJob, call_for, jobs, records};
use crate::{
    control::{self, Observations},
    fixtures::{file_spec, id, service_spec},
    leader::Leader,
    testing::{Cluster, name_of, new_node},
    volumes::tests::{World, constrain, database, mount},
};

const FILE: &[u8] = b"RESTIC_REPOSITORY=/store\nRESTIC_PASSWORD=hunter2";

fn secret(name: &str) -> FileSpec {
    let mut spec = file_spec(name);
    spec.data = FILE.to_vec().into();
    (spec.annotations.labels).insert(SCHEDULE.into(), "@daily".into());
    spec
}

/// A service with the volumes `data` and `wal1x`.
fn with_log() -> ServiceSpec {
    let mut spec = database("db", "");
    spec.task.container.mounts.push(mount("wal1x"));
    spec
}

fn label(due: &DueJob) -> String {
    let name = format!("{:?}", due.job);
    let name = name.split(' ').next().unwrap().to_string();
    let node = due.node.as_ref().map(|it| format!("@{}", name_of(it)));
    match due.job.keyed_volumes() {
        _ if matches!(due.job, BackupJob::Prune { keep: None, .. }) => "Check".into(),
        volumes if volumes.is_empty() => name,
        volumes => format!("{name}{}{volumes:?}", node.unwrap_or_default()).replace('"', ""),
    }
}

fn failure(fault: BackupFault) -> BackupOutcome {
    BackupOutcome::failed("it broke".into(), fault)
}

impl World {
    /// `db` runs on n2, and its first backup is complete.
    fn backed_up(spec: ServiceSpec) -> (Self, ServiceId) {
        let (mut world, db) = Self::with(spec);
        world.create_secret(secret("offsite")).unwrap();
        world.work();
        assert_eq!(world.problems(), [""; 0]);
        (world, db)
    }

    fn create_secret(&mut self, spec: FileSpec) -> Result<FileReference, ControlError> {
        let Cluster {
            store, now, rng, ..
        } = &mut self.cluster;
        let name = spec.annotations.name.clone();
        let (file, transaction) = control::create_file(store, FileKind::Secret, spec, *now, rng)?;
        self.cluster.commit(transaction);
        self.run();
        Ok(FileReference {
            file,
            target: name.clone(),
            name,
            ..FileReference::default()
        })
    }

    /// Replaces the labels of the secret `offsite`.
    fn relabel(&mut self, labels: &[(&str, &str)]) -> Result<(), ControlError> {
        let Cluster { store, now, .. } = &self.cluster;
        let file = store.file_by_name(FileKind::Secret, "offsite").unwrap();
        let mut spec = file.spec.clone();
        spec.annotations.labels = labels
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect();

        let version = file.meta.version;
        let change = control::update_file(store, file.kind, &file.id, version, &spec, *now)?;
        self.cluster.commit(change);
        self.run();
        Ok(())
    }

    fn backups(&self) -> &Backups {
        records(self.cluster.store.cluster()).unwrap()
    }

    fn report(&self) -> BackupReport {
        control::backup_report(&self.cluster.store, Vec::new(), self.cluster.now)
    }

    fn request(&mut self, change: &BackupChange) -> Result<(), ControlError> {
        let changed = control::change_backups(&self.cluster.store, change, self.cluster.now)?;
        self.cluster.commit(changed.1);
        self.run();
        Ok(())
    }

    fn restore(&mut self, new_name: &str, is_forced: bool) -> Result<(), ControlError> {
        self.request(&BackupChange::Restore(RestoreOrder {
            volume: "data".into(),
            at: None,
            new_name: new_name.into(),
            is_forced,
        }))
    }

    fn work(&mut self) -> String {
        self.work_with(|_, _| {})
    }

    /// Requests a run, and does its jobs.
    fn run_with(&mut self, is_forced: bool, change: impl Fn(&str, &mut BackupOutcome)) -> String {
        self.request(&BackupChange::Run { is_forced }).unwrap();
        self.work_with(change)
    }

    /// Does the jobs that are due, and returns their labels. `change` may alter each outcome.
    fn work_with(&mut self, change: impl Fn(&str, &mut BackupOutcome)) -> String {
        let mut done = Vec::new();
        while let Some(due) = jobs(&self.cluster.store).into_iter().next() {
            assert!(done.len() < 50, "{done:?}");
            let mut outcome = self.succeed(&due);
            done.push(label(&due));
            change(&label(&due), &mut outcome);
            self.conclude(&due, &outcome);
        }
        done.join(" ")
    }

    fn conclude(&mut self, due: &DueJob, outcome: &BackupOutcome) {
        let Cluster {
            store, now, rng, ..
        } = &mut self.cluster;
        let transaction = control::take_backup_outcome(store, due, outcome, *now, rng);
        self.cluster.commit(transaction);
        self.run();
    }

    fn succeed(&mut self, due: &DueJob) -> BackupOutcome {
        let snapshot = |volume: &str| Snapshot {
            id: format!("{:064x}", self.cluster.commits),
            volume: volume.into(),
            time: self.cluster.now,
            bytes: 1 << 30,
            ..Snapshot::default()
        };
        let mut outcome = BackupOutcome::of(Vec::from([snapshot("")]));
        if let BackupJob::Save { volumes, .. } = &due.job {
            outcome.snapshots = volumes.keys().map(|it| snapshot(it)).collect();
        } else if let BackupJob::SaveReadOnly { volume, .. } = &due.job {
            outcome.snapshots = Vec::from([snapshot(volume)]);
        } else if let BackupJob::Prune { targets, .. } = &due.job {
            outcome.pruned = targets.iter().map(|_| Pruned::default()).collect();
        } else if let BackupJob::Find { request, .. } = &due.job {
            let group = self.volume().snapshot().unwrap().group.iter();
            let group = group.filter(|it| request.new_name.is_empty() || *it == "data");
            outcome.snapshots = group.map(|it| snapshot(it)).collect();
        } else if let BackupJob::Fetch {
            restore, snapshots, ..
        } = &due.job
        {
            for name in snapshots.keys() {
                let disk = self.disks.entry((due.node.clone().unwrap(), name.clone()));
                disk.or_default().restored = Some(*restore);
            }
        }
        outcome
    }

    fn problems(&self) -> Vec<String> {
        let found = control::findings(
            &self.cluster.store,
            &Observations::default(),
            self.cluster.now,
        );
        let own = found
            .problems
            .into_iter()
            .filter(|it| ["backup", "restore"].contains(&&*it.kind));
        own.map(|it| format!("{}: {}: {}", it.name, it.summary, it.cause))
            .collect()
    }

    /// A task on a lost node stays until its replacement runs.
    fn new_places(&self, service: &ServiceId) -> Vec<String> {
        self.places(service)
            .into_iter()
            .filter(|it| it == "n4")
            .collect()
    }

    /// Restores the present state on the new manager n4, as `restore --from` does.
    fn lose_all_hosts(&mut self) {
        let cluster = &mut self.cluster;
        cluster.silent = ["n1", "n2", "n3"].map(id).into();
        let new = new_node("n4", Role::Manager);
        cluster.commit(control::restore(&cluster.store, new, cluster.now).unwrap());
        // A recovery takes a file that would be refused for a new secret.
        let file = b"RESTIC_REPOSITORY = /moved\r\nRESTIC_PASSWORD=hunter2"
            .to_vec()
            .into();
        let recovery = control::recover(
            &cluster.store,
            &id("n4"),
            &file,
            cluster.now,
            &mut cluster.rng,
        );
        cluster.commit(recovery.unwrap());
        cluster.leader = Leader::new(cluster.uptime, None);
        cluster.register("n4");
        self.wait(10);
    }
}
