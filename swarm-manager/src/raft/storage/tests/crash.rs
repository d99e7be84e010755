//! Tests with a crash at every write and every sync. One kind of crash is SIGKILL, with a real
//! file. The other is a loss of power, with a simulated disk that loses or tears writes that were
//! not synced. Afterwards everything that was acknowledged must be present, the interrupted step
//! must be complete or absent, and the log must have no gap.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use redb::{
    BackendError, Database, StorageBackend, backends::FileBackend, backends::InMemoryBackend,
};

use super::fixture::{Expected, after, carry_out, observe, open_with_journal, steps};
use crate::raft::storage::{
    StateDb, database_file,
    integrity::check_integrity,
    journal::{self, Device, JOURNAL_FILE},
    seal::Sealer,
};

/// A simulated disk with a volatile cache.
#[derive(Debug)]
struct Disk {
    /// The content that reads return.
    current: Vec<u8>,
    /// The content that survives a loss of power.
    durable: Vec<u8>,
    /// Writes since the last sync.
    pending: Vec<(usize, Vec<u8>)>,
    /// Of all disks of the machine together.
    operations: Arc<AtomicUsize>,
    fails_at: usize,
}

impl Disk {
    /// Counts an operation. All operations fail from the chosen one on.
    fn tick(&mut self) -> io::Result<()> {
        if self.operations.fetch_add(1, Ordering::SeqCst) >= self.fails_at {
            return Err(io::Error::other("no power"));
        }
        Ok(())
    }

    /// The content after a loss of power: of the writes that were not synced, some are complete,
    /// some are missing and some are partial.
    fn after_power_loss(&self, seed: u64) -> Vec<u8> {
        let mut image = self.durable.clone();
        image.resize(self.current.len().max(image.len()), 0);
        let mut state = seed;
        for (offset, data) in &self.pending {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let arrived = match (seed, state >> 62) {
                (0, _) => 0,
                (1, _) | (_, 0) => data.len(),
                (_, 1) => 0,
                // partial, up to the end of a sector
                _ => (usize::try_from(state >> 33).unwrap() % data.len().max(1)) & !511,
            };
            if *offset + arrived <= image.len() {
                image[*offset..*offset + arrived].copy_from_slice(&data[..arrived]);
            }
        }
        image
    }
}

#[derive(Clone, Debug)]
struct Volatile(Arc<Mutex<Disk>>);

impl StorageBackend for Volatile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let disk = self.0.lock();
        let start = usize::try_from(offset).unwrap();
        let end = start + out.len();
        let found = disk.current.get(start..end);
        out.copy_from_slice(found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut disk = self.0.lock();
        disk.tick()?;
        disk.current.resize(usize::try_from(len).unwrap(), 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut disk = self.0.lock();
        disk.tick()?;
        disk.durable = disk.current.clone();
        disk.pending.clear();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut disk = self.0.lock();
        let alive = disk.tick();
        let start = usize::try_from(offset).unwrap();
        if disk.operations.load(Ordering::SeqCst) <= disk.fails_at.saturating_add(1) {
            disk.pending.push((start, data.to_vec())); // the interrupted write may have reached the disk
        }
        alive?;
        let end = start + data.len();
        if disk.current.len() < end {
            disk.current.resize(end, 0);
        }
        disk.current[start..end].copy_from_slice(data);
        Ok(())
    }
}

impl Device for Volatile {
    fn store(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(offset, bytes)?;
        Ok(self.sync_data()?)
    }
}

/// Executes all steps on disks that fail at one operation. Returns the disks of the database and of
/// the journal, the acknowledged state, and the state that the interrupted step would have given.
fn run_until_failure(
    dir: &Path,
    sealer: &Sealer,
    image: &[u8],
    fails_at: usize,
) -> ([Volatile; 2], Expected, Option<Expected>) {
    let operations = Arc::default();
    let disk = [image, &vec![0; journal::SIZE]].map(|image| {
        Volatile(Arc::new(Mutex::new(Disk {
            current: image.to_vec(),
            durable: image.to_vec(),
            pending: Vec::new(),
            operations: Arc::clone(&operations),
            fails_at,
        })))
    });
    let mut acknowledged = Expected::default();
    let database = Database::builder().create_with_backend(disk[0].clone());
    let Ok(database) = database else {
        return (disk, acknowledged, None);
    };
    let db = StateDb::of(database, dir, sealer.clone()).unwrap();
    db.journal().device = Some(Box::new(disk[1].clone()));
    for step in steps() {
        let next = after(&acknowledged, &step);
        if carry_out(&db, &step, &next).is_err() {
            return (disk, acknowledged, Some(next));
        }
        acknowledged = next;
    }
    (disk, acknowledged, None)
}

/// Compares which entries exist. Their content has random parts.
fn same(found: &Expected, wanted: &Expected) -> bool {
    found.outline() == wanted.outline()
}

/// The file of an empty database.
fn fresh(dir: &Path) -> Vec<u8> {
    drop(StateDb::open(dir).unwrap());
    fs::read(database_file(dir)).unwrap()
}

