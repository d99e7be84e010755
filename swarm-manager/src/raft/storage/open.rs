//! Opening, creating and deleting a state directory.

use std::{fs, io, path::Path, sync::Arc};

use redb::Database;
use swarm_model::autolock::SecretKey;

use super::{
    DirLock, FILE, StateDb, StateError, builder,
    integrity::{IntegrityReport, check_integrity, redundant_snapshots},
    journal::JOURNAL_FILE,
    make_tables,
    reserve::ReservingFile,
    seal::{KEY_FILE, Sealer},
    snapshot::SnapshotDir,
};

/// Name of the database while it is being created, so that a crash cannot leave a half-created one.
const NEW_FILE: &str = "raft.redb.new";

impl StateDb {
    /// Whether `dir` contains a state.
    pub(crate) fn exists(dir: &Path) -> Result<bool, StateError> {
        let there = dir.join(FILE).try_exists();
        there.map_err(StateError::directory(dir))
    }

    /// Deletes the state in `dir`, including its key.
    pub(crate) fn remove(dir: &Path) -> Result<(), StateError> {
        let failed = StateError::directory(dir);
        // The database is deleted first. Without it, the remaining files are unused, and the next
        // init removes them.
        for name in [FILE, NEW_FILE, JOURNAL_FILE, KEY_FILE] {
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

    /// Opens the state in `dir` with the unlock key, if it is locked, or creates one. An existing
    /// state is checked completely before anything is written to it.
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
            IntegrityReport::default()
        } else {
            check_integrity(dir, &sealer)
        };
        let redundant = redundant_snapshots::redundant(&found);
        if let (None, Some(problem)) = (&redundant, found.problems.first()) {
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
        redundant_snapshots::set_aside(&db, &redundant.unwrap_or_default())
            .and_then(|()| db.forget_unused_snapshots())
            .map_err(|error| db.damaged(error))?;
        Ok(db)
    }

    fn forget_unused_snapshots(&self) -> io::Result<()> {
        let all = self.snapshots()?;
        let files: Vec<_> = all.iter().map(|stored| &stored.file).collect();
        self.snapshots.remove_others(&files);
        Ok(())
    }
}

fn open(path: &Path) -> Result<Database, StateError> {
    ReservingFile::open(path)
        .and_then(|file| builder().create_with_backend(file))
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
