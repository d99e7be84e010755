//! openraft's log and vote on a disk. An entry is acknowledged only after it has been synced to the
//! disk.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
};

use openraft::{
    Instant as _, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    type_config::TypeConfigExt as _,
};

use crate::{
    backoff::ElectionBackoff,
    types::{Entry, LogId, Types, Vote},
};

/// The first and last positions of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEnds {
    /// The last entry that was deleted because a snapshot contains it.
    pub purged: Option<LogId>,
    /// The last entry in the log.
    pub last: Option<LogId>,
}

/// Storage for the log and the vote. Writes are synced to the disk before a method returns, except
/// in `append`, which reports that with `flushed`, and in `purge`. Cheap to clone.
pub trait LogDisk<C: Types>: Clone + Send + Sync + 'static {
    /// The entries from `start` up to but not including `end`.
    fn entries(&self, start: u64, end: u64) -> impl Future<Output = io::Result<Vec<Entry>>> + Send;

    /// The first and last positions of the log.
    fn ends(&self) -> impl Future<Output = io::Result<LogEnds>> + Send;

    /// The stored vote.
    fn vote(&self) -> impl Future<Output = io::Result<Option<Vote>>> + Send;

    /// Stores the vote.
    fn save_vote(&self, vote: Vote) -> impl Future<Output = io::Result<()>> + Send;

    /// Appends entries. When this returns they can be read, so that they are sent to followers
    /// while this disk still syncs. They count towards the majority only after `flushed` has been
    /// called.
    fn append(
        &self,
        entries: Vec<Entry>,
        flushed: IOFlushed<C>,
    ) -> impl Future<Output = io::Result<()>> + Send;

    /// Deletes the entries from `start` on.
    fn truncate(&self, start: u64) -> impl Future<Output = io::Result<()>> + Send;

    /// Deletes the entries up to and including `last`. The sync may follow later, because a leader
    /// sends no heartbeats until this returns.
    fn purge(&self, last: LogId) -> impl Future<Output = io::Result<()>> + Send;
}

/// The log. Clones share the disk; openraft reads through them.
#[derive(Clone, Debug)]
pub struct LogStore<C: Types, D>(pub D, pub ElectionBackoff<C>);

impl<C: Types, D: LogDisk<C>> RaftLogReader<C> for LogStore<C, D> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.0.entries(start, end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.0.vote().await
    }
}

impl<C: Types, D: LogDisk<C>> RaftLogStorage<C> for LogStore<C, D> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let ends = self.0.ends().await?;
        Ok(LogState {
            last_log_id: ends.last.or(ends.purged),
            last_purged_log_id: ends.purged,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let began = C::now();
        self.0.save_vote(*vote).await?;
        self.1.note_vote(vote.leader_id, began.elapsed());
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.0.append(entries.into_iter().collect(), callback).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let start = last_log_id.map_or(0, |id| id.index + 1);
        self.0.truncate(start).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.0.purge(log_id).await
    }
}
