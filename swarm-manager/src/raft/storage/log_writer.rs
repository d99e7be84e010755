//! The thread that writes the log. openraft's core never waits for the disk: it passes entries to
//! this thread, and continues to send heartbeats and replicate while they are synced. Writes keep
//! their order. Appends that wait together share one sync (group commit).

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, mpsc},
    time::Duration,
};

use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard};
use swarm_manager_core::control::SLOW_SYNC;
use tokio::sync::oneshot;

use super::{StateDb, key};
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// Maximal number of entries per sync.
const MAX_BATCH: usize = 4096;
/// Idle time after which a slow disk is measured again.
const PROBE_PAUSE: Duration = Duration::from_secs(5);

type Done = oneshot::Sender<io::Result<()>>;

/// A write for the thread.
enum Job {
    Append(Vec<Entry>, IOFlushed<TypeConfig>),
    Vote(Vote, Done),
    Truncate(u64, Done),
    Purge(LogId),
    /// An empty transaction, which only measures the disk.
    Probe,
}

/// Sends writes to the thread. The thread ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct LogWriter {
    jobs: mpsc::Sender<Job>,
    recent: Recent,
}

/// A cache of the last entries: all that are not synced yet, and some that are. openraft reads each
/// entry twice more, to send it to followers and to apply it.
#[derive(Clone, Debug, Default)]
struct Recent(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    by_index: BTreeMap<u64, Entry>,
    /// Those that are on disk, with their length there, the oldest first.
    synced: VecDeque<(LogId, usize)>,
    /// The sum of these lengths.
    bytes: usize,
    /// The end of the last purge, which may still wait for the disk.
    purged: Option<LogId>,
}

/// How much of the log is kept in memory after it was synced.
const KEPT_BYTES: usize = 1 << 20;

impl Recent {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock()
    }
}

impl Entries {
    /// Notes that entries are on disk, and forgets the oldest if there are too many.
    fn note_synced(&mut self, entries: &[Entry], lengths: &[usize]) {
        for (entry, length) in entries.iter().zip(lengths) {
            self.synced.push_back((entry.log_id, *length));
            self.bytes += length;
        }
        while self.bytes > KEPT_BYTES
            && let Some((log_id, length)) = self.synced.pop_front()
        {
            self.bytes -= length;
            // Another entry may have replaced it meanwhile.
            let kept = self.by_index.get(&log_id.index);
            if kept.is_some_and(|kept| kept.log_id == log_id) {
                self.by_index.remove(&log_id.index);
            }
        }
    }

    /// Forgets the entries that are not wanted.
    fn retain(&mut self, is_wanted: impl Fn(u64) -> bool) {
        self.by_index.retain(|index, _| is_wanted(*index));
        self.synced.retain(|(log_id, _)| is_wanted(log_id.index));
        self.bytes = self.synced.iter().map(|(_, length)| length).sum();
    }
}

impl LogWriter {
    /// Starts the thread.
    pub(super) fn start(db: StateDb) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        let recent = Recent::default();
        let writer = Writer {
            db,
            queue,
            recent: recent.clone(),
            so_far: Ok(()),
        };
        swarm_loops::spawn_thread("raft-log", move || writer.run())?;
        Ok(Self { jobs, recent })
    }

    /// The entries from `start` up to but not including `end` that are in memory, among them all
    /// that are not on disk yet.
    pub(super) fn recent(&self, start: u64, end: u64) -> BTreeMap<u64, Entry> {
        let recent = self.recent.lock();
        recent
            .by_index
            .range(start..end.max(start))
            .map(|(index, entry)| (*index, entry.clone()))
            .collect()
    }

    /// Passes entries to the thread. `flushed` is called once they are synced.
    pub(super) fn append(
        &self,
        entries: Vec<Entry>,
        flushed: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        let numbered = entries
            .iter()
            .map(|entry| (entry.log_id.index, entry.clone()));
        self.recent.lock().by_index.extend(numbered);
        self.enqueue(Job::Append(entries, flushed))
    }

    /// Writes the vote. Returns once it is synced.
    pub(super) async fn vote(&self, vote: Vote) -> io::Result<()> {
        self.wait(|done| Job::Vote(vote, done)).await
    }

    /// Deletes the entries from `start` on. Returns once that is synced.
    pub(super) async fn truncate(&self, start: u64) -> io::Result<()> {
        self.recent.lock().retain(|index| index < start);
        self.wait(|done| Job::Truncate(start, done)).await
    }

    /// Deletes the entries up to and including `last`, without waiting. A snapshot has them, so it
    /// is harmless if they survive a crash. An error fails the next write.
    pub(super) fn purge(&self, last: LogId) -> io::Result<()> {
        let mut recent = self.recent.lock();
        recent.retain(|index| index > last.index);
        recent.purged = Some(last);
        self.enqueue(Job::Purge(last))
    }

    /// The last entry that was purged since the start. The disk may still have it.
    pub(super) fn purged(&self) -> Option<LogId> {
        self.recent.lock().purged
    }

    fn enqueue(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).map_err(|_| ended())
    }

    async fn wait(&self, job: impl FnOnce(Done) -> Job) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.enqueue(job(done))?;
        written.await.map_err(|_| ended())?
    }
}

