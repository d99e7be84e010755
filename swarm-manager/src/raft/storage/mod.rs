//! The manager's database on disk: one redb file with encrypted values, and a journal for the newest entries of the log. Every write is
//! one transaction or one record of the journal, and is synced before it is acknowledged.

pub(crate) mod integrity;
pub(crate) mod journal;
pub(crate) mod log_store;
pub(crate) mod log_writer;
pub(crate) mod rebuild;
pub(crate) mod reseal;
pub(crate) mod seal;
pub(crate) mod snapshot;
pub(crate) mod tests;

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use redb::{
    Builder, Database, ReadTransaction, ReadableDatabase as _, ReadableTable as _, TableDefinition,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swarm_core::{ca::RemovedNodes, level, lock::SecretKey};

use super::{
    storage::{
        integrity::{Problem, Survey, redundant_snapshots, survey},
        journal::{self, JOURNAL_FILE, Journal},
        seal::{KeyError, Keys, Sealer},
        snapshot::{SnapshotDir, Stored},
    },
    types::{Entry, Member, RaftId, Vote, decode, encode},
};

pub(crate) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// The epoch of the journal.
const EPOCH: TableDefinition<'_, (), u64> = TableDefinition::new("epoch");
/// Name of the database's file in the state directory.
pub(super) const FILE: &str = "raft.redb";
/// Memory for pages of the database. A manager reads its log only for followers that are behind, so more would help nobody; redb's own
/// limit is 1 GiB, and a manager came closer to it every hour.
const CACHE_BYTES: usize = 16 << 20;
/// Name of the database while it is being created, so that a crash cannot leave a half-created one.
const NEW_FILE: &str = "raft.redb.new";

/// Keys of the table `meta`.
pub(crate) mod key {
    pub(crate) const MEMBER: &str = "member";
    pub(crate) const VOTE: &str = "vote";
    pub(crate) const PURGED: &str = "purged";
    pub(crate) const SNAPSHOTS: &str = "snapshots";
    pub(crate) const REMOVED: &str = "removed";
    pub(crate) const TOLD: &str = "told";
}

/// This manager's identity in Raft. Init or join writes it once, before Raft starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ThisMember {
    pub(crate) raft_id: RaftId,
    pub(crate) member: Member,
    /// The address that the manager listens on.
    pub(crate) listen_addr: std::net::SocketAddr,
}

/// Why the state on disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    /// The directory cannot be created or written.
    #[error("state directory {}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    /// A manager or `recover` is using the directory.
    #[error("state directory {}: another process uses it, a running manager or swarm-manager recover", path.display())]
    InUse { path: PathBuf },
    /// The database cannot be opened.
    #[error("{}: {source}", path.display())]
    Database {
        path: PathBuf,
        source: redb::DatabaseError,
    },
    /// The key file is missing or damaged.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A value cannot be read or written.
    #[error("{}: {source}", path.display())]
    Value { path: PathBuf, source: io::Error },
    /// A record on disk differs from what was written. Nothing was changed.
    #[error("{problem}. Nothing was changed. `swarm-manager recover --state-dir {}` shows the whole state and the possible repairs", dir.display())]
    Damaged { dir: PathBuf, problem: Problem },
}

impl StateError {
    /// For `map_err`: an error of the state directory itself.
    pub(crate) fn directory(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Directory {
            path: path.to_owned(),
            source,
        }
    }
}

/// The database's file in a state directory.
pub(crate) fn database_file(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// An open database. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct StateDb {
    pub(super) database: Arc<Database>,
    /// Locked during every write.
    journal: Arc<Mutex<Journal>>,
    pub(super) sealer: Sealer,
    path: PathBuf,
    snapshots: SnapshotDir,
    changing_snapshots: Arc<Mutex<()>>,
    noting_removed: Arc<Mutex<()>>,
    /// Held while the database is open.
    _lock: Option<Arc<DirLock>>,
}

/// The right to use a state directory, which one process at a time can have. It is an advisory lock (flock) on the directory
/// itself. It needs no file and ends with the process.
#[derive(Debug)]
pub(crate) struct DirLock(fs::File);

/// Closing alone would leave the lock with a forked child until that calls exec.
impl Drop for DirLock {
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

impl DirLock {
    pub(crate) fn take(dir: &Path) -> Result<Self, StateError> {
        let failed = StateError::directory(dir);
        let file = fs::File::open(dir).map_err(&failed)?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(fs::TryLockError::WouldBlock) => Err(StateError::InUse {
                path: dir.to_owned(),
            }),
            Err(fs::TryLockError::Error(error)) => Err(failed(error)),
        }
    }
}

impl StateDb {
    /// Whether `dir` contains a state.
    pub(crate) fn exists(dir: &Path) -> Result<bool, StateError> {
        let there = dir.join(FILE).try_exists();
        there.map_err(StateError::directory(dir))
    }

