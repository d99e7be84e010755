//! The write-ahead journal: a file of fixed size with the newest log entries. A database commit
//! writes pages in several places, which takes four times as long as one block here. So an append
//! goes only here, and the next database transaction checkpoints the entries.
//!
//! That transaction also stores the next *epoch*, a counter. Records of earlier epochs are stale,
//! so the file need not be cleared, and a crash leaves each entry either here or in the database. A
//! record of a later epoch shows that the database has lost a commit.

mod record;

use std::{
    fmt,
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::Path,
};

use record::BLOCK;
pub(super) use record::Sealed;

/// Name of the file in the state directory.
pub(super) const JOURNAL_FILE: &str = "raft.journal";
/// Length of the file. Taking over its 256 records at most delays one append by a few milliseconds.
pub(super) const SIZE: usize = 256 * BLOCK;

/// Where records are written.
pub(super) trait Device: Send + fmt::Debug {
    /// Returns when the bytes would survive a loss of power.
    fn store(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
}

impl Device for File {
    fn store(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)?;
        self.sync_data()
    }
}

/// Opens the file for writing. A new one is filled with zeros, so that no later sync has to write
/// data of the file system.
fn open_file(dir: &Path) -> io::Result<File> {
    let mut options = File::options();
    let file = (options.write(true).create(true).truncate(false)).open(dir.join(JOURNAL_FILE))?;
    if file.metadata()?.len() < SIZE as u64 {
        for offset in (0..SIZE).step_by(BLOCK) {
            file.write_all_at(&[0; BLOCK], offset as u64)?;
        }
    }
    file.sync_all()?;
    File::open(dir)?.sync_all()?;
    Ok(file)
}

/// The entries that the database does not have yet.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// `None` until the first append.
    pub(super) device: Option<Box<dyn Device>>,
    /// The last one that was committed.
    epoch: Option<u64>,
    /// Whether a write has failed since. Nothing is appended then.
    is_in_doubt: bool,
    /// Where the next record begins.
    end: usize,
    entries: Vec<Sealed>,
}

impl Journal {
    /// Reads the records of an epoch from the file in `dir`. A corrupt one is skipped. If others
    /// follow it, the log has a gap, which the integrity check reports. A corrupt last record
    /// cannot be distinguished from a torn write.
    pub(super) fn read_file(epoch: u64, dir: &Path) -> io::Result<Self> {
        let file = fs::read(dir.join(JOURNAL_FILE)).map_err(|error| unusable(&error))?;
        if file.len() != SIZE {
            return Err(unusable(&format_args!(
                "it has {} of {SIZE} bytes",
                file.len()
            )));
        }
        let mut journal = Self {
            epoch: Some(epoch),
            ..Self::default()
        };
        for offset in (0..file.len()).step_by(BLOCK) {
            let Some((found, entries)) = record::parse(&file[offset..]) else {
                continue;
            };
            if found > epoch {
                return Err(unusable(&"the database lacks a commit that came before it"));
            }
            if found == epoch {
                journal.end = offset + record::encode(epoch, &entries).len();
                journal.entries.extend(entries);
            }
        }
        Ok(journal)
    }

    /// Opens the file for appends. A database without an epoch may have inherited an earlier one's
    /// file, so that is recreated.
    pub(super) fn open_device(&mut self, dir: &Path) -> io::Result<()> {
        if self.epoch.is_none() {
            swarm_disk::remove(&dir.join(JOURNAL_FILE))?;
        }
        self.device = Some(Box::new(open_file(dir)?));
        Ok(())
    }

    /// The entries in the order of their appends.
    pub(super) fn entries(&self) -> &[Sealed] {
        &self.entries
    }

    /// Writes entries and syncs them. Returns `false` if they have to go to the database instead.
    pub(super) fn append(&mut self, entries: &[Sealed]) -> io::Result<bool> {
        let (Some(device), Some(epoch)) = (&self.device, self.epoch) else {
            return Ok(false);
        };
        let record = record::encode(epoch, entries);
        if self.is_in_doubt || self.end + record.len() > SIZE {
            return Ok(false);
        }
        // After an error the record may be on disk or not, and only a new epoch decides that.
        self.is_in_doubt = true;
        device.store(self.end as u64, &record)?;
        self.is_in_doubt = false;
        self.end += record.len();
        self.entries.extend_from_slice(entries);
        Ok(true)
    }

    /// Begins a transaction of the database. Returns the epoch to store, if the transaction has to
    /// take the entries over.
    pub(super) fn begin_checkpoint(&mut self) -> Option<u64> {
        let is_first = self.device.is_some() && self.epoch.is_none();
        if self.entries.is_empty() && !self.is_in_doubt && !is_first {
            return None;
        }
        self.is_in_doubt = true;
        Some(self.epoch.map_or(1, |epoch| epoch + 1))
    }

