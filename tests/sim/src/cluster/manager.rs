//! A simulated manager process: `swarm_manager_replica` on a simulated host.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver as _;
use swarm_manager_core::dispatch::Feed;
use swarm_manager_replica::{
    ElectionBackoff, Leadership, LogStore, Platform, Written, compaction, config,
    drive::{self, DriveHandle},
    timers,
    timing::{LEADER_WAIT_TIMEOUT, REACH_TIMEOUT},
    write,
};
use swarm_model::{
    assignments::{Assignment, digest_json},
    error::{Code, ControlError},
    feature_level::CURRENT,
    id::{NodeId, Random},
    store::{Capacity, Store, Transaction},
    time::Timestamp,
    types::RemovedNodes,
};

use crate::{
    cluster::{Cluster, session::Session, state_machine::Observed, transport::Transport},
    env::{Rng, Sabotage, lock, spawn, within},
    invariants::one_leader,
    network::HostId,
    raft_types::{RaftId, TypeConfig},
    storage::disk::StateDb,
};

/// Takes the place of the leader's waits of several minutes, so that they end between two faults.
const SHORT_WAIT: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The consensus of a simulated manager.
pub(crate) type RaftNode = swarm_manager_replica::RaftNode<SimPlatform>;

/// What a simulated manager runs on: a host.
#[derive(Clone)]
pub(crate) struct SimPlatform {
    cluster: Arc<Cluster>,
    host: HostId,
}

impl Platform for SimPlatform {
    type Types = TypeConfig;
    type Machine = Observed;

    fn now(&self) -> Timestamp {
        self.cluster.host(self.host).now()
    }

    fn random(&self) -> impl Random {
        Rng(&self.cluster.env)
    }

    async fn probe_host(&self, address: SocketAddr) -> bool {
        let cluster = &self.cluster;
        let reply = async {
            let host = (cluster.hosts.iter()).find(|host| host.addr() == address.ip())?;
            cluster.network.stream(self.host, host.id).await.ok()?;
            host.is_powered().then_some(())?;
            cluster.network.stream(host.id, self.host).await.ok()
        };
        let has_replied = within(PROBE_TIMEOUT, reply).await.flatten().is_some();
        has_replied && cluster.env.sabotage != Some(Sabotage::HostReplyIgnored)
    }

    fn capacity(&self) -> Capacity {
        self.cluster.env.capacity
    }

    fn retention(&self) -> Duration {
        SHORT_WAIT
    }

    fn settling_time(&self) -> Duration {
        SHORT_WAIT
    }
}

/// A running manager.
pub(crate) struct Process {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) host: HostId,
    pub(crate) raft_id: RaftId,
    pub(crate) raft: RaftNode,
    pub(crate) drive: DriveHandle,
    pub(crate) sessions: Arc<Mutex<BTreeMap<NodeId, Session>>>,
    pub(crate) feed: Arc<Mutex<Feed<Assignment>>>,
    db: StateDb,
}

impl std::fmt::Debug for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "manager {} on host {}", self.raft_id, self.host)
    }
}

impl Process {
    /// Starts the manager of a host with what is on its disk.
    pub(crate) async fn start(
        cluster: &Arc<Cluster>,
        host: HostId,
        raft_id: RaftId,
    ) -> Result<Arc<Self>, String> {
        let at = cluster.host(host);
        let db = at.disk.open();
        let (history, sabotage) = (Arc::clone(&cluster.history), cluster.env.sabotage);
        let machine = Observed::open(db.clone(), raft_id, history, sabotage);
        let machine = machine.map_err(|error| error.to_string())?;
        let store = machine.shared();
        let backoff = ElectionBackoff::default();
        let transport = Transport {
            cluster: Arc::clone(cluster),
            host,
            node_id: at.node_id.clone(),
            db: db.clone(),
            bandwidths: Arc::default(),
            backoff: backoff.clone(),
            store: store.clone(),
        };
        let config = config().map_err(|error| error.to_string())?;
        let log = LogStore(db.clone(), backoff.clone());
        let raft = openraft::Raft::new(raft_id, config, transport.clone(), log, machine);
        let raft = raft.await.map_err(|error| error.to_string())?;
        let platform = SimPlatform {
            cluster: Arc::clone(cluster),
            host,
        };
        let raft = RaftNode::new(platform, raft, backoff, store, raft_id, at.as_member()).await;
        let raft = raft.map_err(|error| error.to_string())?;
        let (drive, leading) = drive::new(raft.clone());
        let feed = Feed::new(Assignment::clone).with_digests(digest_json);
        let feed = Arc::new(Mutex::new(feed));
        let observed = Arc::clone(&feed);
        raft.store()
            .observe(move |store| lock(&observed).sync(store));
        let process = Arc::new(Self {
            cluster: Arc::clone(cluster),
            host,
            raft_id,
            raft: raft.clone(),
            drive,
            sessions: Arc::default(),
            feed,
            db,
        });
        cluster.env.trace(format_args!("start {process:?}"));
        cluster.set_process(host, Some(Arc::clone(&process)));
        spawn(Arc::clone(&process).watch_leadership());
        spawn(leading.run());
        spawn(timers::run(raft.clone(), transport));
        spawn(compaction::run(raft));
        Ok(process)
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.db.is_alive()
    }

