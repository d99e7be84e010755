//! The jobs that save volumes, and those of their restores.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, bail, ensure};
use swarm_agent_core::volumes::{
    backups::{Listings, Search, search},
    standby::RESERVE_BYTES,
};
use swarm_agent_executor::VolumeDisk;
use swarm_model::{
    id::VolumeId,
    types::{Repository, RestoreOrder, Snapshot},
    volumes::is_name,
};
use tokio::runtime::Handle;

use super::Job;
use crate::{
    restic::ResticError,
    worker::{check_users, with_local_copies},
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
        let host = (self.host, self.options.run_dir.as_path());
        with_local_copies(
            host,
            (group, max_freeze),
            &self.restic.monitor,
            |copy, snapshot| {
                self.begin(format!("uploading {}", snapshot.volume), snapshot.space);
                let source = (copy, &VolumeDisk::SNAPSHOT_ENTRIES[..]);
                self.keyed(&snapshot.volume)?
                    .upload(source, Snapshot { run, ..snapshot }, &[])
            },
        )
    }

    /// The snapshots of a volume. One without a repository has none.
    pub(super) fn list(&self, volume: &str) -> anyhow::Result<Vec<Snapshot>> {
        ensure!(is_name(volume), "{volume:?} is not the name of a volume");
        self.begin(format!("listing the snapshots of {volume}"), 0);
        match self
            .restic
            .open(Repository::Volume(volume.to_owned()))
            .list()
        {
            Err(ResticError::NoRepository(_)) => Ok(Vec::new()),
            listed => Ok(listed?),
        }
    }

    pub(super) fn find(&self, request: &RestoreOrder) -> anyhow::Result<Vec<Snapshot>> {
        let mut all = Listings::new();
        loop {
            match search(request, &all) {
                Search::List(volume) => drop(all.insert(volume.clone(), self.list(&volume)?)),
                Search::Found(snapshots) => return Ok(snapshots),
                Search::Failed(reason) => bail!(reason),
            }
        }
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
        let needed = open
            .iter()
            .fold(RESERVE_BYTES, |sum, it| sum.saturating_add(it.1.space));
        let [needed, free] = [needed, disk.free_bytes()?].map(|it| it >> 20);
        ensure!(
            needed <= free,
            "not enough disk space: {needed} MiB are needed, and {free} MiB are free"
        );
        let mut fetched = Vec::new();
        for (name, snapshot) in open {
            self.begin(format!("fetching {}", snapshot.volume), snapshot.space);
            let directory = disk.temporary()?;
            self.keyed(&snapshot.volume)?
                .download(&snapshot.id, directory.path())?;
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
        let users = Handle::current().block_on(check_users(self.host, name, true));
        users.context("cannot replace the data of a standalone container")
    }
}