    /// Notes that the transaction was committed with this epoch.
    pub(super) fn end_checkpoint(&mut self, epoch: u64) {
        (self.epoch, self.end, self.is_in_doubt) = (Some(epoch), 0, false);
        self.entries = Vec::new();
    }

    /// Overwrites the stale records, which may be encrypted with a key that is about to be deleted.
    pub(super) fn erase_stale(&self, dir: &Path) -> io::Result<()> {
        if self.epoch.is_none() {
            return Ok(());
        }
        open_file(dir)?.store(self.end as u64, &vec![0; SIZE - self.end])
    }
}

fn unusable(why: &dyn fmt::Display) -> io::Error {
    let text = format!(
        "{JOURNAL_FILE}, which has the newest entries, cannot be used: {why} (only if no other manager is left, give these entries up: \
         rm -f {JOURNAL_FILE}; truncate -s 1M {JOURNAL_FILE})"
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use swarm_model::feature_level;

    use super::*;
    use crate::raft::storage::{StateDb, database_file, tests::fixture};

    /// A state whose entries up to `count` were appended one by one. The first append stores the
    /// epoch, so it goes to the database.
    fn appended(count: u64) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let db = fixture::open_with_journal(dir.path());
        for index in 0..count {
            db.append(&[fixture::entry(index)]).unwrap();
        }
        dir
    }

    fn count(dir: &Path) -> usize {
        let db = StateDb::open(dir).unwrap();
        db.entries(0, u64::MAX).unwrap().len()
    }

    fn flip(dir: &Path, at: usize) {
        let path = dir.join(JOURNAL_FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    #[test]
    fn more_appends_than_the_file_takes_are_all_kept() {
        assert_eq!(count(appended(600).path()), 600);
    }

    #[test]
    fn entries_that_were_truncated_do_not_return_from_the_file() {
        let dir = appended(9);
        StateDb::open(dir.path()).unwrap().truncate(4).unwrap();
        assert_eq!(count(dir.path()), 4);
    }

    #[test]
    fn a_damaged_record_before_others_is_reported_as_a_gap() {
        for within in [0, 8, 16, 60] {
            let dir = appended(9);
            flip(dir.path(), 3 * BLOCK + within);
            let error = refusal(dir.path());
            assert!(error.contains("log/4 is missing"), "{error}");
        }
    }

    fn refusal(dir: &Path) -> String {
        StateDb::open(dir).unwrap_err().to_string()
    }

    #[test]
    fn a_missing_or_short_file_is_reported_and_one_of_zeros_drops_its_entries() {
        let dir = appended(9);
        let path = dir.path().join(JOURNAL_FILE);
        fs::remove_file(&path).unwrap();
        assert!(refusal(dir.path()).contains("raft.journal"));
        fs::write(&path, []).unwrap();
        assert!(refusal(dir.path()).contains("it has 0 of 1048576 bytes"));
        fs::write(&path, vec![0; SIZE]).unwrap();
        assert_eq!(count(dir.path()), 1);
    }

    /// redb goes back by one commit if the last one is damaged.
    #[test]
    fn a_database_that_is_older_than_the_file_is_reported() {
        let dir = appended(3);
        let path = database_file(dir.path());
        let older = fs::read(&path).unwrap();
        let db = StateDb::open(dir.path()).unwrap();
        for index in 3..9 {
            db.append(&[fixture::entry(index)]).unwrap();
        }
        drop(db);
        fs::write(&path, older).unwrap();
        assert!(refusal(dir.path()).contains("the database lacks a commit"));
    }

    #[test]
    fn void_records_are_erased_and_the_others_stay() {
        let dir = appended(9);
        let db = StateDb::open(dir.path()).unwrap();
        db.append(&[fixture::entry(9)]).unwrap();
        db.erase_stale_records().unwrap();
        drop(db);
        let file = fs::read(dir.path().join(JOURNAL_FILE)).unwrap();
        assert_eq!(file.chunks(BLOCK).filter_map(record::parse).count(), 1);
        assert_eq!(count(dir.path()), 10);
    }

    /// That release does not read the file.
    #[test]
    fn nothing_goes_there_while_the_first_release_may_return() {
        let dir = tempfile::tempdir().unwrap();
        let db = StateDb::open(dir.path()).unwrap();
        assert_eq!(db.sealer().level(), feature_level::FIRST);
        db.append(&[fixture::entry(0)]).unwrap();
        assert!(!dir.path().join(JOURNAL_FILE).exists());
    }
}
