//! Makes a cluster with one manager from the state on this disk, for
//! `swarm init --force-new-cluster` and `swarm-manager recover`. The new state is one snapshot,
//! which is synced first. One transaction then replaces member, vote, log and snapshot together, so
//! a crash leaves either the old state or the new one.
//!
//! The member gets a new Raft ID. If other managers of the old cluster return, they know only the
//! old number. Their messages are refused, and they cannot outvote this manager.

use std::{collections::BTreeMap, io, net::SocketAddr};

use openraft::{EntryPayload, Membership};
use swarm_manager_core::control;
use swarm_model::{
    error::ControlError, id::NodeId, store::Store, time::Timestamp, types::ManagerStatus,
};

use super::{
    StateDb, ThisMember, key,
    snapshot::{self, Stored},
};
use crate::raft::types::{Entry, LogId, Member, RaftId, SnapshotMeta, StoredMembership, Vote};

/// Why no new cluster can be made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RebuildError {
    /// The state on disk cannot be read or written.
    #[error("the state on disk: {0}")]
    State(#[from] io::Error),
    /// The state does not permit it.
    #[error("{0}")]
    Refused(#[from] ControlError),
}

/// The state that results from a snapshot and the log.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) store: Store,
    pub(crate) membership: StoredMembership,
    /// The last entry that was applied.
    pub(crate) last: Option<LogId>,
}

impl Contents {
    /// The newest snapshot and the whole log after it. Entries that may not have been committed are
    /// included, because every confirmed change is among them.
    pub(crate) fn read(db: &StateDb) -> io::Result<Self> {
        let newest = db.snapshots()?.into_iter().next();
        Self::read_until(db, newest.as_ref(), u64::MAX)
    }

    /// A snapshot and the log after it, up to but not including the entry `end`.
    pub(crate) fn read_until(
        db: &StateDb,
        snapshot: Option<&Stored>,
        end: u64,
    ) -> io::Result<Self> {
        let mut contents = match snapshot {
            Some(stored) => Self::of_snapshot(db, stored)?,
            None => Self::default(),
        };
        let start = contents.last.map_or(0, |id| id.index + 1);
        for entry in db.entries(start, end.max(start))? {
            contents.apply(entry);
        }
        Ok(contents)
    }

    /// A snapshot without the log.
    pub(crate) fn of_snapshot(db: &StateDb, stored: &Stored) -> io::Result<Self> {
        let data = db.snapshot_dir().open(&stored.file)?;
        Ok(Self {
            store: snapshot::load_store(&data)?,
            membership: stored.meta.last_membership.clone(),
            last: stored.meta.last_log_id,
        })
    }

    fn apply(&mut self, entry: Entry) {
        let index = entry.log_id.index;
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(command) => {
                if let Err(refusal) = self.store.apply(index, command.into_transaction()) {
                    tracing::debug!(index, %refusal, "a transaction is refused again, as when it was committed");
                }
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
        }
        self.last = Some(entry.log_id);
    }

    /// The managers of the cluster.
    pub(crate) fn members(&self) -> impl Iterator<Item = (RaftId, &Member)> {
        let nodes = self.membership.membership().nodes();
        nodes.map(|(id, member)| (*id, member))
    }
}

/// The manager that becomes the only member.
#[derive(Clone, Debug)]
pub(crate) struct SoleMember {
    pub(crate) raft_id: RaftId,
    pub(crate) node_id: NodeId,
    pub(crate) addr: SocketAddr,
    pub(crate) listen_addr: SocketAddr,
}

/// Replaces the state on disk by that of a cluster with one manager and the same objects. Raft must
/// not be running.
pub(crate) fn force_new_cluster(
    db: &StateDb,
    mut contents: Contents,
    sole_member: &SoleMember,
    now: Timestamp,
) -> Result<ThisMember, RebuildError> {
    let status = ManagerStatus::new(sole_member.raft_id, sole_member.addr);
    let transaction =
        control::force_new_cluster(&contents.store, &sole_member.node_id, status, now)?;
    let (index, vote) = next_position(db, &contents);
    contents
        .store
        .apply(index, transaction)
        .map_err(ControlError::from)?;
    let vote = Vote::new(vote, sole_member.raft_id);
    let log_id = LogId::new(vote.leader_id, index);
    let this = ThisMember {
        raft_id: sole_member.raft_id,
        member: Member {
            node_id: sole_member.node_id.to_string(),
            addr: sole_member.addr.to_string(),
        },
        listen_addr: sole_member.listen_addr,
    };
    let alone = BTreeMap::from([(this.raft_id, this.member.clone())]);
    let membership = Membership::from(alone);
    let meta = SnapshotMeta {
        last_log_id: Some(log_id),
        last_membership: StoredMembership::new(Some(log_id), membership),
    };
    let data = snapshot::write_file(db.snapshot_dir(), &contents.store)?;
    let stored = Stored {
        meta,
        file: data.info().clone(),
    };
    data.keep();
    db.replace(&this, &vote, &stored)?;
    db.snapshot_dir().remove_others(&[&stored.file]);
    Ok(this)
}

/// An index after every entry on disk, and a term above every readable one.
fn next_position(db: &StateDb, contents: &Contents) -> (u64, u64) {
    let voted: Option<Vote> = db.meta(key::VOTE).ok().flatten();
    let purged: Option<LogId> = db.meta(key::PURGED).ok().flatten();
    let last = contents.last.max(purged);
    let term = last.map_or(0, |id| id.leader_id.term);
    let term = term.max(voted.map_or(0, |vote| vote.leader_id.term));
    (last.map_or(0, |id| id.index + 1), term + 1)
}
