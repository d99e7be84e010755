//! openraft's log and vote over the simulated disk.

use std::io;

use openraft::storage::IOFlushed;
use swarm_manager_replica::{LogDisk, LogEnds};

use super::disk::{StateDb, Write, key};
use crate::{
    env::spawn,
    raft_types::{Entry, LogId, TypeConfig, Vote},
};

impl LogDisk<TypeConfig> for StateDb {
    async fn entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.range(start, end)
    }

    async fn ends(&self) -> io::Result<LogEnds> {
        Ok(LogEnds {
            purged: self.meta(key::PURGED)?,
            last: self.last_entry()?.map(|entry| entry.log_id),
        })
    }

    async fn vote(&self) -> io::Result<Option<Vote>> {
        self.meta(key::VOTE)
    }

    async fn save_vote(&self, vote: Vote) -> io::Result<()> {
        self.put(Write::meta(key::VOTE, &vote)?).await
    }

    async fn append(&self, entries: Vec<Entry>, flushed: IOFlushed<TypeConfig>) -> io::Result<()> {
        let synced = self.submit(Write::Append(entries))?;
        spawn(async move { flushed.io_completed(synced.await) });
        Ok(())
    }

    async fn truncate(&self, start: u64) -> io::Result<()> {
        self.put(Write::Truncate(start)).await
    }

    async fn purge(&self, last: LogId) -> io::Result<()> {
        let synced = self.submit(Write::purge(last)?)?;
        spawn(async move { drop(synced.await) });
        Ok(())
    }
}
