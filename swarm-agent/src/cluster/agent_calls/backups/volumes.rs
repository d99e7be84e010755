//! The jobs that save volumes, and those of their restores.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, ensure};
use swarm_agent_core::volumes::{
    backups::{Listings, Search, check_download, check_readable, search},
    check_only_tasks,
    keeper::BackupGroup,
    room,
};
use swarm_agent_executor::VolumeDisk;
use swarm_model::{
    agent_call::BackupOutcome,
    id::VolumeId,
    labels::backup::OPT_OUT,
    types::{BackupFault, Repository, RestoreOrder, Snapshot},
    volumes::is_name,
};
use tokio::runtime::Handle;

use super::Job;
use crate::{
    restic::{Listing, ResticError},
    worker::users_of,
};

impl Job<'_> {
    pub(super) fn prepare(&self, volumes: &[String]) -> anyhow::Result<()> {
        for name in volumes {
            self.begin(format!("creating the repository of {name}"), 0);
            let (repository, key) = (
                self.restic.open(Repository::Volume(name.clone())),
                self.key(name)?,
            );
            repository.creating(|| repository.add_key(key))?;
        }
        Ok(())
    }

    pub(super) fn save(
        &self,
        run: u64,
        group: &BTreeMap<String, VolumeId>,
        max_freeze: Duration,
    ) -> anyhow::Result<Vec<Snapshot>> {
        let group = BackupGroup {
            volumes: group.clone(),
            max_freeze,
        };
        let keeper = &self.host.volumes.keeper;
        let monitor = &self.restic.monitor;
        let copying = keeper.copy_for_backup(group, monitor.progress.clone(), &monitor.cancelled);
        let copies = Handle::current().block_on(copying)?;

        let upload = |snapshot| self.upload(Snapshot { run, ..snapshot });
        copies.into_iter().map(upload).collect()
    }

    fn upload(&self, snapshot: Snapshot) -> anyhow::Result<Snapshot> {
        self.begin(format!("uploading {}", snapshot.volume), snapshot.space);
        let copy = self.options.volume_disk().local_copy(&snapshot.volume)?;
        let source = (copy.as_path(), &VolumeDisk::SNAPSHOT_ENTRIES[..]);
        self.keyed(&snapshot.volume)?.upload(source, snapshot, &[])
    }

    /// No task writes to the volume, so it needs neither a freeze nor a local copy.
    pub(super) fn save_read_only(&self, run: u64, volume: &str) -> anyhow::Result<BackupOutcome> {
        let disk = self.options.volume_disk();
        let Some(directory) = disk.label_in_place(volume)? else {
            return Ok(BackupOutcome::default());
        };
        let before = disk.fingerprint_in_place(volume)?;
        let snapshot = disk.measure_in_place(volume)?;

        self.begin(format!("uploading {volume}"), snapshot.space);
        let repository = self.keyed(volume)?;
        let source = (directory.as_path(), &VolumeDisk::SNAPSHOT_ENTRIES[..]);
        let snapshot = repository.upload(source, Snapshot { run, ..snapshot }, &[])?;
        if disk.fingerprint_in_place(volume)? == before {
            return Ok(BackupOutcome::of(vec![snapshot]));
        }

        repository.mark_partial(&snapshot)?;
        let error = format!(
            "something other than a task has changed it during the upload: repeat `backup run`, or leave it out with the label {OPT_OUT}=none on its readers"
        );
        Ok(BackupOutcome::failed(error, BackupFault::Skipped))
    }

    /// The snapshots of a volume. One without a repository has none.
    pub(super) fn list(&self, volume: &str) -> anyhow::Result<Listing> {
        ensure!(is_name(volume), "{volume:?} is not the name of a volume");
        self.begin(format!("listing the snapshots of {volume}"), 0);
        match self
            .restic
            .open(Repository::Volume(volume.to_owned()))
            .list()
        {
            Err(ResticError::NoRepository(_)) => Ok(Listing::default()),
            listed => Ok(listed?),
        }
    }

    pub(super) fn find(&self, request: &RestoreOrder) -> anyhow::Result<Vec<Snapshot>> {
        let mut all = Listings::new();
        let mut unreadable = Vec::new();
        let found = loop {
            match search(request, &all) {
                Search::List(volume) => {
                    let listing = self.list(&volume)?;
                    unreadable.extend(listing.unreadable);
                    all.insert(volume, listing.snapshots);
                }
                Search::Found(snapshots) => break Ok(snapshots),
                Search::Failed(reason) => break Err(reason),
            }
        };

        let first = found.iter().flatten().next();
        check_readable(&unreadable, first, request.at).map_err(anyhow::Error::msg)?;
        found.map_err(anyhow::Error::msg)
    }

    /// Keeps the snapshots only once all are whole. Nothing that containers mount is touched.
    pub(super) fn fetch(
        &self,
        restore: u64,
        snapshots: &BTreeMap<String, Snapshot>,
        replaces: bool,
    ) -> anyhow::Result<()> {
        let disk = self.options.volume_disk();
        let check_names = || {
            snapshots
                .keys()
                .try_for_each(|it| self.check_name(it, replaces))
        };
        check_names()?;
        let mut open = Vec::new();
        for (name, snapshot) in snapshots {
            open.extend((disk.restored(name)? != Some(restore)).then_some((name, snapshot)));
        }
        let spaces = open.iter().map(|(_, snapshot)| snapshot.space);
        room::for_restore(spaces.fold(0, u64::saturating_add), disk.usage()?)?;
        let mut fetched = Vec::new();
        for (name, snapshot) in open {
            self.begin(format!("fetching {}", snapshot.volume), snapshot.space);
            let directory = disk.temporary()?;
            self.keyed(&snapshot.volume)?
                .sparing(&disk)
                .download(&snapshot.id, directory.path())?;
            check_download(snapshot, directory.fetched_bytes()?).map_err(anyhow::Error::msg)?;
            directory.shrink_to(snapshot.space);
            fetched.push((name, directory));
        }
        check_names()?;
        for (name, directory) in fetched {
            disk.keep_restored(name, restore, &directory)?;
        }
        Ok(())
    }

    /// Refuses a name whose volume may not be set aside. The managers can restart only tasks.
    fn check_name(&self, name: &str, replaces: bool) -> anyhow::Result<()> {
        let copy = self.options.volume_disk().read(name)?.copy;
        ensure!(
            !copy
                .as_ref()
                .is_some_and(|it| it.has_options || it.is_mount_point),
            "its volume {name} has driver options, or a disk of its own: use --as with a new name"
        );
        ensure!(
            replaces || copy.is_none_or(|it| it.is_empty),
            "it has a volume {name} with data, which --force would set aside"
        );
        let users = Handle::current().block_on(users_of(&*self.host.executor, name))?;
        let checked = check_only_tasks(name, &users).map_err(anyhow::Error::msg);
        checked.context("cannot replace the data of a standalone container")
    }
}
