//! Raft messages over the simulated network: late, lost, twice, out of order. As with the real
//! transport, a message is for one member only, and the receiver must admit the sender.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use openraft::{
    AnyError, AsyncRuntime as _, RaftNetworkFactory, RaftNetworkV2,
    alias::SnapshotOf,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use swarm_manager_replica::{
    ElectionBackoff, Message, SharedStore, appends,
    batches::Bandwidth,
    messages::Candidacy,
    timers::Ping,
    timing::{LEASE, VOTE_TIMEOUT},
};
use swarm_model::id::NodeId;

use crate::{
    cluster::{
        Cluster,
        manager::{Process, RaftNode},
    },
    env::{elapsed, lock, sleep, spawn, within},
    invariants::removed_nodes_rejected,
    network::HostId,
    raft_types::{Member, RaftId, TypeConfig, Vote},
    runtime::SimRuntime,
    storage::snapshot::SnapshotData,
};

/// A copy of a message arrives up to that much later, milliseconds.
const COPY_DELAY_MS: u64 = 800;
/// A snapshot takes that much longer than a message, milliseconds.
const SNAPSHOT_DELAY_MS: (u64, u64) = (5, 60);

/// Makes connections for one process.
#[derive(Clone)]
pub(crate) struct Transport {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) host: HostId,
    pub(crate) node_id: NodeId,
    /// The process dies with its disk's life.
    pub(crate) db: crate::storage::disk::StateDb,
    pub(crate) bandwidths: Arc<Mutex<BTreeMap<HostId, Bandwidth>>>,
    pub(crate) backoff: ElectionBackoff<TypeConfig>,
    pub(crate) store: SharedStore,
}

impl RaftNetworkFactory<TypeConfig> for Transport {
    type Network = Connection;

    async fn new_client(&mut self, target: RaftId, node: &Member) -> Connection {
        Connection {
            from: self.clone(),
            target,
            to: self.cluster.host_at(node),
        }
    }
}

impl Ping for Transport {
    async fn ping(&self, _id: RaftId, member: &Member) -> bool {
        let (cluster, from) = (&self.cluster, self.host);
        let Some(to) = cluster.host_at(member) else {
            return false;
        };
        cluster.host(from).thawed().await;
        cluster.network.datagram(from, to).await;
        cluster.host(to).thawed().await;
        cluster.network.datagram(to, from).await;
        cluster.process(to).is_some()
    }
}

/// The connection to one other member.
pub(crate) struct Connection {
    from: Transport,
    target: RaftId,
    /// `None` if there is no host with the member's address.
    to: Option<HostId>,
}

fn unreachable(why: &str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(why)))
}

/// The process that is to take a message, if it is the one that is meant and admits the sender,
/// which claims to be member `number`.
pub(crate) fn receiver(
    cluster: &Cluster,
    to: HostId,
    target: RaftId,
    sender: &NodeId,
    (number, what): (RaftId, Message),
) -> Option<Arc<Process>> {
    let process = cluster.process(to)?;
    let takes = process.raft_id == target && process.raft.admits(sender, number, what);
    if takes {
        let mut history = lock(&cluster.history.inner);
        let verdict = removed_nodes_rejected::check(&history, target, sender, what);
        history.record_verdict(verdict);
    }
    takes.then_some(process)
}

/// The sender of a message, and its kind.
fn sender_of(vote: &Vote, what: Message) -> (RaftId, Message) {
    (vote.leader_id.node_id, what)
}

impl Connection {
    fn lease(&self) -> Duration {
        LEASE + self.from.store.links().slack()
    }

