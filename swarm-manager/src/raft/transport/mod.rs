//! Sends Raft messages to other managers over gRPC. Each connection accepts only the node that it
//! is meant for. An unreachable manager is reported to openraft, which then waits before it tries
//! again.

mod append_stream;
mod release_check;
pub(crate) mod removed_nodes;
pub(crate) mod rivals;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use openraft::{
    AnyError, RaftNetworkFactory, RaftNetworkV2,
    alias::SnapshotOf,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::{Mutex, MutexGuard};
use serde::{Serialize, de::DeserializeOwned};
use swarm_manager_replica::{
    ElectionBackoff, SharedStore, appends,
    batches::Bandwidth,
    messages::{AppendReply, Candidacy},
    timers::Ping,
    timing::{LEASE, STALL, VOTE_TIMEOUT},
};
use swarm_model::{error::Reason, feature_level, id::NodeId};
use swarm_proto::{
    MAX_MESSAGE_BYTES, tls,
    wire::{self, RaftMessage, raft_client::RaftClient},
};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, transport::Channel};

use super::{
    storage::snapshot::{SnapshotData, chunks, header},
    transport::{
        append_stream::AppendStream, release_check::ReleaseCheck, removed_nodes::RemovalSync,
        rivals::Rivals,
    },
    types::{Member, RaftId, TypeConfig, Vote, decode, encode},
};

/// Number of snapshot chunks that are read ahead of the connection.
const CHUNKS_IN_FLIGHT: usize = 4;
/// If a connection has had no reply for this long, a new one is made. After an interruption of the
/// network, data that waits in an old connection is sent only at the kernel's next retransmission,
/// which can be seconds after the network is back.
const SILENCE: Duration = Duration::from_millis(500);
/// How long the receiver may take to check and install a whole snapshot. If the receiver fails, the
/// connection reports it.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(10);

/// Connections to the other managers. They stay open, because an election must not wait for
/// handshakes.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    identity: Arc<tls::Identity>,
    peers: Arc<Mutex<BTreeMap<RaftId, Arc<Peer>>>>,
    store: SharedStore,
    /// Not set before Raft has started.
    removals: Arc<OnceLock<Weak<RemovalSync>>>,
    pub(crate) rivals: Rivals,
    pub(super) backoff: ElectionBackoff<TypeConfig>,
}

impl Transport {
    pub(crate) fn new(identity: Arc<tls::Identity>, store: SharedStore) -> Self {
        Self {
            identity,
            peers: Arc::default(),
            store,
            removals: Arc::default(),
            rivals: Rivals::default(),
            backoff: ElectionBackoff::default(),
        }
    }

    /// From now on the other managers are queried for removed nodes before votes are requested from
    /// them.
    pub(super) fn set_removal_sync(&self, removals: &Arc<RemovalSync>) {
        self.removals.get_or_init(|| Arc::downgrade(removals));
    }

    fn slack(&self) -> Duration {
        self.store.links().slack()
    }

    fn peer(&self, target: RaftId, node: &Member) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        let known = peers.get(&target).filter(|peer| peer.member == *node);
        known.cloned().unwrap_or_else(|| {
            let link = || Link::new(node.clone(), Arc::clone(&self.identity));
            let peer = Arc::new(Peer {
                member: node.clone(),
                control: link(),
                bulk: link(),
                bandwidth: Mutex::default(),
                release: ReleaseCheck::default(),
            });
            peers.insert(target, Arc::clone(&peer));
            peer
        })
    }
}

impl Ping for Transport {
    async fn ping(&self, id: RaftId, member: &Member) -> bool {
        let peer = self.peer(id, member);
        let Ok(mut client) = peer.control.client(self.slack()) else {
            return false;
        };
        let reply = client.get_leader(wire::Empty {}).await;
        peer.control.replied();
        reply.is_ok()
    }
}

impl RaftNetworkFactory<TypeConfig> for Transport {
    type Network = Connection;

    async fn new_client(&mut self, target: RaftId, node: &Member) -> Connection {
        Connection {
            target,
            peer: self.peer(target, node),
            all: self.clone(),
            stream: AppendStream::default(),
        }
    }
}

/// Another manager and the connections to it.
#[derive(Debug)]
struct Peer {
    member: Member,
    /// For heartbeats, votes and leadership transfers. They must not wait behind large messages.
    control: Link,
    /// For entries and snapshots.
    bulk: Link,
    /// It outlives openraft's connections, which end at every error.
    bandwidth: Mutex<Bandwidth>,
    release: ReleaseCheck,
}

impl Peer {
    fn bandwidth(&self) -> MutexGuard<'_, Bandwidth> {
        self.bandwidth.lock()
    }
}

/// A connection that is replaced when it has been silent for too long.
#[derive(Debug)]
struct Link {
    member: Member,
    identity: Arc<tls::Identity>,
    state: Mutex<LinkState>,
}

