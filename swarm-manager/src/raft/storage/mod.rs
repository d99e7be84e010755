//! Raft's persistent state: a redb database with encrypted values, a write-ahead journal for the
//! newest log entries, and snapshot files. Every write is one transaction or one journal record,
//! and is synced before it is acknowledged. This file reads and writes the database; `open` opens
//! it after `integrity` has checked it, and `seal` has the encryption.

mod dir_lock;
mod error;
pub(crate) mod integrity;
mod journal;
pub(crate) mod log_store;
mod log_writer;
mod open;
pub(crate) mod rebuild;
mod reseal;
mod reserve;
pub(crate) mod seal;
pub(crate) mod snapshot;
mod sync_times;
#[cfg(test)]
pub(crate) mod tests;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use redb::{
    Builder, Database, ReadTransaction, ReadableDatabase as _, ReadableTable as _, TableDefinition,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swarm_model::{feature_level, types::RemovedNodes};

pub(crate) use self::{dir_lock::DirLock, error::StateError};
use self::{
    journal::Journal,
    seal::{Keys, Sealer},
    snapshot::{SnapshotDir, Stored},
    sync_times::SyncTimer,
};
use super::types::{Entry, Member, RaftId, Vote, decode, encode};

pub(crate) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// The epoch of the journal.
const EPOCH: TableDefinition<'_, (), u64> = TableDefinition::new("epoch");
/// Name of the database's file in the state directory.
const FILE: &str = "raft.redb";
/// Size of the page cache. A manager reads its log only for followers that are behind, so more
/// would not help; redb's default is 1 GiB, which a running manager gradually fills.
const CACHE_BYTES: usize = 2 << 20;
/// Keys of the table `meta`.
pub(crate) mod key {
    pub(crate) const MEMBER: &str = "member";
    pub(crate) const VOTE: &str = "vote";
    pub(crate) const PURGED: &str = "purged";
    pub(crate) const SNAPSHOTS: &str = "snapshots";
    pub(crate) const REMOVED: &str = "removed";
    pub(crate) const REPORTED: &str = "told";
}

/// This manager's identity in Raft. Init or join writes it once, before Raft starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ThisMember {
    pub(crate) raft_id: RaftId,
    pub(crate) member: Member,
    /// The address that the manager listens on.
    pub(crate) listen_addr: std::net::SocketAddr,
}

/// The database's file in a state directory.
pub(crate) fn database_file(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// An open database. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct StateDb {
    database: Arc<Database>,
    /// Locked during every write.
    journal: Arc<Mutex<Journal>>,
    sealer: Sealer,
    path: PathBuf,
    snapshots: SnapshotDir,
    changing_snapshots: Arc<Mutex<()>>,
    noting_removed: Arc<Mutex<()>>,
    pub(crate) syncs: SyncTimer,
    /// Held while the database is open.
    _lock: Option<Arc<DirLock>>,
}

impl StateDb {
    /// Wraps a database that the caller has opened and, if necessary, locked.
    pub(crate) fn of(database: Database, dir: &Path, sealer: Sealer) -> io::Result<Self> {
        Ok(Self {
            journal: Arc::new(Mutex::new(read_journal(&database, dir)?)),
            database: Arc::new(database),
            snapshots: SnapshotDir::new(dir),
            changing_snapshots: Arc::default(),
            noting_removed: Arc::default(),
            sealer,
            path: dir.join(FILE),
            syncs: SyncTimer::default(),
            _lock: None,
        })
    }

    fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock()
    }

    /// Makes sure that the table `log` has all entries before `end`.
    fn flush_journal(&self, end: u64) -> io::Result<()> {
        let mut journal = self.journal();
        if journal.entries().iter().any(|(index, _)| *index < end) {
            self.commit(&mut journal, |_, _| Ok(()))?;
        }
        Ok(())
    }

    /// The directory of the snapshots.
    pub(crate) fn snapshot_dir(&self) -> &SnapshotDir {
        &self.snapshots
    }

    /// The valid snapshots, the newest first.
    pub(crate) fn snapshots(&self) -> io::Result<Vec<Stored>> {
        Ok(self.meta(key::SNAPSHOTS)?.unwrap_or_default())
    }

    /// Changes the list of valid snapshots and syncs it. Nothing is written if `change` returns
    /// `None`. Only one change happens at a time: openraft may build a snapshot while another one
    /// arrives, and neither may overwrite the other's record.
    pub(crate) fn change_snapshots<T>(
        &self,
        change: impl FnOnce(&mut Vec<Stored>) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let _alone = self.changing_snapshots.lock();
        let mut all = self.snapshots()?;
        let changed = change(&mut all);
        if changed.is_some() {
            self.put_meta(key::SNAPSHOTS, &all)?;
        }
        Ok(changed)
    }

    /// The stored removed nodes that this manager knows about for certain.
    pub(crate) fn removed(&self) -> io::Result<RemovedNodes> {
        Ok(self.meta(key::REMOVED)?.unwrap_or_default())
    }

    /// The stored removed nodes that other managers reported.
    pub(crate) fn reported_removals(&self) -> io::Result<RemovedNodes> {
        Ok(self.meta(key::REPORTED)?.unwrap_or_default())
    }

    /// Stores the removed nodes that this manager knows about, and syncs them. `current` is called
    /// when the write begins, so that an older list never replaces a newer one.
    pub(crate) fn note_removed(&self, current: impl FnOnce() -> RemovedNodes) -> io::Result<()> {
        self.note(key::REMOVED, current)
    }

    /// Stores the removed nodes that other managers reported, in the same way.
    pub(crate) fn note_reported(&self, current: impl FnOnce() -> RemovedNodes) -> io::Result<()> {
        self.note(key::REPORTED, current)
    }

    fn note(&self, name: &str, current: impl FnOnce() -> RemovedNodes) -> io::Result<()> {
        let _alone = self.noting_removed.lock();
        self.put_meta(name, &current())
    }

    /// Encrypts and decrypts the values.
    pub(crate) fn sealer(&self) -> &Sealer {
        &self.sealer
    }

    /// Adds this file's name to an error.
    pub(crate) fn damaged(&self, source: io::Error) -> StateError {
        StateError::Value {
            path: self.path.clone(),
            source,
        }
    }

    /// Begins to read: the database as it is now, and the keys that its values are encrypted with.
    /// Keys that are deleted meanwhile are held for this read.
    fn begin_read(&self) -> io::Result<(ReadTransaction, Arc<Keys>)> {
        loop {
            let keys = self.sealer.keys();
            let txn = self.database.begin_read().map_err(io::Error::other)?;
            // Otherwise the keys changed in between, and the values may need either.
            if Arc::ptr_eq(&keys, &self.sealer.keys()) {
                return Ok((txn, keys));
            }
        }
    }

    /// Reads a value of the table `meta`.
    pub(crate) fn meta<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let (txn, keys) = self.begin_read()?;
        let table = txn.open_table(META).map_err(io::Error::other)?;
        let Some(sealed) = table.get(name).map_err(io::Error::other)? else {
            return Ok(None);
        };
        let context = meta_context(name);
        let plain = keys.unseal(&context, sealed.value())?;
        decode(&plain)
            .map(Some)
            .map_err(|error| with_record_name(&context, &error))
    }

    /// Writes a value of the table `meta` and syncs it.
    pub(crate) fn put_meta<T: Serialize>(&self, name: &str, value: &T) -> io::Result<()> {
        let keys = self.sealer.keys(); // held until the value is on disk
        let sealed = keys.seal(&meta_context(name), &encode(value)?)?;
        self.write(|_, meta| put(meta, name, &sealed))
    }

    /// Replaces the whole state by a snapshot, with an empty log after it, in one transaction. The
    /// list of removed nodes is then the snapshot's, because the managers that reported others no
    /// longer belong to this cluster.
    pub(crate) fn replace(
        &self,
        member: &ThisMember,
        vote: &Vote,
        snapshot: &Stored,
    ) -> io::Result<()> {
        let keys = self.sealer.keys(); // held until the values are on disk
        let values = [
            (key::MEMBER, encode(member)?),
            (key::VOTE, encode(vote)?),
            (key::PURGED, encode(&snapshot.meta.last_log_id)?),
            (key::SNAPSHOTS, encode(&[snapshot])?),
        ];
        self.write(|log, meta| {
            for (name, value) in values {
                put(meta, name, &keys.seal(&meta_context(name), &value)?)?;
            }
            for name in [key::REMOVED, key::REPORTED] {
                meta.remove(name).map_err(io::Error::other)?;
            }
            log.retain(|_, _| false).map_err(io::Error::other)
        })
    }

    /// Reads the entries from `start` up to but not including `end`.
    pub(crate) fn entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.flush_journal(end)?;
        let (txn, keys) = self.begin_read()?;
        let table = txn.open_table(LOG).map_err(io::Error::other)?;
        let mut entries = Vec::new();
        for item in table.range(start..end).map_err(io::Error::other)? {
            let (index, sealed) = item.map_err(io::Error::other)?;
            let entry = open_entry(&keys, index.value(), sealed.value())?;
            let before = entries.last().map(|before: &Entry| before.log_id.index);
            if before.is_some_and(|before| before + 1 != index.value()) {
                return Err(hole(before.unwrap_or_default() + 1));
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Reads the last entry.
    pub(crate) fn last_entry(&self) -> io::Result<Option<Entry>> {
        self.flush_journal(u64::MAX)?;
        let (txn, keys) = self.begin_read()?;
        let table = txn.open_table(LOG).map_err(io::Error::other)?;
        let last = table.last().map_err(io::Error::other)?;
        last.map(|(index, sealed)| open_entry(&keys, index.value(), sealed.value()))
            .transpose()
    }

    /// Calls `each` for every index of the log with the entry or an error.
    fn each_entry(&self, mut each: impl FnMut(u64, io::Result<Entry>)) -> io::Result<()> {
        self.flush_journal(u64::MAX)?;
        let (txn, keys) = self.begin_read()?;
        let table = txn.open_table(LOG).map_err(io::Error::other)?;
        for item in table.iter().map_err(io::Error::other)? {
            let (index, sealed) = item.map_err(io::Error::other)?;
            each(
                index.value(),
                open_entry(&keys, index.value(), sealed.value()),
            );
        }
        Ok(())
    }

    /// Appends entries and syncs them. Returns their lengths on disk.
    pub(crate) fn append(&self, entries: &[Entry]) -> io::Result<Vec<usize>> {
        let keys = self.sealer.keys();
        let seal = |entry: &Entry| {
            let index = entry.log_id.index;
            Ok((index, keys.seal(&log_context(index), &encode(entry)?)?))
        };
        let sealed = entries.iter().map(seal).collect::<io::Result<Vec<_>>>()?;
        let mut journal = self.journal();
        // The first release does not read the journal, and a host may return to it until the level
        // rises.
        if journal.device.is_none() && self.sealer.level() > feature_level::FIRST {
            if !journal.entries().is_empty() {
                self.commit(&mut journal, |_, _| Ok(()))?;
            }
            journal.open_device(self.dir())?;
        }
        if !journal.append(&sealed)? {
            self.commit(&mut journal, |log, _| put_all(log, &sealed))?;
        }
        Ok(sealed.iter().map(|(_, value)| value.len()).collect())
    }

    /// Deletes the entries from `start` on and syncs.
    pub(crate) fn truncate(&self, start: u64) -> io::Result<()> {
        self.write(|log, _| {
            log.retain_in(start.., |_, _| false)
                .map_err(io::Error::other)
        })
    }

    /// Deletes the entries up to and including `last` and records that, in one transaction.
    pub(crate) fn purge<T: Serialize>(&self, last: u64, log_id: &T) -> io::Result<()> {
        let keys = self.sealer.keys();
        let sealed = keys.seal(&meta_context(key::PURGED), &encode(log_id)?)?;
        self.write(|log, meta| {
            log.retain_in(..=last, |_, _| false)
                .map_err(io::Error::other)?;
            put(meta, key::PURGED, &sealed)
        })
    }

    /// Changes the tables in one transaction and syncs it. After an error nothing is changed.
    fn write<T>(
        &self,
        change: impl FnOnce(&mut Table<'_, u64>, &mut Table<'_, &'static str>) -> io::Result<T>,
    ) -> io::Result<T> {
        self.commit(&mut self.journal(), change)
    }

    /// The same. The transaction takes over the entries of the journal first.
    fn commit<T>(
        &self,
        journal: &mut Journal,
        change: impl FnOnce(&mut Table<'_, u64>, &mut Table<'_, &'static str>) -> io::Result<T>,
    ) -> io::Result<T> {
        let txn = self.database.begin_write().map_err(io::Error::other)?;
        let mut log = txn.open_table(LOG).map_err(io::Error::other)?;
        let mut meta = txn.open_table(META).map_err(io::Error::other)?;
        let epoch = journal.begin_checkpoint();
        if let Some(epoch) = epoch {
            put_all(&mut log, journal.entries())?;
            let mut table = txn.open_table(EPOCH).map_err(io::Error::other)?;
            table.insert((), epoch).map_err(io::Error::other)?;
        }
        let changed = change(&mut log, &mut meta)?;
        drop((log, meta));
        txn.commit().map_err(io::Error::other)?;
        if let Some(epoch) = epoch {
            journal.end_checkpoint(epoch);
        }
        Ok(changed)
    }
}

/// Reads the journal that belongs to a database.
fn read_journal(database: &Database, dir: &Path) -> io::Result<Journal> {
    let txn = database.begin_read().map_err(io::Error::other)?;
    let epoch = match txn.open_table(EPOCH) {
        Err(redb::TableError::TableDoesNotExist(_)) => None,
        table => (table.map_err(io::Error::other)?.get_owned(())).map_err(io::Error::other)?,
    };
    epoch.map_or_else(
        || Ok(Journal::default()),
        |epoch| Journal::read_file(epoch.value(), dir),
    )
}

fn put_all(log: &mut Table<'_, u64>, entries: &[journal::Sealed]) -> io::Result<()> {
    let mut entries = entries.iter();
    entries.try_for_each(|(index, sealed)| put(log, index, sealed))
}

/// Decrypts an entry. Fails if the value was not stored at this index.
fn open_entry(keys: &Keys, index: u64, sealed: &[u8]) -> io::Result<Entry> {
    let context = log_context(index);
    let plain = keys.unseal(&context, sealed)?;
    decode(&plain).map_err(|error| with_record_name(&context, &error))
}

/// A table with encrypted values, open for writing.
type Table<'txn, K> = redb::Table<'txn, K, &'static [u8]>;

/// Writes an encrypted value.
fn put<'k, K: redb::Key + 'static>(
    table: &mut Table<'_, K>,
    key: impl std::borrow::Borrow<K::SelfType<'k>>,
    sealed: &[u8],
) -> io::Result<()> {
    table.insert(key, sealed).map_err(io::Error::other)?;
    Ok(())
}

/// Runs a blocking database operation outside the runtime's own threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}

fn meta_context(name: &str) -> String {
    format!("meta/{name}")
}

fn log_context(index: u64) -> String {
    format!("log/{index}")
}

fn hole(index: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{} is missing", log_context(index)),
    )
}

/// Adds the name of the record to an error.
fn with_record_name(context: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{context}: {error}"))
}

/// A builder of databases that bounds their cache.
fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn make_tables(database: &Database) -> io::Result<()> {
    let txn = database.begin_write().map_err(io::Error::other)?;
    txn.open_table(LOG).map_err(io::Error::other)?;
    txn.open_table(META).map_err(io::Error::other)?;
    txn.commit().map_err(io::Error::other)
}