    pub(crate) fn store(&self) -> &swarm_manager_replica::SharedStore {
        self.raft.store()
    }

    /// The term in which this manager leads, as far as it knows.
    pub(crate) fn leads(&self) -> Option<u64> {
        match self.raft.leadership() {
            Leadership::Here { term } if self.is_alive() => Some(term),
            Leadership::Here { .. } | Leadership::Elsewhere(_) | Leadership::Unknown => None,
        }
    }

    /// Waits until this manager knows a leader, and gives the leader's host.
    pub(crate) async fn leader_host(&self) -> Option<HostId> {
        match self.raft.await_live_leader(LEADER_WAIT_TIMEOUT).await {
            Leadership::Here { .. } => Some(self.host),
            Leadership::Elsewhere(member) => self.cluster.host_at(&member),
            Leadership::Unknown => None,
        }
    }

    /// Tells the invariant who leads.
    async fn watch_leadership(self: Arc<Self>) {
        let mut metrics = self.raft.raft().server_metrics();
        let life = self.cluster.env.below(u64::MAX);
        let mut led = None;
        loop {
            let now = metrics.borrow_watched().clone();
            let leads = now.state == openraft::ServerState::Leader && self.is_alive();
            let term = leads.then_some((now.vote.leader_id.term, now.vote.leader_id.node_id));
            if let Some(term) = term {
                let mut history = lock(&self.cluster.history.inner);
                let verdict = one_leader::note(&mut history, term, self.raft_id, life);
                history.record_verdict(verdict);
            }
            if led != term {
                let env = &self.cluster.env;
                env.trace(format_args!("{self:?} leads {led:?} -> {term:?}"));
                led = term;
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Discards the response of a process that has died in the meantime.
    fn if_alive<T>(&self, outcome: Result<T, ControlError>) -> Result<T, ControlError> {
        if self.is_alive() {
            return outcome;
        }
        Err(ControlError::new(Code::Unavailable, "the manager died"))
    }

    pub(crate) async fn linearize(&self) -> Result<(), ControlError> {
        self.if_alive(self.raft.linearize().await)
    }

    /// Decides and commits a change as the control API does. Gives the log index, 0 if there was
    /// nothing to write, and the change.
    pub(crate) async fn write(
        &self,
        decide: impl Fn(&Store, Timestamp) -> Result<Transaction, ControlError> + Send + Sync,
    ) -> Result<(u64, Transaction), ControlError> {
        let decide = |store: &Store, now| {
            let transaction = decide(store, now)?;
            Ok((transaction.clone(), transaction))
        };
        let written = write(&self.raft, decide).await;
        let Written { result, index } = self.if_alive(written)?;
        Ok((index.unwrap_or(0), result))
    }

    /// Nodes of members that do not respond.
    pub(crate) fn unreachable(&self) -> BTreeSet<NodeId> {
        let members = self.raft.members().into_values();
        let runs = |host| self.cluster.process(host).is_some();
        members
            .filter(|member| !self.cluster.host_at(member).is_some_and(runs))
            .filter_map(|member| member.node_id.parse().ok())
            .collect()
    }

    /// Hands the leadership to another voter that is up to date.
    pub(crate) async fn hand_over(&self) {
        let successor = self.raft.transfer_leadership().await;
        let trace = format_args!("{self:?} hands over to {successor:?}");
        self.cluster.env.trace(trace);
    }

    /// Gives a node that is to be a manager a number (`raft_id` 0), or makes it a voter; says which
    /// nodes were removed, and up to which place in the log that is all of them.
    pub(crate) async fn join(
        &self,
        host: HostId,
        raft_id: RaftId,
    ) -> Result<(RaftId, RemovedNodes, u64), ControlError> {
        let joining = self.cluster.host(host);
        let (node, addr) = (&joining.node_id, joining.manager_addr());
        let reachable = self.reach(host);
        let join = self.raft.join(node, addr, raft_id, CURRENT, reachable);
        let number = self.if_alive(join.await)?;
        let (index, removed) = (self.store().read().index(), self.store().removed_nodes());
        Ok((number, removed, index))
    }

    /// Checks that the joining manager responds.
    async fn reach(&self, host: HostId) -> Result<(), ControlError> {
        let network = &self.cluster.network;
        let asked = async {
            network.stream(self.host, host).await.ok()?;
            self.cluster.process(host)?;
            network.stream(host, self.host).await.ok()
        };
        let response = within(REACH_TIMEOUT, asked).await.flatten();
        response.ok_or_else(|| ControlError::new(Code::FailedPrecondition, "no response"))
    }

    /// Randomness for core.
    pub(crate) fn rng(&self) -> Rng<'_> {
        Rng(&self.cluster.env)
    }
}