#[derive(Debug)]
struct LinkState {
    /// The client, or the reason why there is none.
    client: Result<RaftClient<Channel>, String>,
    /// Start of the oldest call that was made since the last reply.
    waiting_since: Option<Instant>,
}

impl Link {
    fn new(member: Member, identity: Arc<tls::Identity>) -> Self {
        let state = LinkState {
            client: connect(&member, &identity).map_err(|error| error.to_string()),
            waiting_since: None,
        };
        Self {
            member,
            identity,
            state: Mutex::new(state),
        }
    }

    /// The client for a new call. The slack counts twice: for the handshakes and for the reply.
    fn client(&self, slack: Duration) -> io::Result<RaftClient<Channel>> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if state
            .waiting_since
            .is_some_and(|since| now - since > SILENCE + slack * 2)
        {
            state.client = connect(&self.member, &self.identity).map_err(|error| error.to_string());
            state.waiting_since = None;
        }
        state.waiting_since.get_or_insert(now);
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidInput, reason);
        state.client.clone().map_err(invalid)
    }

    /// Records that a reply arrived, whatever it says.
    fn replied(&self) {
        let mut state = self.state.lock();
        state.waiting_since = None;
    }
}

fn connect(
    member: &Member,
    identity: &Arc<tls::Identity>,
) -> Result<RaftClient<Channel>, anyhow::Error> {
    let node_id: NodeId = member.node_id.parse()?;
    let channel = tls::exact_node(member.addr.clone(), &node_id, identity)?;
    Ok(RaftClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES))
}

/// The connection to another manager in the form that openraft uses.
#[derive(Debug)]
pub(crate) struct Connection {
    target: RaftId,
    peer: Arc<Peer>,
    all: Transport,
    /// For messages with entries.
    stream: AppendStream,
}

impl Connection {
    /// Fails if the node has been removed. Its replies must not count, but the local membership may
    /// still contain it.
    fn check_wanted(&self) -> io::Result<()> {
        let node = self.peer.member.node_id.parse::<NodeId>();
        if node.is_ok_and(|node| self.all.store.was_removed(&node)) {
            let text = format!("node {} was removed", self.peer.member.node_id);
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        Ok(())
    }

    /// Called before a vote request and before a reply counts, because a removed manager's vote or
    /// reply must not count. A leader that was suspended or disconnected for a long time may have
    /// missed a removal, too.
    async fn catch_up(&self) {
        if let Some(removals) = self.all.removals.get().and_then(Weak::upgrade) {
            removals.catch_up().await;
        }
    }

    /// Notes a member that replies as a manager of another cluster.
    fn note_refusal(&self, status: &Status) {
        if swarm_proto::status::from_status(status).reason == Some(Reason::OtherCluster)
            && let Ok(node) = self.peer.member.node_id.parse()
        {
            self.all.rivals.note(&node);
        }
    }

    /// Sends a request without entries.
    async fn heartbeat(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendReply, RPCError<TypeConfig>> {
        let limit = LEASE + self.all.slack();
        let send = |mut client: RaftClient<Channel>, message| async move {
            client.append_entries(message).await
        };
        self.call(&self.peer.control, rpc, limit, send).await
    }

    /// Fails unless the member has passed the [`ReleaseCheck`], if need be by a heartbeat.
    async fn check_release(&self, vote: Vote) -> Result<(), RPCError<TypeConfig>> {
        if self.peer.release.has_passed() {
            return Ok(());
        }
        let probe = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        self.heartbeat(&probe).await.map(drop)
    }

    /// Sends a request and waits for the reply, at most for `limit`.
    async fn call<Q, A, F>(
        &self,
        link: &Link,
        request: &Q,
        limit: Duration,
        send: impl FnOnce(RaftClient<Channel>, RaftMessage) -> F,
    ) -> Result<A, RPCError<TypeConfig>>
    where
        Q: Serialize,
        A: DeserializeOwned,
        F: Future<Output = Result<Response<RaftMessage>, Status>>,
    {
        let exchange = async {
            self.check_wanted()?;
            let message = RaftMessage {
                target: self.target,
                body: encode(request)?,
                ..RaftMessage::default()
            };
            let reply = send(link.client(self.all.slack())?, message).await;
            link.replied();
            let reply = reply.inspect_err(|status| self.note_refusal(status));
            let reply = reply.map_err(io::Error::other)?;
            self.catch_up().await;
            self.check_wanted()?; // the removal may have become known during the call
            let reply = reply.into_inner();
            let reads = feature_level::from_wire(reply.feature_level);
            self.peer.release.note_reply(&self.peer.member, reads)?;
            let sync = Duration::from_millis(reply.sync_ms.into());
            self.all.store.set_sync_time(self.target, sync);
            io::Result::Ok((decode::<A>(&reply.body)?, reads))
        };
        let exchanged = match tokio::time::timeout(limit, exchange).await {
            Ok(exchanged) => exchanged,
            Err(elapsed) => Err(elapsed.into()),
        };
        let reads = exchanged.as_ref().ok().map(|(_, level)| *level);
        self.all.store.set_member_level(self.target, reads);
        let is_refused = exchanged.as_ref().is_err_and(is_refusal);
        self.all
            .store
            .set_connection_refused(self.target, is_refused);
        let reply = exchanged.map(|(reply, _)| reply);
        reply.map_err(|error: io::Error| unreachable(&error))
    }
}

/// Whether the other host refused the connection: it is alive, but no manager listens there.
fn is_refusal(error: &io::Error) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        let system = error.downcast_ref::<io::Error>();
        if system.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            return true;
        }
        cause = error.source();
    }
    false
}