    /// Deletes the state in `dir`, including its key.
    pub(crate) fn remove(dir: &Path) -> Result<(), StateError> {
        let failed = StateError::directory(dir);
        // The database is deleted first. Without it, the remaining files are unused, and the next init removes them.
        for name in [FILE, NEW_FILE, JOURNAL_FILE, super::storage::seal::KEY_FILE] {
            let path = dir.join(name);
            swarm_disk::remove(&path).map_err(|source| StateError::Value { path, source })?;
            sync_dir(dir).map_err(&failed)?; // or the database could reappear after a loss of power, beside a new key
        }
        SnapshotDir::remove_all(dir).map_err(failed)
    }

    /// Opens the state in `dir`, or creates one. The state must not be locked.
    pub(crate) fn open(dir: &Path) -> Result<Self, StateError> {
        Self::unlock(dir, None)
    }

    /// Opens the state in `dir` with the unlock key, if it is locked, or creates one. An existing state is checked completely
    /// before anything is written to it.
    pub(crate) fn unlock(dir: &Path, key: Option<&SecretKey>) -> Result<Self, StateError> {
        fs::create_dir_all(dir).map_err(StateError::directory(dir))?;
        let lock = DirLock::take(dir)?;
        let fresh = !Self::exists(dir)?;
        let sealer = Sealer::open(dir, fresh, key)?;
        Self::open_with(dir, fresh, sealer, lock)
    }

    fn open_with(
        dir: &Path,
        fresh: bool,
        sealer: Sealer,
        lock: DirLock,
    ) -> Result<Self, StateError> {
        let path = dir.join(FILE);
        let found = if fresh {
            Survey::default()
        } else {
            survey(dir, &sealer)
        };
        let spare = redundant_snapshots::spare(&found);
        if let (None, Some(problem)) = (&spare, found.problems.first()) {
            return Err(StateError::Damaged {
                dir: dir.to_owned(),
                problem: problem.clone(),
            });
        }
        let database = if fresh { make(dir)? } else { open(&path)? };
        let opened = Self::of(database, dir, sealer);
        let db = Self {
            _lock: Some(Arc::new(lock)),
            ..opened.map_err(|source| StateError::Value { path, source })?
        };
        redundant_snapshots::set_aside(&db, &spare.unwrap_or_default())
            .and_then(|()| db.forget_unused_snapshots())
            .map_err(|error| db.damaged(error))?;
        Ok(db)
    }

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
            _lock: None,
        })
    }

    pub(super) fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    pub(super) fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes sure that the table `log` has all entries before `end`.
    pub(super) fn take_over_journal(&self, end: u64) -> io::Result<()> {
        let mut journal = self.journal();
        if journal.entries().iter().any(|(index, _)| *index < end) {
            self.commit(&mut journal, |_, _| Ok(()))?;
        }
        Ok(())
    }

    fn forget_unused_snapshots(&self) -> io::Result<()> {
        let all = self.snapshots()?;
        let files: Vec<_> = all.iter().map(|stored| &stored.file).collect();
        self.snapshots.remove_others(&files);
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

    /// Changes the list of valid snapshots and syncs it. Nothing is written if `change` returns `None`. Only one change happens
    /// at a time: openraft may build a snapshot while another one arrives, and neither may overwrite the other's record.
    pub(crate) fn change_snapshots<T>(
        &self,
        change: impl FnOnce(&mut Vec<Stored>) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let _alone = self
            .changing_snapshots
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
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
    pub(crate) fn told_removed(&self) -> io::Result<RemovedNodes> {
        Ok(self.meta(key::TOLD)?.unwrap_or_default())
    }

    /// Stores the removed nodes that this manager knows about, and syncs them. `current` is called when the write begins, so
    /// that an older list never replaces a newer one.
    pub(crate) fn note_removed(&self, current: impl FnOnce() -> RemovedNodes) -> io::Result<()> {
        self.note(key::REMOVED, current)
    }

    /// Stores the removed nodes that other managers reported, in the same way.
    pub(crate) fn note_told(&self, current: impl FnOnce() -> RemovedNodes) -> io::Result<()> {
        self.note(key::TOLD, current)
    }

    fn note(&self, name: &str, current: impl FnOnce() -> RemovedNodes) -> io::Result<()> {
        let _alone = self
            .noting_removed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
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

    /// Begins to read: the database as it is now, and the keys that its values are encrypted with. Keys that are deleted meanwhile are
    /// held for this read.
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
        let place = meta_place(name);
        let plain = keys.unseal(&place, sealed.value())?;
        decode(&plain)
            .map(Some)
            .map_err(|error| of_place(&place, &error))
    }

    /// Writes a value of the table `meta` and syncs it.
    pub(crate) fn put_meta<T: Serialize>(&self, name: &str, value: &T) -> io::Result<()> {
        let keys = self.sealer.keys(); // held until the value is on disk
        let sealed = keys.seal(&meta_place(name), &encode(value)?)?;
        self.write(|_, meta| put(meta, name, &sealed))
    }

    /// Replaces the whole state by a snapshot, with an empty log after it, in one transaction. The list of removed nodes is
    /// then the snapshot's, because the managers that reported others no longer belong to this cluster.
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
                put(meta, name, &keys.seal(&meta_place(name), &value)?)?;
            }
            for name in [key::REMOVED, key::TOLD] {
                meta.remove(name).map_err(io::Error::other)?;
            }
            log.retain(|_, _| false).map_err(io::Error::other)
        })
    }

    /// Reads the entries from `start` up to but not including `end`.
    pub(crate) fn entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.take_over_journal(end)?;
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
        self.take_over_journal(u64::MAX)?;
        let (txn, keys) = self.begin_read()?;
        let table = txn.open_table(LOG).map_err(io::Error::other)?;
        let last = table.last().map_err(io::Error::other)?;
        last.map(|(index, sealed)| open_entry(&keys, index.value(), sealed.value()))
            .transpose()
    }

    /// Calls `each` for every index of the log with the entry or an error.
    pub(super) fn each_entry(
        &self,
        mut each: impl FnMut(u64, io::Result<Entry>),
    ) -> io::Result<()> {
        self.take_over_journal(u64::MAX)?;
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
            Ok((index, keys.seal(&log_place(index), &encode(entry)?)?))
        };
        let sealed = entries.iter().map(seal).collect::<io::Result<Vec<_>>>()?;
        let mut journal = self.journal();
        // The first release does not read the journal, and a host may return to it until the level rises.
        if journal.device.is_none() && self.sealer.level() > level::FIRST {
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
        let sealed = keys.seal(&meta_place(key::PURGED), &encode(log_id)?)?;
        self.write(|log, meta| {
            log.retain_in(..=last, |_, _| false)
                .map_err(io::Error::other)?;
            put(meta, key::PURGED, &sealed)
        })
    }

    /// Changes the tables in one transaction and syncs it. After an error nothing is changed.
    pub(super) fn write<T>(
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
        let epoch = journal.begin_handover();
        if let Some(epoch) = epoch {
            put_all(&mut log, journal.entries())?;
            let mut table = txn.open_table(EPOCH).map_err(io::Error::other)?;
            table.insert((), epoch).map_err(io::Error::other)?;
        }
        let changed = change(&mut log, &mut meta)?;
        drop((log, meta));
        txn.commit().map_err(io::Error::other)?;
        if let Some(epoch) = epoch {
            journal.end_handover(epoch);
        }
        Ok(changed)
    }
}

