//! The integrity check of a state directory. It decrypts every record and reads every snapshot, and
//! changes nothing. A manager starts only if there are no problems; `recover` lists them.

mod copy_on_write;
pub(crate) mod redundant_snapshots;

use std::{
    fmt, io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use redb::Database;

use self::copy_on_write::CopyOnWrite;
use super::{FILE, StateDb, ThisMember, builder, key, make_tables, seal::Sealer, snapshot::Stored};
use crate::raft::types::{LogId, Vote};

/// Advice that most problems have in common.
const JOIN_AGAIN: &str = "if other managers are alive, remove the state directory and join again";

/// A record or file on disk that differs from what was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    /// The damaged file.
    pub(crate) file: PathBuf,
    /// The damaged record, and what is wrong with it.
    pub(crate) what: String,
    /// Advice for the operator.
    pub(crate) remedy: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.file.display(), self.what, self.remedy)
    }
}

/// The content of a state directory.
#[derive(Debug, Default)]
pub(crate) struct IntegrityReport {
    pub(crate) member: Option<ThisMember>,
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    /// Index of the first and the last entry.
    pub(crate) log: Option<(u64, u64)>,
    /// The last readable entry.
    pub(crate) last: Option<LogId>,
    /// Entries that cannot be used: they are damaged, or follow a missing one.
    pub(crate) bad_entries: Vec<u64>,
    /// The snapshots, the newest first, each with its problem if it has one.
    pub(crate) snapshots: Vec<(Stored, Option<String>)>,
    pub(crate) problems: Vec<Problem>,
    /// Whether the database as a whole could be opened, so that single records may be repaired.
    pub(crate) readable: bool,
}

/// Inspects the state in `dir`.
pub(crate) fn check_integrity(dir: &Path, sealer: &Sealer) -> IntegrityReport {
    let mut found = IntegrityReport::default();
    let file = dir.join(FILE);
    let checked = read_only(dir, sealer, |db| check_records(db, &file, &mut found));
    if let Err(error) = checked {
        found.readable = false;
        found.problems.push(Problem {
            file,
            what: error.to_string(),
            remedy: format!("it cannot be repaired in place: {JOIN_AGAIN}"),
        });
    }
    found
}

/// Reads from the state in `dir` without changing it.
pub(crate) fn read_only<T>(
    dir: &Path,
    sealer: &Sealer,
    read: impl FnOnce(&StateDb) -> io::Result<T>,
) -> io::Result<T> {
    catch_panic(|| {
        let db = StateDb::of(open_layer(&dir.join(FILE))?, dir, sealer.clone())?;
        read(&db)
    })
}

/// Turns panics into errors. redb panics on some kinds of damage.
fn catch_panic<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(done) => done,
        Err(_panic) => Err(damaged("the pages of the database are inconsistent")),
    }
}

