//! The Raft service: messages between managers, and joining and leaving the group. A message is
//! accepted only if it is addressed to this member and its sender is not known to be removed.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use openraft::{
    raft::{AppendEntriesRequest, TransferLeaderRequest},
    storage::Snapshot,
};
use serde::{Serialize, de::DeserializeOwned};
use swarm_manager_core::leader::check_manager_move;
use swarm_manager_replica::{
    Message,
    messages::Candidacy,
    timing::{REACH_TIMEOUT, STALL},
};
use swarm_model::{
    error::{Code, ControlError, Reason},
    feature_level,
    id::NodeId,
    types::FeatureLevel,
};
use swarm_proto::{
    Wire,
    client::CaClient,
    tls,
    wire::{self, RaftMessage, raft_server, snapshot_chunk::Part},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    caller::{self, Caller},
    malformed, refuse,
};
use crate::{
    daemon::{Manager, Running},
    raft::{
        storage::snapshot::{Incoming, IncomingError, vote_of},
        types::{RaftId, TypeConfig, Vote, decode, encode},
    },
};

/// The Raft service.
#[derive(Clone, Debug)]
pub(crate) struct RaftApi {
    manager: Arc<Manager>,
    /// Held while a snapshot arrives, so that there is one at a time.
    installing: Arc<tokio::sync::Mutex<()>>,
}

impl RaftApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self {
            manager,
            installing: Arc::default(),
        }
    }

    /// The Raft node and the caller, unless the caller was removed.
    async fn authorize(&self, caller: Caller) -> Result<(Arc<Running>, NodeId), Status> {
        let running = self.manager.running().map_err(refuse)?;
        let sender = caller.node().cloned().map_err(refuse)?;
        if running.raft.admits_sender(&sender) {
            running.raft.removal_sync().catch_up().await;
        }
        if running.raft.admits_sender(&sender) {
            return Ok((running, sender));
        }
        Err(refuse(not_a_member(&sender)))
    }

    /// Refuses a leader that is no member here, and that takes this node for another member: it leads
    /// the cluster from which this one was forced.
    fn check_same_cluster(&self, request: &Request<RaftMessage>) -> Result<(), Status> {
        let running = self.manager.running().map_err(refuse)?;
        if request.get_ref().target == running.raft.this().raft_id {
            return Ok(());
        }
        let sender = caller::node_of(request)?;
        if running.raft.live_leader().is_none() || running.raft.member_of(&sender).is_some() {
            return Ok(());
        }
        running.raft.rivals().note(&sender);
        Err(refuse(not_a_member(&sender).because(Reason::OtherCluster)))
    }

    /// Decodes a message and checks that its sender may send it. `what` returns the member that the
    /// message names as its sender, and its purpose.
    async fn receive<Q: DeserializeOwned>(
        &self,
        request: Request<RaftMessage>,
        what: impl FnOnce(&Q) -> (RaftId, Message),
    ) -> Result<(Arc<Running>, Q), Status> {
        let (running, sender) = self.authorize(caller::of_request(&request)?).await?;
        let message = request.into_inner();
        check_target(&running, message.target)?;
        let body =
            decode(&message.body).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (number, what) = what(&body);
        admit(&running, &sender, number, what)?;
        Ok((running, body))
    }
}

fn not_a_member(node: &NodeId) -> ControlError {
    ControlError::new(
        Code::PermissionDenied,
        format!("node {node} is not a member of raft"),
    )
}

fn admit(running: &Running, sender: &NodeId, number: RaftId, what: Message) -> Result<(), Status> {
    if running.raft.admits(sender, number, what) {
        return Ok(());
    }
    Err(refuse(ControlError::new(
        Code::PermissionDenied,
        format!("node {sender} is not known here as member {number} of raft"),
    )))
}

fn check_target(running: &Running, target: RaftId) -> Result<(), Status> {
    let us = running.raft.this().raft_id;
    if target == us {
        return Ok(());
    }
    Err(refuse(ControlError::new(
        Code::FailedPrecondition,
        format!("the message is for raft member {target}, this is {us}"),
    )))
}

fn reply<T: Serialize>(running: &Running, value: &T) -> Result<Response<RaftMessage>, Status> {
    let body = encode(value).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(RaftMessage {
        target: 0,
        body,
        feature_level: feature_level::CURRENT.0,
        sync_ms: running
            .raft
            .sync_time()
            .as_millis()
            .try_into()
            .unwrap_or(u32::MAX),
    }))
}