/// Reads the journal that belongs to a database.
fn read_journal(database: &Database, dir: &Path) -> io::Result<Journal> {
    let txn = database.begin_read().map_err(io::Error::other)?;
    let epoch = match txn.open_table(EPOCH) {
        Err(redb::TableError::TableDoesNotExist(_)) => None,
        table => (table.map_err(io::Error::other)?.get(())).map_err(io::Error::other)?,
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
    let place = log_place(index);
    let plain = keys.unseal(&place, sealed)?;
    decode(&plain).map_err(|error| of_place(&place, &error))
}

/// A table with encrypted values, open for writing.
pub(super) type Table<'txn, K> = redb::Table<'txn, K, &'static [u8]>;

/// Writes an encrypted value.
pub(super) fn put<'k, K: redb::Key + 'static>(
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

pub(super) fn meta_place(name: &str) -> String {
    format!("meta/{name}")
}

pub(super) fn log_place(index: u64) -> String {
    format!("log/{index}")
}

fn hole(index: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{} is missing", log_place(index)),
    )
}

/// Adds the name of the record to an error.
fn of_place(place: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{place}: {error}"))
}

/// A builder of databases that bounds their cache.
pub(super) fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn open(path: &Path) -> Result<Database, StateError> {
    builder()
        .create(path)
        .map_err(|source| StateError::Database {
            path: path.to_owned(),
            source,
        })
}

/// Creates an empty database. A crash leaves either the complete database or none.
fn make(dir: &Path) -> Result<Database, StateError> {
    let (new, path) = (dir.join(NEW_FILE), dir.join(FILE));
    let failed = |source| StateError::Value {
        path: path.clone(),
        source,
    };
    swarm_disk::remove(&new).map_err(failed)?;
    let database = open(&new)?;
    let published = make_tables(&database)
        .and_then(|()| fs::rename(&new, &path))
        .and_then(|()| sync_dir(dir));
    published.map_err(failed)?;
    Ok(database)
}

/// Syncs a directory, so that created, renamed and removed files in it survive a loss of power.
fn sync_dir(dir: &Path) -> io::Result<()> {
    fs::File::open(dir)?.sync_all()
}

pub(super) fn make_tables(database: &Database) -> io::Result<()> {
    let txn = database.begin_write().map_err(io::Error::other)?;
    txn.open_table(LOG).map_err(io::Error::other)?;
    txn.open_table(META).map_err(io::Error::other)?;
    txn.commit().map_err(io::Error::other)
}