fn damaged(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

/// Opens the database without changing its file, and checks all pages.
fn open_layer(file: &Path) -> io::Result<Database> {
    // redb would make a new database of it. Ours get their name only when they are complete.
    if file.metadata()?.len() == 0 {
        return Err(damaged("the file is empty"));
    }
    let overlay = CopyOnWrite::open(file)?;
    let mut database = builder()
        .create_with_backend(overlay)
        .map_err(|error| damaged(error.to_string()))?;
    let is_intact = database
        .check_integrity()
        .map_err(|error| damaged(error.to_string()))?;
    if !is_intact {
        return Err(damaged("the checksums of some database pages are wrong"));
    }
    make_tables(&database)?;
    Ok(database)
}

fn check_records(db: &StateDb, file: &Path, found: &mut IntegrityReport) -> io::Result<()> {
    let mut damaged = Vec::new();
    found.readable = true;
    found.member = or_note(db.meta(key::MEMBER), &mut damaged);
    found.vote = or_note(db.meta(key::VOTE), &mut damaged);
    found.purged = or_note(db.meta(key::PURGED), &mut damaged);
    for removed in [db.removed(), db.reported_removals()] {
        or_note(removed, &mut damaged);
    }
    let snapshots = or_note(db.snapshots(), &mut damaged);
    found
        .problems
        .extend(damaged.into_iter().map(|what| Problem {
            file: file.to_owned(),
            what,
            remedy: format!("{JOIN_AGAIN}; if not, swarm-manager recover --force-new-cluster"),
        }));
    check_snapshots(db, snapshots, found);
    check_log(db, file, found)?;
    check_consistency(file, found);
    Ok(())
}

/// The value of a record. If it is damaged, notes that and returns the default.
fn or_note<T: Default>(read: io::Result<T>, damaged: &mut Vec<String>) -> T {
    read.unwrap_or_else(|error| {
        damaged.push(error.to_string());
        T::default()
    })
}

fn check_snapshots(db: &StateDb, all: Vec<Stored>, found: &mut IntegrityReport) {
    for stored in all {
        let read = db
            .snapshot_dir()
            .open(&stored.file)
            .and_then(|data| data.verify());
        let wrong = read.err().map(|error| error.to_string());
        if let Some(what) = &wrong {
            found.problems.push(Problem {
                file: db.snapshot_dir().file_of(&stored.file),
                what: format!("the snapshot of entry {} is damaged: {what}", stored.index()),
                remedy: format!("{JOIN_AGAIN}; if not, swarm-manager recover --repair, which uses an older snapshot if one is kept and the log reaches back to it"),
            });
        }
        found.snapshots.push((stored, wrong));
    }
}

fn check_log(db: &StateDb, file: &Path, found: &mut IntegrityReport) -> io::Result<()> {
    let mut expected = Some(found.purged.map_or(0, |id| id.index + 1));
    let mut wrong: Vec<String> = Vec::new();
    let (log, last, bad) = (&mut found.log, &mut found.last, &mut found.bad_entries);
    db.each_entry(|index, entry| {
        *log = Some(log.map_or((index, index), |(first, _)| (first, index)));
        if bad.is_empty() && expected.is_some_and(|expected| expected != index) {
            let missing = expected.unwrap_or_default();
            wrong.push(format!("log/{missing} is missing"));
            bad.push(missing);
        }
        expected = Some(index + 1);
        match entry {
            Ok(entry) if entry.log_id.index != index => {
                wrong.push(format!("log/{index} holds entry {}", entry.log_id.index));
                bad.push(index);
            }
            Ok(entry) if bad.is_empty() => *last = Some(entry.log_id),
            Ok(_) => bad.push(index),
            Err(error) => {
                wrong.push(error.to_string());
                bad.push(index);
            }
        }
    })?;
    let remedy = format!(
        "{JOIN_AGAIN}; if this is the only manager, swarm-manager recover --repair drops entries that a snapshot holds too, --truncate-corrupt-tail drops the rest of the log from the damaged entry on"
    );
    found.problems.extend(wrong.into_iter().map(|what| Problem {
        file: file.to_owned(),
        what,
        remedy: remedy.clone(),
    }));
    Ok(())
}

/// Checks conditions between the records.
fn check_consistency(file: &Path, found: &mut IntegrityReport) {
    let mut wrong = Vec::new();
    let purged = found.purged.map(|id| id.index);
    let newest = found.snapshots.first().map(|(stored, _)| stored.index());
    if purged.is_some() && newest < purged {
        wrong.push(format!(
            "the log begins behind entry {}, which no snapshot holds",
            purged.unwrap_or_default()
        ));
    }
    let written = found.log.is_some() || newest.is_some();
    let unreadable = found.problems.iter().any(|p| p.what.starts_with("meta/"));
    if found.member.is_none() && written && !unreadable {
        wrong.push("meta/member is missing, although there is a log".to_owned());
    }
    found.problems.extend(wrong.into_iter().map(|what| Problem {
        file: file.to_owned(),
        what,
        remedy: JOIN_AGAIN.to_owned(),
    }));
}