#[test]
fn power_loss_at_every_write_and_sync_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let image = fresh(dir.path());
    let sealer = Sealer::open(dir.path(), false, None).unwrap();
    let (disk, _, rest) = run_until_failure(dir.path(), &sealer, &image, usize::MAX);
    assert_eq!(rest, None);
    let operations = disk[0].0.lock().operations.load(Ordering::SeqCst);
    let is_used = |disk: &Volatile| disk.0.lock().durable.iter().any(|byte| *byte != 0);
    assert!(disk.iter().all(is_used));
    assert!(operations > 60, "{operations}");
    for fails_at in 0..operations {
        let (disk, acknowledged, in_flight) =
            run_until_failure(dir.path(), &sealer, &image, fails_at);
        for seed in 0..5 {
            let [image, records] =
                (disk.each_ref()).map(|disk| disk.0.lock().after_power_loss(seed));
            fs::write(dir.path().join(JOURNAL_FILE), records).unwrap();
            let backend = InMemoryBackend::new();
            backend.set_len(image.len() as u64).unwrap();
            backend.write(0, &image).unwrap();
            let database = Database::builder().create_with_backend(backend);
            let database = database.unwrap_or_else(|error| {
                panic!("operation {fails_at}, seed {seed}: {error}");
            });
            let db = StateDb::of(database, dir.path(), sealer.clone()).unwrap();
            let found = observe(&db).unwrap();
            let whole = same(&found, &acknowledged)
                || in_flight.as_ref().is_some_and(|next| same(&found, next));
            assert!(
                whole,
                "operation {fails_at}, seed {seed}: {found:?} is neither {acknowledged:?} nor {in_flight:?}"
            );
        }
    }
}

/// A file that kills the process at one operation.
#[derive(Debug)]
struct KillingBackend {
    file: FileBackend,
    operations: AtomicUsize,
    fatal: usize,
}

impl KillingBackend {
    fn tick(&self) {
        if self.operations.fetch_add(1, Ordering::SeqCst) == self.fatal {
            let own = nix::unistd::getpid();
            nix::sys::signal::kill(own, nix::sys::signal::Signal::SIGKILL).unwrap();
        }
    }
}

impl StorageBackend for KillingBackend {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.tick();
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.tick(); // before the sync, the file has the writes, but none is acknowledged
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.tick();
        // written in two halves, so that a kill can also leave a partial write
        let (first, second) = data.split_at(data.len() / 2);
        self.file.write(offset, first)?;
        self.tick();
        self.file.write(offset + first.len() as u64, second)
    }
}

const CHILD_DIR: &str = "SWARM_CRASH_DIR";
const CHILD_FATAL: &str = "SWARM_CRASH_AT";
const ALONE: &str = "SWARM_CRASH_ALONE";

/// Runs in the process that is killed. Executes all steps and records each one that was
/// acknowledged.
#[test]
fn crash_child() {
    let Ok(dir) = std::env::var(CHILD_DIR) else {
        return; // only runs as a child process of the test below
    };
    let dir = Path::new(&dir);
    let fatal = std::env::var(CHILD_FATAL).unwrap().parse().unwrap();
    let sealer = Sealer::open(dir, false, None).unwrap();
    let file = fs::File::options()
        .read(true)
        .write(true)
        .open(database_file(dir))
        .unwrap();
    let backend = KillingBackend {
        file: FileBackend::new(file),
        operations: AtomicUsize::new(0),
        fatal,
    };
    let database = Database::builder().create_with_backend(backend).unwrap();
    let db = StateDb::of(database, dir, sealer).unwrap();
    let mut acknowledged = fs::File::create(dir.join("acknowledged")).unwrap();
    let mut expected = Expected::default();
    for step in steps() {
        expected = after(&expected, &step);
        carry_out(&db, &step, &expected).unwrap();
        acknowledged.write_all(b"x").unwrap();
    }
}

/// Runs the test below in a separate process. A child process has copies of all open files while it
/// starts, so other tests in the same process would find their state directories locked.
#[test]
fn sigkill_at_every_write_and_sync_loses_nothing_acknowledged() {
    let alone = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "raft::storage::tests::crash::sigkill_at_every_operation",
        ])
        .env(ALONE, "1")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&alone.stdout);
    assert!(alone.status.success(), "{printed}");
}

#[test]
fn sigkill_at_every_operation() {
    if std::env::var_os(ALONE).is_none() {
        return; // only runs as a child process of the test above
    }
    let mut killed = 0;
    for fatal in 0.. {
        let dir = tempfile::tempdir().unwrap();
        drop(open_with_journal(dir.path()));
        let child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "raft::storage::tests::crash::crash_child",
                "--nocapture",
            ])
            .env(CHILD_DIR, dir.path())
            .env(CHILD_FATAL, fatal.to_string())
            .output()
            .unwrap();
        let acknowledged = fs::read(dir.path().join("acknowledged")).unwrap_or_default();
        let mut wanted = Expected::default();
        for step in steps().iter().take(acknowledged.len()) {
            wanted = after(&wanted, step);
        }
        let next = steps()
            .get(acknowledged.len())
            .map(|step| after(&wanted, step));
        let sealer = Sealer::open(dir.path(), false, None).unwrap();
        let problems = check_integrity(dir.path(), &sealer).problems;
        assert_eq!(problems, [], "operation {fatal}");
        let db = StateDb::open(dir.path()).unwrap();
        let found = observe(&db).unwrap();
        let whole = same(&found, &wanted) || next.is_some_and(|next| same(&found, &next));
        assert!(
            whole,
            "operation {fatal}: {found:?}, acknowledged {wanted:?}"
        );
        let files = fs::read_dir(dir.path().join("snapshots")).map_or(0, Iterator::count);
        assert!(files <= 1, "unused files remain: {files}");
        if child.status.success() {
            break; // all steps were completed
        }
        killed += 1;
    }
    assert!(killed > 60, "{killed}");
}