    /// One exchange.
    async fn call<Q, A, F>(
        &self,
        limit: Duration,
        origin: (RaftId, Message),
        request: Q,
        handle: impl Fn(RaftNode, Q) -> F + Clone + Send + Sync + 'static,
    ) -> Result<A, RPCError<TypeConfig>>
    where
        Q: Clone + Send + Sync + 'static,
        A: Send + 'static,
        F: Future<Output = Option<A>> + Send + 'static,
    {
        if !self.from.db.is_alive() {
            return Err(unreachable("the process is dead"));
        }
        let Some(to) = self.to else {
            return Err(unreachable("there is no such host"));
        };
        let (cluster, host) = (&self.from.cluster, self.from.host);
        let exchange = async {
            cluster.host(host).thawed().await;
            let (sender, target) = (&self.from.node_id, self.target);
            if cluster.network.copies() {
                let (cluster, sender) = (Arc::clone(cluster), sender.clone());
                let (handle, request) = (handle.clone(), request.clone());
                spawn(async move {
                    sleep(cluster.env.millis(1, COPY_DELAY_MS)).await;
                    cluster.network.datagram(host, to).await;
                    if let Some(process) = receiver(&cluster, to, target, &sender, origin) {
                        drop(handle(process.raft.clone(), request).await);
                    }
                });
            }
            cluster.network.datagram(host, to).await;
            cluster.host(to).thawed().await;
            let process = receiver(cluster, to, target, sender, origin)?;
            // The receiver finishes what it began, whoever still waits.
            let response = SimRuntime::spawn(handle(process.raft.clone(), request)).await;
            cluster.network.datagram(to, host).await;
            self.from
                .store
                .set_sync_time(target, cluster.host(to).disk.delay());
            response.ok().flatten().filter(|_| process.is_alive())
        };
        match within(limit, exchange).await {
            Some(Some(response)) => Ok(response),
            Some(None) => Err(unreachable("refused")),
            None => Err(unreachable("no response in time")),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if self.from.store.links().is_paused() {
            return Err(unreachable("paused without a majority"));
        }
        let origin = sender_of(&rpc.vote, Message::Entries);
        let handle = |raft: RaftNode, rpc| async move { raft.append_entries(rpc).await.ok() };
        let Some(to) = self.to.filter(|_| !rpc.entries.is_empty()) else {
            let reply = self.call(self.lease(), origin, rpc.clone(), handle);
            return reply.await?.into_result(&rpc);
        };
        let batch = lock(&self.from.bandwidths)
            .entry(to)
            .or_default()
            .fit(&mut rpc, self.from.store.latency(self.target));
        let (network, began) = (&self.from.cluster.network, elapsed());
        let exchange = async {
            network
                .carry([self.from.host, to], || batch.bytes as usize)
                .await;
            self.call(batch.timeout, origin, rpc.clone(), handle).await
        };
        let reply = within(batch.timeout, exchange).await;
        let reply = reply.unwrap_or_else(|| Err(unreachable("no response in time")));
        let took = elapsed().saturating_sub(began);
        lock(&self.from.bandwidths)
            .entry(to)
            .or_default()
            .observe(&batch, took, reply.is_ok());
        reply?.into_result(&rpc)
    }

    fn stream_append<S>(
        &mut self,
        messages: S,
        option: RPCOption,
    ) -> appends::Replies<'_, TypeConfig>
    where
        S: futures::Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        appends::send(self, messages, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let rpc = Candidacy::from(rpc);
        let by_transfer = rpc.leadership_transfer;
        let origin = sender_of(&rpc.vote, Message::Vote { by_transfer });
        self.call(VOTE_TIMEOUT, origin, rpc, |raft, rpc| async move {
            raft.vote(rpc).await.ok()
        })
        .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let origin = sender_of(&rpc.vote, Message::PreVote);
        self.call(self.lease(), origin, rpc, |raft, rpc| async move {
            raft.pre_vote(rpc.into()).await.ok()
        })
        .await
        .map(|reply| self.from.backoff.filter(reply))
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let origin = sender_of(rpc.from_leader(), Message::Transfer);
        self.call(option.hard_ttl(), origin, rpc, |raft, rpc| async move {
            raft.transfer_leader(rpc).await.ok()
        })
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let cluster = &self.from.cluster;
        cluster.env.trace(format_args!(
            "snapshot host {} to host {:?}",
            self.from.host, self.to
        ));
        sleep(cluster.env.millis(SNAPSHOT_DELAY_MS.0, SNAPSHOT_DELAY_MS.1)).await;
        if let Some(to) = self.to {
            let size = || snapshot.snapshot.size();
            cluster.network.carry([self.from.host, to], size).await;
        }
        let sent = self.call(
            option.hard_ttl() + self.from.store.links().slack(),
            sender_of(&vote, Message::Snapshot),
            (vote, snapshot),
            |raft, rpc| async move { raft.install_snapshot(rpc.0, rpc.1).await.ok() },
        );
        sent.await.map_err(StreamingError::from)
    }
}
