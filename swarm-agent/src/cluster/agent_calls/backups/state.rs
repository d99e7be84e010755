//! The swarm's state in the store. A snapshot has one file, as `swarm-manager backup` writes it, and
//! its key derives from the operator's password.

use std::{fs::File, io::Write as _};

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use sha2::{Digest as _, Sha256};
use swarm_agent_core::volumes::backups::{check_readable, search_state};
use swarm_executor_base::sys::time::now;
use swarm_model::{
    autolock::SecretKey,
    backup_store::BackupStore,
    id::ClusterId,
    labels::cron::show,
    time::Timestamp,
    types::{Repository, Snapshot},
};
use swarm_proto::client::ControlClient;
use tokio::runtime::Handle;

use super::Job;
use crate::{
    config::Options,
    restic::{Monitor, Restic, ResticError},
};

const FILE: &str = "swarm.backup";

/// Later releases must derive the same key. restic's own, slow derivation guards the file in the store.
fn key(store: &BackupStore) -> anyhow::Result<SecretKey> {
    let digest = Sha256::new_with_prefix("swarm-state/").chain_update(&store.password);
    SecretKey::from_slice(&digest.finalize()).context("a key has 32 bytes")
}

impl Job<'_> {
    pub(super) fn open(&self, swarm: &ClusterId) -> anyhow::Result<()> {
        self.begin("opening the store", 0);
        let repository = self.restic.open(Repository::State);
        let listing = repository.creating(|| repository.list())?;
        let owner = listing.owner.as_deref().unwrap_or(swarm.as_str());
        ensure!(
            owner == swarm.as_str(),
            "the store has the backups of another swarm, {owner}: give this one another path, or bring that one back with `restore --from`"
        );

        match listing.rival {
            Some(time) => Err(ResticError::Rival(show(time)).into()),
            None => Ok(()),
        }
    }

    /// The state goes to a file first, because restic would take a broken stream for a whole one.
    pub(super) fn save_state(&self, run: u64, swarm: &ClusterId) -> anyhow::Result<Snapshot> {
        self.begin("saving the state", 0);
        let (directory, time) = (self.options.volume_disk().temporary()?, now());
        let mut file = File::create(directory.path().join(FILE))?;
        let written = Handle::current().block_on(async {
            let manager = ControlClient::new(self.options.manager_channel());
            let mut chunks = manager.backup(&key(&self.restic.store)?).await?;
            while let Some(chunk) = chunks.try_next().await? {
                file.write_all(&chunk)?;
            }
            anyhow::Ok(file.metadata()?.len())
        });
        let snapshot = Snapshot {
            run,
            time,
            space: written.context("cannot write the state")?,
            ..Snapshot::default()
        };
        let repository = self.restic.open(Repository::State);
        repository.upload(
            (directory.path(), &[FILE]),
            snapshot,
            &[format!("swarm={swarm}")],
        )
    }
}

/// Fetches the latest state up to a time, and returns it with its key. It writes nothing to the
/// store. Blocks.
pub(crate) fn fetch(
    options: &Options,
    store: BackupStore,
    at: Option<Timestamp>,
    monitor: Monitor,
) -> anyhow::Result<(File, SecretKey)> {
    let restic = Restic::new(options, store, None, monitor)?;
    let (repository, directory) = (
        restic.open(Repository::State),
        options.volume_disk().temporary()?,
    );

    let listing = repository.list()?;
    let found = search_state(&listing.snapshots, at);
    check_readable(&listing.unreadable, found.as_ref().ok().copied(), at)
        .map_err(anyhow::Error::msg)?;
    let latest = found.map_err(anyhow::Error::msg)?;

    repository.download(&latest.id, directory.path())?;
    Ok((
        File::open(directory.path().join(FILE))?,
        key(&restic.store)?,
    ))
}
