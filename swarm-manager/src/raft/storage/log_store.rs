//! openraft's log and vote in the encrypted database. A separate thread writes them.

use std::io;

use openraft::storage::IOFlushed;
use swarm_manager_replica::{ElectionBackoff, LogDisk, LogEnds};

use super::{StateDb, blocking, key, log_writer::LogWriter};
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// The log in the form that openraft uses.
pub(crate) type LogStore = swarm_manager_replica::LogStore<TypeConfig, SealedLog>;

/// The log on disk, and the entries that wait to be written.
#[derive(Clone, Debug)]
pub(crate) struct SealedLog {
    db: StateDb,
    writer: LogWriter,
}

/// Starts the thread that writes the log.
pub(crate) fn open(db: StateDb, backoff: ElectionBackoff<TypeConfig>) -> io::Result<LogStore> {
    let writer = LogWriter::start(db.clone())?;
    Ok(swarm_manager_replica::LogStore(
        SealedLog { db, writer },
        backoff,
    ))
}

impl LogDisk<TypeConfig> for SealedLog {
    async fn entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let first = self.writer.purged().map_or(0, |last| last.index + 1);
        let start = start.max(first);
        // Memory must be read first: an entry that is synced meanwhile is then found twice, but
        // never missed.
        let mut found = self.writer.recent(start, end);
        let wanted = end.saturating_sub(start);
        if u64::try_from(found.len()) != Ok(wanted) {
            let db = self.db.clone();
            for entry in blocking(move || db.entries(start, end)).await? {
                found.entry(entry.log_id.index).or_insert(entry);
            }
        }
        Ok(found.into_values().collect())
    }

    async fn ends(&self) -> io::Result<LogEnds> {
        let (db, purged) = (self.db.clone(), self.writer.purged());
        blocking(move || {
            let last = db.last_entry()?.map(|entry| entry.log_id);
            Ok(LogEnds {
                purged: purged.or(db.meta(key::PURGED)?),
                last: last.filter(|last| purged.is_none_or(|it| it.index < last.index)),
            })
        })
        .await
    }

    async fn vote(&self) -> io::Result<Option<Vote>> {
        let db = self.db.clone();
        blocking(move || db.meta(key::VOTE)).await
    }

    async fn save_vote(&self, vote: Vote) -> io::Result<()> {
        self.writer.vote(vote).await
    }

    async fn append(&self, entries: Vec<Entry>, flushed: IOFlushed<TypeConfig>) -> io::Result<()> {
        self.writer.append(entries, flushed)
    }

    async fn truncate(&self, start: u64) -> io::Result<()> {
        self.writer.truncate(start).await
    }

    async fn purge(&self, last: LogId) -> io::Result<()> {
        self.writer.purge(last)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::raft::storage::tests::fixture::{entry, log_id, open_with_journal};

    #[tokio::test]
    async fn a_purge_does_not_wait_for_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let db = open_with_journal(dir.path());
        db.append(&[1, 2, 3].map(entry)).unwrap();
        let log = open(db.clone(), ElectionBackoff::default()).unwrap().0;
        {
            let _blocked = db.journal();
            log.purge(log_id(2)).now_or_never().unwrap().unwrap();
            assert_eq!(log.entries(1, 3).now_or_never().unwrap().unwrap(), []);
        }
        log.save_vote(Vote::new(1, 1)).await.unwrap();
        assert_eq!(db.entries(0, 9).unwrap(), [entry(3)]);
    }
}
