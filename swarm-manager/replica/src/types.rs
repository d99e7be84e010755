//! The types that openraft is used with, and their encoding: CBOR with field names, so that fields
//! can be added.

use std::{fmt, io, sync::Arc};

use openraft::{
    ChangeMembers, EntryPayload, RaftTypeConfig,
    impls::{self, leader_id_adv},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swarm_model::{error::ControlError, store::Transaction};

/// Number of a Raft member. It is never reused for another member.
pub type RaftId = u64;
/// The result of applying an entry.
pub type Reply = Result<(), ControlError>;
/// The term and the member that leads it.
pub type LeaderId = leader_id_adv::LeaderId<u64, RaftId>;
/// openraft's vote with our types.
pub type Vote = impls::Vote<LeaderId>;
/// openraft's log identifier with our types.
pub type LogId = openraft::LogId<LeaderId>;
/// The payload of a log entry.
pub type Payload = EntryPayload<Command, Membership>;
/// openraft's log entry with our types.
pub type Entry = openraft::Entry<LeaderId, Payload>;
/// openraft's membership with our types.
pub type Membership = openraft::Membership<RaftId, Member>;
/// openraft's membership and its log identifier with our types.
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
/// openraft's description of a snapshot with our types.
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
/// openraft's snapshot with our types and content `D`.
pub type Snapshot<D> = openraft::Snapshot<LeaderId, Membership, D>;

/// The configurations of openraft that this crate works with. `declare_raft_types!` makes them.
/// They differ only in their runtime.
pub trait Types:
    RaftTypeConfig<
        D = Command,
        R = Reply,
        NodeId = RaftId,
        Node = Member,
        Term = u64,
        LeaderId = LeaderId,
        Vote = Vote,
        Membership = Membership,
        MembershipEdit = ChangeMembers<RaftId, Member>,
        Payload = Payload,
        Entry = Entry,
    >
{
}

/// A command in the log: one transaction. It is shared, because an entry is copied for the disk and
/// for each follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Command(pub Arc<Transaction>);

impl Command {
    /// The command that applies a transaction.
    pub fn new(transaction: Transaction) -> Self {
        Self(Arc::new(transaction))
    }

    /// The transaction, to be applied.
    pub fn into_transaction(self) -> Transaction {
        Arc::unwrap_or_clone(self.0)
    }
}

impl fmt::Display for Command {
    /// Shows only the number of changes, because their content includes secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} changes", self.0.changes.len())
    }
}

/// A manager's identity and address in the Raft membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Identifier of the node. The manager's certificate must contain it.
    pub node_id: String,
    /// `address:port`.
    pub addr: String,
}

/// Encodes a value as CBOR.
pub fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    // Enough for an entry with one object, so that the buffer seldom grows.
    let mut bytes = Vec::with_capacity(1024);
    ciborium::into_writer(value, &mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Decodes a value from CBOR.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    ciborium::from_reader(bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}
