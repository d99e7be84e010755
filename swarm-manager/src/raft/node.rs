//! This manager as a member of Raft: `swarm_manager_replica` on tokio, with the encrypted disk and
//! gRPC.

use std::{io, ops::Deref, sync::Arc};

pub(crate) use swarm_manager_replica::Leadership;
use swarm_manager_replica::config;
use swarm_proto::tls;

use super::{
    platform::{Process, StateMachine},
    storage::{StateDb, ThisMember, log_store, snapshot::SnapshotDir},
    transport::{Transport, removed_nodes::RemovalSync},
};

/// Why Raft could not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The state on disk cannot be read.
    #[error("the state on disk cannot be read: {0}")]
    State(#[from] io::Error),
    /// openraft's settings contradict each other.
    #[error(transparent)]
    Config(#[from] Box<openraft::ConfigError>),
    /// openraft reported an error.
    #[error("raft: {0}")]
    Raft(String),
}

/// The running Raft instance of this manager and its disk. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct RaftNode {
    node: swarm_manager_replica::RaftNode<Process>,
    this: ThisMember,
    db: StateDb,
    removal_sync: Arc<RemovalSync>,
}

impl Deref for RaftNode {
    type Target = swarm_manager_replica::RaftNode<Process>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl RaftNode {
    /// Starts Raft with the state on disk.
    pub(crate) async fn start(
        db: &StateDb,
        this: ThisMember,
        identity: Arc<tls::Identity>,
    ) -> Result<Self, StartError> {
        let machine = StateMachine::open(db.clone())?;
        let store = machine.shared();
        store.add_reported_removals(&db.reported_removals()?);
        let transport = Transport::new(Arc::clone(&identity), store.clone());
        let raft = openraft::Raft::new(
            this.raft_id,
            config()?,
            transport.clone(),
            log_store::open(db.clone())?,
            machine,
        )
        .await
        .map_err(|error| StartError::Raft(error.to_string()))?;
        let (id, member) = (this.raft_id, this.member.clone());
        let node = swarm_manager_replica::RaftNode::new(Process, raft, store, id, member).await;
        let node = node.map_err(|error| StartError::Raft(error.to_string()))?;
        let removal_sync = RemovalSync::new(node.clone(), db.clone(), identity);
        transport.set_removal_sync(&removal_sync);
        Ok(Self {
            node,
            this,
            db: db.clone(),
            removal_sync,
        })
    }

    /// The directory that received snapshots are written to.
    pub(crate) fn snapshot_dir(&self) -> &SnapshotDir {
        self.db.snapshot_dir()
    }

    /// The state on disk.
    pub(crate) fn db(&self) -> &StateDb {
        &self.db
    }

    /// Finds out which nodes were removed while this manager was offline.
    pub(crate) fn removal_sync(&self) -> &Arc<RemovalSync> {
        &self.removal_sync
    }

    pub(crate) fn this(&self) -> &ThisMember {
        &self.this
    }
}