fn ended() -> io::Error {
    io::Error::other("the thread that writes the log has ended")
}

/// The state of the thread.
struct Writer {
    db: StateDb,
    queue: mpsc::Receiver<Job>,
    recent: Recent,
    /// The error of the first failed write. Nothing is written after it, because a later entry must
    /// not be on disk without the earlier ones.
    so_far: io::Result<()>,
}

impl Writer {
    fn run(mut self) {
        let mut next = self.queue.recv().ok();
        while let Some(job) = next.take() {
            match job {
                Job::Append(entries, flushed) => next = self.append_together(entries, flushed),
                Job::Vote(vote, done) => {
                    reply(done, self.write(|db| db.put_meta(key::VOTE, &vote)));
                }
                Job::Truncate(start, done) => reply(done, self.write(|db| db.truncate(start))),
                Job::Purge(last) => drop(self.write(|db| db.purge(last.index, &last))),
                Job::Probe => drop(self.write(|db| db.write(|_, _| Ok(())))),
            }
            if next.is_none() {
                next = self.next_job();
            }
        }
    }

    /// Waits for a write. Without probes, an idle swarm would never see a slow disk recover.
    fn next_job(&self) -> Option<Job> {
        if self.db.syncs.times().last() < SLOW_SYNC {
            return self.queue.recv().ok();
        }
        match self.queue.recv_timeout(PROBE_PAUSE) {
            Ok(job) => Some(job),
            Err(mpsc::RecvTimeoutError::Timeout) => Some(Job::Probe),
            Err(mpsc::RecvTimeoutError::Disconnected) => None,
        }
    }

    fn write(&mut self, work: impl FnOnce(&StateDb) -> io::Result<()>) -> io::Result<()> {
        if self.so_far.is_ok() {
            self.so_far = self.db.syncs.measure(|| work(&self.db));
        }
        copy(&self.so_far)
    }

    /// Writes these entries and those of all appends that directly follow in the queue, with one
    /// sync. Returns the next other write, if it has taken one from the queue.
    fn append_together(
        &mut self,
        mut entries: Vec<Entry>,
        flushed: IOFlushed<TypeConfig>,
    ) -> Option<Job> {
        let mut waiting = vec![flushed];
        let mut other = None;
        while entries.len() < MAX_BATCH {
            match self.queue.try_recv() {
                Ok(Job::Append(more, flushed)) => {
                    entries.extend(more);
                    waiting.push(flushed);
                }
                Ok(job) => {
                    other = Some(job);
                    break;
                }
                Err(_nothing_waits) => break,
            }
        }
        let mut lengths = Vec::new();
        let outcome = self.write(|db| {
            lengths = db.append(&entries)?;
            Ok(())
        });
        if outcome.is_ok() {
            self.recent.lock().note_synced(&entries, &lengths);
        }
        for flushed in waiting {
            flushed.io_completed(copy(&outcome));
        }
        other
    }
}

/// Copies a result, for callers that share one sync.
fn copy(outcome: &io::Result<()>) -> io::Result<()> {
    match outcome {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    }
}

fn reply(done: Done, outcome: io::Result<()>) {
    if done.send(outcome).is_err() {
        tracing::debug!("raft stopped before a write to its log was finished");
    }
}