fn unreachable(error: &io::Error) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(error.to_string())))
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if self.all.store.links().is_paused() {
            return Err(unreachable(&io::Error::other("paused without a majority")));
        }
        if rpc.entries.is_empty() {
            return self.heartbeat(&rpc).await?.into_result(&rpc);
        }
        self.check_release(rpc.vote).await?;

        let latency = self.all.store.latency(self.target);
        let (batch, began) = (self.peer.bandwidth().fit(&mut rpc, latency), Instant::now());
        let mut stream = std::mem::take(&mut self.stream);
        let reply = self
            .call(&self.peer.bulk, &rpc, batch.timeout, |client, message| {
                stream.append(client, message)
            })
            .await;
        self.stream = stream;
        (self.peer.bandwidth()).observe(&batch, began.elapsed(), reply.is_ok());
        AppendReply::into_result(reply?, &rpc)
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
        self.catch_up().await;
        let rpc = Candidacy::from(rpc);
        let (link, limit) = (&self.peer.control, VOTE_TIMEOUT);
        self.call(link, &rpc, limit, |mut client, message| async move {
            client.vote(message).await
        })
        .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.catch_up().await;
        let rpc = Candidacy::from(rpc);
        let (link, limit) = (&self.peer.control, LEASE + self.all.slack());
        self.call(link, &rpc, limit, |mut client, message| async move {
            client.pre_vote(message).await
        })
        .await
        .map(|reply| self.all.backoff.filter(reply))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let (link, limit) = (&self.peer.control, option.hard_ttl());
        self.call(link, &req, limit, |mut client, message| async move {
            client.transfer_leader(message).await
        })
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption, // its time limit is meant for small messages
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.check_release(vote).await?;

        let send = async {
            self.check_wanted()?;
            let mut client = self.peer.bulk.client(self.all.slack())?;
            let (chunks, moved) = stream_snapshot(self.target, &vote, &snapshot)?;
            let reply = moving(moved, client.install_snapshot(chunks)).await?;
            self.peer.bulk.replied();
            self.catch_up().await;
            self.check_wanted()?;
            decode::<SnapshotResponse<TypeConfig>>(&reply.into_inner().body)
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => sent.map_err(|error| {
                tracing::warn!(target = self.target, %error, "cannot send a snapshot; retrying");
                unreachable(&error).into()
            }),
        }
    }
}

/// The messages of a snapshot, which are read from disk as the connection needs them, and a counter
/// of the messages taken.
fn stream_snapshot(
    target: RaftId,
    vote: &Vote,
    snapshot: &SnapshotOf<TypeConfig, SnapshotData>,
) -> io::Result<(ReceiverStream<wire::SnapshotChunk>, watch::Receiver<u64>)> {
    let first = header(target, vote, &snapshot.meta, &snapshot.snapshot)?;
    let chunks = chunks(&snapshot.snapshot);
    let (sender, receiver) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let (count, moved) = watch::channel(0);
    tokio::task::spawn_blocking(move || {
        for chunk in std::iter::once(Ok(first)).chain(chunks) {
            let chunk = match chunk {
                Ok(chunk) => chunk,
                Err(error) => {
                    // the receiver detects that the checksum is missing
                    tracing::error!(%error, "a snapshot cannot be read");
                    return;
                }
            };
            if sender.blocking_send(chunk).is_err() {
                return; // the receiver has replied, or the transfer was cancelled
            }
            count.send_modify(|count| *count += 1);
        }
    });
    Ok((ReceiverStream::new(receiver), moved))
}

/// Waits for the reply to a transfer. While chunks are being taken there is no limit; after the
/// last one, the limit is the time for installing the snapshot.
async fn moving<T>(
    mut moved: watch::Receiver<u64>,
    reply: impl Future<Output = Result<T, Status>>,
) -> io::Result<T> {
    let stalled = async {
        loop {
            match tokio::time::timeout(STALL, moved.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_all_sent)) => {
                    tokio::time::sleep(INSTALL_TIMEOUT).await;
                    return "the other manager did not install the snapshot in time";
                }
                Err(_elapsed) => return "the other manager stopped receiving the snapshot",
            }
        }
    };
    tokio::select! {
        reply = reply => reply.map_err(io::Error::other),
        why = stalled => Err(io::Error::new(io::ErrorKind::TimedOut, why)),
    }
}