fn failed(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft: {error}"))
}

#[tonic::async_trait]
impl raft_server::Raft for RaftApi {
    type AppendStreamStream = BoxStream<'static, Result<RaftMessage, Status>>;

    async fn join(
        &self,
        request: Request<wire::JoinRequest>,
    ) -> Result<Response<wire::JoinReply>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let source = caller::of_request(&request)?.addr;
        let request = request.into_inner();
        let addr = SocketAddr::from_wire(request.addr).map_err(malformed)?;
        let claimed: Vec<_> = source.into_iter().chain([addr.ip()]).collect();
        check_move(&running, &node, &claimed).map_err(refuse)?;
        // The change runs in a task of its own: if it were dropped with this call, Raft would need
        // two majorities until another change finished it.
        let (joining, caller) = (Arc::clone(&running), node.clone());
        let reads = feature_level::from_wire(request.feature_level);
        let join = async move { join(&joining, &node, addr, request.raft_id, reads).await };
        let joined = tokio::spawn(join).await;
        let joined = joined.map_err(|error| Status::internal(error.to_string()))?;
        let raft_id = joined.map_err(refuse)?;
        Ok(Response::new(wire::JoinReply {
            raft_id,
            removed: Some(running.raft.store().removed_nodes().to_wire()),
            member: Some(running.raft.member_of(&caller).unwrap_or_default()),
        }))
    }

    async fn get_leader(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::LeaderReply>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let caller = caller::of_request(&request)?;
        let node = caller.node().map_err(refuse)?;
        if running.raft.store().was_removed(node) {
            return Err(refuse(not_a_member(node)));
        }
        let raft_id = running.raft.live_leader().unwrap_or_default();
        Ok(Response::new(wire::LeaderReply { raft_id }))
    }

    async fn get_removed_nodes(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::RemovedNodes>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let caller = caller::of_request(&request)?;
        let node = caller.node().map_err(refuse)?;
        let mut members = running.raft.members().into_values();
        let is_member = members.any(|member| member.node_id == node.as_str());
        if !is_member || running.raft.store().was_removed(node) {
            return Err(refuse(not_a_member(node)));
        }
        let removed = running.raft.store().removed_nodes();
        Ok(Response::new(removed.to_wire()))
    }

    async fn leave(
        &self,
        request: Request<wire::LeaveRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        running.raft.leave(&node).await.map_err(refuse)?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn append_entries(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let what = |entries: &AppendEntriesRequest<TypeConfig>| {
            (sender_id(&entries.vote), Message::Entries)
        };
        self.check_same_cluster(&request)?;
        let (running, entries) = self.receive(request, what).await?;
        let response = running.raft.append_entries(entries).await;
        reply(&running, &response.map_err(refuse)?)
    }

    /// Each message is checked like a call of its own, because its sender may have been removed
    /// since the stream began.
    async fn append_stream(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let caller = caller::of_request(&request)?;
        let (running, _sender) = self.authorize(caller.clone()).await?;
        let api = self.clone();
        let messages = stream::try_unfold(request.into_inner(), async |mut messages| {
            Ok(next_message(&mut messages)
                .await?
                .map(|next| (next, messages)))
        });
        let replies = messages.and_then(move |message| {
            let (api, mut request) = (api.clone(), Request::new(message));
            request.extensions_mut().insert(caller.clone());
            async move { Ok(api.append_entries(request).await?.into_inner()) }
        });
        let stopped = running.stop.clone().cancelled_owned();
        Ok(Response::new(replies.take_until(stopped).boxed()))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let what = |vote: &Candidacy| {
            let by_transfer = vote.leadership_transfer;
            (sender_id(&vote.vote), Message::Vote { by_transfer })
        };
        let (running, vote) = self.receive(request, what).await?;
        reply(&running, &running.raft.vote(vote).await.map_err(failed)?)
    }

    async fn pre_vote(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let what = |vote: &Candidacy| (sender_id(&vote.vote), Message::PreVote);
        let (running, vote) = self.receive(request, what).await?;
        reply(
            &running,
            &running.raft.pre_vote(vote).await.map_err(failed)?,
        )
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let what = |transfer: &TransferLeaderRequest<TypeConfig>| {
            (sender_id(transfer.from_leader()), Message::Transfer)
        };
        let (running, transfer) = self.receive(request, what).await?;
        reply(
            &running,
            &running
                .raft
                .transfer_leader(transfer)
                .await
                .map_err(failed)?,
        )
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<RaftMessage>, Status> {
        let (running, sender) = self.authorize(caller::of_request(&request)?).await?;
        let Ok(_only) = self.installing.try_lock() else {
            return Err(Status::resource_exhausted(
                "another snapshot is being received",
            ));
        };
        let mut chunks = request.into_inner();
        let mut incoming = Incoming::new(running.raft.snapshot_dir().clone());
        let mut claimed_id = None;
        while let Some(chunk) = next_message(&mut chunks).await? {
            if let Some(Part::Header(header)) = &chunk.part {
                check_target(&running, header.target)?;
                let vote =
                    vote_of(header).map_err(|error| Status::invalid_argument(error.to_string()))?;
                admit(&running, &sender, sender_id(&vote), Message::Snapshot)?;
                claimed_id = Some(sender_id(&vote));
            }
            incoming = on_disk(move || {
                incoming.accept(chunk)?;
                Ok(incoming)
            })
            .await?;
        }
        let (vote, meta, snapshot) = on_disk(move || incoming.finish()).await?;
        // The transfer took a while, and the sender may have been removed meanwhile.
        if let Some(number) = claimed_id {
            admit(&running, &sender, number, Message::Snapshot)?;
        }
        let snapshot = Snapshot { meta, snapshot };
        let installed = running.raft.install_snapshot(vote, snapshot).await;
        reply(&running, &installed.map_err(refuse)?)
    }
}

/// The member that a vote names: a leader or a candidate.
fn sender_id(vote: &Vote) -> RaftId {
    vote.leader_id.node_id
}

/// The next message of a stream. The time for it is limited: half a message holds memory even after
/// its sender's removal, and the snapshot of another leader may be waiting. A leader opens its
/// stream of appends again when it has more.
async fn next_message<T>(messages: &mut Streaming<T>) -> Result<Option<T>, Status> {
    let next = tokio::time::timeout(STALL, messages.message()).await;
    next.map_err(|_elapsed| Status::deadline_exceeded("timeout waiting for the next message"))?
}

/// Handles an arriving snapshot on a thread for blocking work.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, IncomingError> + Send + 'static,
) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Status::internal(error.to_string()))?
        .map_err(|error| match &error {
            IncomingError::Disk(source) => {
                tracing::error!(%source, "cannot store a received snapshot");
                Status::resource_exhausted(error.to_string())
            }
            IncomingError::Order
            | IncomingError::Size { .. }
            | IncomingError::TooLarge { .. }
            | IncomingError::Checksum => Status::invalid_argument(error.to_string()),
        })
}

