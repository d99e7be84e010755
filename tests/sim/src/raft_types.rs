//! The managers' instance of openraft, on the deterministic runtime.

pub(crate) use swarm_manager_replica::types::{
    Command, Entry, LogId, Member, RaftId, SnapshotMeta, StoredMembership, Vote, decode, encode,
};
use swarm_manager_replica::types::{Reply, Types};

openraft::declare_raft_types!(
    /// Our instance of openraft.
    pub(crate) TypeConfig:
        D = Command,
        R = Reply,
        Node = Member,
        AsyncRuntime = crate::runtime::SimRuntime,
);

impl Types for TypeConfig {}
