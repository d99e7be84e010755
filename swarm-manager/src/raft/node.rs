//! This manager as a member of Raft: `swarm_manager_replica` on tokio, with the encrypted disk and
//! gRPC.

use std::{
    io,
    ops::Deref,
    sync::Arc,
    time::{Duration, Instant},
};

pub(crate) use swarm_manager_replica::Leadership;
use swarm_manager_replica::{config, timers};
use swarm_proto::tls;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinError,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    events::PastEvents,
    platform::{Process, StateMachine},
    storage::{StateDb, ThisMember, log_store, snapshot::SnapshotDir},
    transport::{Transport, removed_nodes::RemovalSync, rivals::Rivals},
};

/// Makes the runtime of Raft's tasks. Behind the sessions of a thousand agents, heartbeats would be
/// late, and the next leader would fall to the same load when all agents reconnect.
pub(crate) fn runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(2) // one may apply entries, or wait for the store's readers
        .thread_name("raft")
        .enable_all()
        .build()
}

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
    past_events: PastEvents,
    rivals: Rivals,
    _timers: Arc<AbortOnDropHandle<()>>,
}

impl Deref for RaftNode {
    type Target = swarm_manager_replica::RaftNode<Process>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl RaftNode {
    /// Starts Raft with the state on disk, on a [`runtime`].
    pub(crate) async fn start(
        runtime: &Handle,
        db: &StateDb,
        this: ThisMember,
        identity: Arc<tls::Identity>,
    ) -> Result<Self, StartError> {
        let started = runtime.spawn(Self::start_here(db.clone(), this, identity));
        let failed = |error: JoinError| StartError::Raft(error.to_string());
        AbortOnDropHandle::new(started).await.map_err(failed)?
    }

    async fn start_here(
        db: StateDb,
        this: ThisMember,
        identity: Arc<tls::Identity>,
    ) -> Result<Self, StartError> {
        let machine = StateMachine::open(db.clone())?;
        let store = machine.shared();
        let past_events = PastEvents::of(&store);
        store.add_reported_removals(&db.reported_removals()?);
        let transport = Transport::new(Arc::clone(&identity), store.clone());
        let raft = openraft::Raft::new(
            this.raft_id,
            config()?,
            transport.clone(),
            log_store::open(db.clone(), transport.backoff.clone())?,
            machine,
        )
        .await
        .map_err(|error| StartError::Raft(error.to_string()))?;
        let (id, member) = (this.raft_id, this.member.clone());
        let backoff = transport.backoff.clone();
        let node =
            swarm_manager_replica::RaftNode::new(Process, raft, backoff, store, id, member).await;
        let node = node.map_err(|error| StartError::Raft(error.to_string()))?;
        let removal_sync = RemovalSync::new(node.clone(), db.clone(), identity);
        transport.set_removal_sync(&removal_sync);
        let timers =
            swarm_loops::spawn("raft-timers", timers::run(node.clone(), transport.clone()));
        Ok(Self {
            node,
            this,
            db,
            removal_sync,
            past_events,
            rivals: transport.rivals,
            _timers: Arc::new(AbortOnDropHandle::new(timers)),
        })
    }

    /// The managers of a second cluster that this one has heard from.
    pub(crate) const fn rivals(&self) -> &Rivals {
        &self.rivals
    }

    /// The directory that received snapshots are written to.
    pub(crate) fn snapshot_dir(&self) -> &SnapshotDir {
        self.db.snapshot_dir()
    }

    /// The time that this manager's disk needs for a sync.
    pub(crate) fn sync_time(&self) -> Duration {
        self.db.syncs.times().sustained(Instant::now())
    }

    /// The state on disk.
    pub(crate) fn db(&self) -> &StateDb {
        &self.db
    }

    /// Finds out which nodes were removed while this manager was offline.
    pub(crate) fn removal_sync(&self) -> &Arc<RemovalSync> {
        &self.removal_sync
    }

    pub(crate) fn past_events(&self) -> &PastEvents {
        &self.past_events
    }

    pub(crate) fn this(&self) -> &ThisMember {
        &self.this
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use swarm_model::{
        id::{ClusterId, NodeId},
        types::{Role, RootCa},
    };
    use swarm_proto::tls::{Credentials, new_csr};

    use super::*;
    use crate::{
        ca::{NodeSubject, new_root, sign},
        clock::SystemRandom,
        raft::storage::tests::fixture::this_member,
    };

    fn identity() -> Arc<tls::Identity> {
        let (keys, csr) = (new_root().unwrap(), new_csr().unwrap());
        let root = RootCa {
            cert_pem: keys.cert_pem.clone(),
            key_pem: keys.key_pem,
            ..RootCa::default()
        };
        let subject = NodeSubject {
            node: NodeId::random(&mut SystemRandom),
            role: Role::Manager,
            cluster: ClusterId::random(&mut SystemRandom),
            lifetime: Duration::from_hours(1),
        };
        let credentials = Credentials {
            cert_chain_pem: sign(&root, &csr.csr_pem, &subject).unwrap(),
            key_pem: csr.key_pem,
            ca_pem: keys.cert_pem,
        };
        tls::Identity::new(&credentials).unwrap()
    }

    #[test]
    fn raft_elects_and_commits_while_the_other_runtime_runs_nothing() {
        let (raft, dir) = (runtime().unwrap(), tempfile::tempdir().unwrap());
        let other = Builder::new_current_thread().enable_all().build().unwrap();
        let db = StateDb::open(dir.path()).unwrap();
        let node = RaftNode::start(raft.handle(), &db, this_member(), identity());
        let node = other.block_on(node).unwrap();
        let (sender, committed) = mpsc::channel();
        raft.spawn(async move {
            node.initialize().await.unwrap();
            let mut applied = node.store().watch();
            sender.send(applied.wait_for(|index| *index > 0).await.is_ok())
        });
        assert_eq!(committed.recv_timeout(Duration::from_secs(30)), Ok(true));
    }
}