/// Keeps a copy of a manager from taking its place in the group.
fn check_move(running: &Running, node: &NodeId, claimed: &[IpAddr]) -> Result<(), ControlError> {
    let store = running.raft.store().read();
    let Some(known) = store.node(node).filter(|it| it.manager.is_some()) else {
        return Ok(());
    };
    let replies = !running.unreachable_managers(&store).contains(node);
    check_manager_move(known, replies, claimed)
}

/// Adds a manager to the group, under the address at which it wants to be reached.
pub(crate) async fn join(
    running: &Running,
    node: &NodeId,
    addr: SocketAddr,
    raft_id: RaftId,
    reads: FeatureLevel,
) -> Result<RaftId, ControlError> {
    let reachable = check_reachable(running, node, addr);
    let join = running.raft.join(node, addr, raft_id, reads, reachable);
    join.await
}

/// Checks that the joining manager responds at the address that it gave, before it becomes a
/// member.
async fn check_reachable(
    running: &Running,
    node: &NodeId,
    addr: SocketAddr,
) -> Result<(), ControlError> {
    let unreachable = |reason: String| {
        let text = format!(
            "could not connect to prospective new cluster member using its advertised address {addr}: {reason}"
        );
        ControlError::new(Code::FailedPrecondition, text)
    };
    let channel = tls::exact_node(addr.to_string(), node, &running.identity)
        .map_err(|error| unreachable(error.to_string()))?;
    let client = CaClient::new(channel);
    match tokio::time::timeout(REACH_TIMEOUT, client.root_certificate()).await {
        Ok(Ok(_pem)) => Ok(()),
        Ok(Err(error)) => Err(unreachable(error.message)),
        Err(_elapsed) => Err(unreachable("no response".to_owned())),
    }
}
