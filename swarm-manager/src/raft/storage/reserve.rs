//! A redb backend that allocates disk blocks ahead of the database's writes. On a full disk the
//! manager can then still restart, and commit the removal of the service that has filled it.
//!
//! The blocks belong to the database's own file (fallocate(2), `FALLOC_FL_KEEP_SIZE`). A ballast
//! file would not do: what its removal frees goes to the container that fills the disk, or to the
//! blocks that ext4 reserves for root.

use std::{fs::File, ops::Bound, path::Path};

use nix::{
    fcntl::{FallocateFlags, fallocate},
    sys::statvfs::fstatvfs,
};
use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, DatabaseError, StorageBackend, backends::FileBackend};

/// The least and the most that is allocated beyond the database's end. In between it is the
/// database's length, because redb grows by doubling.
const MIN_RESERVE: u64 = 8 << 20;
const MAX_RESERVE: u64 = 64 << 20;
const ZEROS: [u8; 4096] = [0; 4096];

#[derive(Debug)]
pub(super) struct ReservingFile {
    backend: FileBackend,
    file: File,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The length that redb has set. On a full disk the file may be longer, as it is after a crash
    /// between a commit and its truncation.
    len: u64,
    /// The disk had no room for the whole reserve.
    is_short: bool,
}

impl ReservingFile {
    /// Creates the file if there is none.
    pub(super) fn open(path: &Path) -> Result<Self, DatabaseError> {
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.open(path)?;
        let len = file.metadata()?.len();
        Ok(Self {
            backend: FileBackend::new(file.try_clone()?),
            file,
            state: Mutex::new(State {
                len,
                is_short: true,
            }),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Whether the disk has room for the reserve of a database of this length, and as much again.
    fn has_room(&self, len: u64) -> bool {
        fstatvfs(&self.file).is_ok_and(|disk| {
            disk.blocks_available().saturating_mul(disk.fragment_size()) >= 2 * reserve(len)
        })
    }

    /// A failure only leaves the reserve as it was. Not every file system has this call.
    fn allocate(&self, state: &mut State) {
        state.is_short = !self.has_room(state.len);
        let end = (state.len + reserve(state.len)).cast_signed();
        if !state.is_short
            && let Err(error) = fallocate(&self.file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, end)
        {
            tracing::debug!(%error, "cannot reserve disk space for the database");
        }
    }
}

fn reserve(len: u64) -> u64 {
    len.clamp(MIN_RESERVE, MAX_RESERVE)
}

impl StorageBackend for ReservingFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.state();
        let on_disk = self.backend.len()?;
        // What was not truncated earlier has to read as zeros now. redb's lengths are whole pages.
        for offset in (state.len..len.min(on_disk)).step_by(ZEROS.len()) {
            self.backend.write(offset, &ZEROS)?;
        }
        // A truncation frees the reserve, too.
        if len > on_disk || (len < on_disk && self.has_room(len)) {
            self.backend.set_len(len)?;
        }
        state.len = len;
        self.allocate(&mut state);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.state();
        if state.is_short {
            self.allocate(&mut state);
        }
        drop(state);
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.backend.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt as _};

    use nix::{
        mount::{MntFlags, MsFlags, mount, umount2},
        sched::{CloneFlags, unshare},
    };

    use super::*;
    use crate::raft::storage::{StateDb, database_file, tests::fixture};

    /// Runs a test on a small disk, in a mount namespace that ends with the thread. The test gets
    /// the directory, and a function that takes all free space.
    fn on_small_disk(test: impl FnOnce(&Path, &dyn Fn())) {
        let (none, tmpfs) = (None::<&str>, Some("tmpfs"));
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
        let dir = tempfile::tempdir().unwrap();
        mount(tmpfs, dir.path(), tmpfs, MsFlags::empty(), Some("size=40m")).unwrap();
        let filler = File::create(dir.path().join("filler")).unwrap();
        test(dir.path(), &|| {
            drop(std::io::copy(&mut std::io::repeat(1), &mut &filler));
        });
        umount2(dir.path(), MntFlags::MNT_DETACH).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn on_a_full_disk_the_file_keeps_its_blocks_and_grows_with_zeros() {
        on_small_disk(|dir, fill| {
            let file = ReservingFile::open(&dir.join("file")).unwrap();
            file.set_len(8192).unwrap();
            file.write(4096, &[7]).unwrap();
            fill();
            file.set_len(4096).unwrap();
            assert_eq!(file.len().unwrap(), 4096);
            fill();
            file.set_len(MIN_RESERVE).unwrap();
            file.write(MIN_RESERVE - 1, &[7]).unwrap();
            let mut byte = [1];
            file.read(4096, &mut byte).unwrap();
            assert_eq!(byte, [0]);
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn on_a_full_disk_the_state_grows_shrinks_and_is_opened_again() {
        on_small_disk(|dir, fill| {
            drop(StateDb::open(dir).unwrap());
            let blocks = || fs::metadata(database_file(dir)).unwrap().blocks();
            let reserved = blocks();
            for count in [4000, 10, 2000] {
                fill();
                let db = StateDb::open(dir).unwrap();
                let entries: Vec<_> = (0..count).map(fixture::entry).collect();
                db.append(&entries).unwrap();
                assert_eq!(db.entries(0, u64::MAX).unwrap().len(), entries.len());
                db.truncate(0).unwrap();
            }
            assert_eq!(blocks(), reserved);
        });
    }
}
