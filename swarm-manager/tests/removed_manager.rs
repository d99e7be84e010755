//! Tests with a removed manager that still sends messages with its valid certificate, to managers
//! that have no contact to others. They use the real binary.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use futures::{StreamExt as _, stream::BoxStream};
use swarm_model::{
    error::{self, ControlError, Reason},
    feature_level::CURRENT,
    id::NodeId,
    types::{RemovedNodes, Role},
};
use swarm_proto::{
    Wire as _,
    client::{CaClient, ControlClient},
    status,
    tls::{self, Identity},
    wire::{
        self, RaftMessage,
        ca_client::CaClient as Ca,
        raft_client::RaftClient,
        raft_server::{Raft, RaftServer},
    },
};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::host::{
    Host,
    fixtures::{service, three},
    until, within,
};

/// How a manager treated a message from another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admitted {
    /// It read the message and found that the message is for another member.
    Yes,
    No,
}

/// Sends a manager a pre-vote request for a different member.
async fn send_pre_vote(identity: &Arc<Identity>, to: SocketAddr) -> Admitted {
    let channel = tls::any_manager(to.to_string(), identity).unwrap();
    let message = RaftMessage::default();
    let mut client = RaftClient::new(channel);
    let refused = within("a response", client.pre_vote(message))
        .await
        .unwrap_err();
    if refused.code() == Code::FailedPrecondition {
        return Admitted::Yes;
    }
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    Admitted::No
}

async fn removed_nodes(identity: &Arc<Identity>, at: SocketAddr) -> Result<RemovedNodes, Status> {
    let channel = tls::any_manager(at.to_string(), identity).unwrap();
    let mut client = RaftClient::new(channel);
    let asked = within("a response", client.get_removed_nodes(wire::Empty {})).await;
    asked.map(|removed| RemovedNodes::from_wire(removed.into_inner()).unwrap())
}

/// Forwards a call on behalf of another node. The manager must refuse it.
async fn renew_for(identity: &Arc<Identity>, whom: &NodeId, at: SocketAddr) -> ControlError {
    let csr_pem = tls::new_csr().unwrap().csr_pem;
    let mut request = Request::new(wire::RenewNodeCertificateRequest { csr_pem });
    for (name, value) in [
        ("swarm-forwarded", "1"),
        ("swarm-forwarded-role", "manager"),
        ("swarm-forwarded-node", whom.as_str()),
    ] {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    let channel = tls::any_manager(at.to_string(), identity).unwrap();
    let mut client = Ca::new(channel);
    let asked = within("a response", client.renew_node_certificate(request)).await;
    status::from_status(&asked.unwrap_err())
}

/// Demotes a node and waits until it is no longer a Raft member.
async fn demote(control: &ControlClient, id: &NodeId) {
    until("the node to be a worker", async || {
        let node = control.node(id.as_str()).await.unwrap();
        if node.spec.role == Role::Worker {
            return node.manager.is_none();
        }
        let mut spec = node.spec;
        spec.role = Role::Worker;
        match control.update_node(id, node.meta.version, &spec).await {
            Err(error) if error.message == "update out of sequence" => {}
            updated => drop(updated.unwrap()),
        }
        false
    })
    .await;
}

fn identity(host: &Host) -> Arc<Identity> {
    Identity::new(&host.credentials()).unwrap()
}

fn node_id(identity: &Arc<Identity>) -> NodeId {
    identity.this_node().node_id
}

/// A manager that has applied a removal refuses the node's messages permanently. It does so during
/// a long silence of the leader, and after a restart, when its applied state is that of its last
/// snapshot. A manager that joins learns of the removed nodes at once.
#[tokio::test(flavor = "multi_thread")]
async fn messages_of_a_removed_manager_are_refused_during_a_silence_and_after_a_restart() {
    let [first, mut second, third] = three().await;
    let control = first.control();
    let (newcomer, demoted) = (
        first.join_as(&control, Role::Manager).await,
        first.join_as(&control, Role::Manager).await,
    );
    demote(&control, &node_id(&demoted)).await;
    let removed = identity(&third);
    let id = node_id(&removed);
    demote(&control, &id).await;
    third.kill().await;
    control.remove_node(id.as_str(), true).await.unwrap();
    let own = identity(&first);
    until("the follower to apply the removal", async || {
        let known = removed_nodes(&own, second.addr).await.unwrap();
        known.contains(&id) && !known.contains(&node_id(&demoted))
    })
    .await;
    let refused = removed_nodes(&removed, second.addr).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");

    // Other calls of the removed node are refused as well. The reason shows its agent that it is no
    // longer a member.
    let csr = tls::new_csr().unwrap();
    for host in [&first, &second] {
        let channel = tls::any_manager(host.addr.to_string(), &removed).unwrap();
        let refused = CaClient::new(channel)
            .renew(&csr.csr_pem)
            .await
            .unwrap_err();
        assert_eq!(refused.reason, Some(Reason::NotMember), "{refused}");
        let refused = renew_for(&removed, &node_id(&own), host.addr).await;
        assert_eq!(refused.code, error::Code::PermissionDenied, "{refused}");
        assert_eq!(
            refused.reason, None,
            "the reason is only for the removed node itself"
        );
    }

    // The response to a joining manager contains the removed nodes.
    let channel = tls::any_manager(first.addr.to_string(), &newcomer).unwrap();
    let request = wire::JoinRequest {
        addr: "127.0.0.1:1".to_owned(),
        raft_id: 0,
        feature_level: CURRENT.0,
    };
    let joined = RaftClient::new(channel).join(request).await.unwrap();
    let reported = RemovedNodes::from_wire(joined.into_inner().removed.unwrap()).unwrap();
    assert!(reported.contains(&id) && !reported.contains(&node_id(&demoted)));

    first.kill().await;
    second.kill_and_restart().await;
    for non_member in [&newcomer, &demoted] {
        until("messages of unknown members to be accepted", async || {
            send_pre_vote(non_member, second.addr).await == Admitted::Yes
        })
        .await;
    }
    assert_eq!(
        send_pre_vote(&own, second.addr).await,
        Admitted::Yes,
        "a member"
    );
    assert_eq!(send_pre_vote(&removed, second.addr).await, Admitted::No);
}

/// A simulated manager that reports removed nodes. An accomplice also claims to have all entries.
#[derive(Clone, Default)]
struct Witness {
    removed: RemovedNodes,
    accomplice: bool,
    asked: Arc<AtomicUsize>,
    /// Messages that got a reply in a stream.
    streamed: Arc<AtomicUsize>,
}

impl Witness {
    /// A manager that reports this node as removed, with an entry that never expires.
    fn against(node: NodeId) -> Self {
        let later = swarm_model::time::Timestamp(u64::MAX);
        Self {
            removed: [(node, later)].into_iter().collect(),
            ..Self::default()
        }
    }

    fn acknowledgement(&self) -> Result<RaftMessage, Status> {
        if !self.accomplice {
            return Err(Status::unavailable("not simulated"));
        }
        Ok(RaftMessage {
            body: b"\x67Success".to_vec(), // in CBOR
            feature_level: CURRENT.0,
            ..RaftMessage::default()
        })
    }

    fn asked(&self) -> usize {
        self.asked.load(Ordering::SeqCst)
    }
}

#[tonic::async_trait]
impl Raft for Witness {
    type AppendStreamStream = BoxStream<'static, Result<RaftMessage, Status>>;

    async fn get_leader(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::LeaderReply>, Status> {
        Err(Status::unimplemented("a witness has no leader"))
    }

    /// Replies to two messages, and ends the call at the third.
    async fn append_stream(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let witness = self.clone();
        let replies = request.into_inner().enumerate().map(move |(number, _)| {
            if number == 2 {
                return Err(Status::unavailable("the stream breaks"));
            }
            witness.streamed.fetch_add(1, Ordering::SeqCst);
            witness.acknowledgement()
        });
        Ok(Response::new(replies.boxed()))
    }

    async fn join(
        &self,
        _: Request<wire::JoinRequest>,
    ) -> Result<Response<wire::JoinReply>, Status> {
        Err(Status::unavailable("not simulated"))
    }

    async fn leave(&self, _: Request<wire::LeaveRequest>) -> Result<Response<wire::Empty>, Status> {
        Err(Status::unavailable("not simulated"))
    }

    async fn get_removed_nodes(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::RemovedNodes>, Status> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        Ok(Response::new(self.removed.to_wire()))
    }

    async fn append_entries(
        &self,
        _request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        self.acknowledgement().map(Response::new)
    }

    async fn vote(&self, _request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        Err(Status::unavailable("not simulated"))
    }

    async fn pre_vote(
        &self,
        _request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        Err(Status::unavailable("not simulated"))
    }

    async fn transfer_leader(
        &self,
        _request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        Err(Status::unavailable("not simulated"))
    }

    async fn install_snapshot(
        &self,
        _request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<RaftMessage>, Status> {
        Err(Status::unavailable("not simulated"))
    }
}

/// Runs the simulated manager at the address of one that is gone.
async fn serve(witness: Witness, identity: &Arc<Identity>, at: SocketAddr) {
    let listener = tokio::net::TcpListener::bind(at).await.unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(identity.server_config().unwrap()));
    let incoming = futures::stream::unfold((listener, acceptor), |(listener, acceptor)| async {
        loop {
            let (tcp, _) = listener.accept().await.unwrap();
            if let Ok(tls) = acceptor.accept(tcp).await {
                return Some((Ok::<_, std::io::Error>(tls), (listener, acceptor)));
            }
        }
    });
    let server = tonic::transport::Server::builder().add_service(RaftServer::new(witness));
    tokio::spawn(server.serve_with_incoming(incoming));
}

/// One of three managers is offline while another one is removed. When it restarts, it seems to
/// have a majority together with the removed one. It must first ask the third one, which reports
/// the removal. Then it refuses the removed manager's messages and does not count its vote.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_was_offline_asks_for_removed_nodes_before_it_accepts_messages() {
    let [removed, living, away] = three().await;
    let away = away.killed().await;
    let (its, own) = (identity(&removed), identity(&living));
    let at = living.addr;
    living.kill().await;
    let removed = removed.killed().await;

    // No manager reports a removal. The messages must be accepted, because only this other manager
    // may be left of three.
    let away = away.restart().await;
    assert_eq!(send_pre_vote(&its, away.addr).await, Admitted::Yes);
    let away = away.killed().await;

    let witness = Witness::against(node_id(&its));
    serve(witness.clone(), &own, at).await;
    let away = away.restart().await;
    assert_eq!(send_pre_vote(&its, away.addr).await, Admitted::No);
    assert!(witness.asked() > 0);
    let removed = removed.restart().await;
    let refused = within("a refusal", away.control().nodes())
        .await
        .unwrap_err();
    assert!(
        refused
            .message
            .starts_with("The swarm does not have a leader."),
        "{refused}"
    );
    for manager in [&removed, &away] {
        assert!(!manager.local().status().await.unwrap().leader);
    }

    // The report is on disk, so the messages stay refused when no manager can be queried. But this
    // manager knows of the removal only from a report. It therefore does not pass it on, and does
    // not make the node's agent delete its data. It also ignores what the removed manager reports
    // about others.
    let (there, _) = (removed.addr, removed.kill().await);
    let liar = Witness::against(node_id(&own));
    serve(liar.clone(), &its, there).await;
    let away = away.killed().await.restart().await;
    assert_eq!(send_pre_vote(&its, away.addr).await, Admitted::No);
    assert_eq!(send_pre_vote(&own, away.addr).await, Admitted::Yes);
    assert_eq!(liar.asked(), 0);
    let reported = removed_nodes(&own, away.addr).await.unwrap();
    assert!(!reported.contains(&node_id(&its)), "{reported:?}");
    let channel = tls::any_manager(away.addr.to_string(), &its).unwrap();
    let csr = tls::new_csr().unwrap();
    let refused = CaClient::new(channel).renew(&csr.csr_pem).await;
    assert_eq!(refused.unwrap_err().reason, Some(Reason::NoLeader));
}

/// A leader that had no majority for a long time asks for removed nodes before it counts
/// acknowledgements again.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_lost_its_majority_asks_for_removed_nodes_before_it_counts_acknowledgements()
{
    let [leader, living, removed] = three().await;
    let (its, own) = (identity(&removed), identity(&living));
    let (at, there) = (living.addr, removed.addr);
    living.kill().await;
    removed.kill().await;
    until("the leader to have lost its majority", async || {
        !leader.local().status().await.unwrap().leader
    })
    .await;
    let since = Instant::now();
    until("the time after which it counts as offline", async || {
        since.elapsed() > swarm_manager_replica::timing::AWAY_AFTER
    })
    .await;
    let witness = Witness::against(node_id(&its));
    serve(witness.clone(), &own, at).await;
    let accomplice = Witness {
        accomplice: true,
        ..Witness::default()
    };
    serve(accomplice, &its, there).await;
    let (control, spec) = (leader.control(), service("web", 0));
    let written = Box::pin(control.create_service(&spec));
    let refused = within("a refusal", written).await;
    assert_eq!(refused.unwrap_err().reason, Some(Reason::NoLeader));
    assert!(witness.asked() > 0);
    assert!(!leader.local().status().await.unwrap().leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_appends_that_was_opened_before_a_removal_is_refused_after_it() {
    let [first, second, third] = three().await;
    let (control, removed) = (first.control(), identity(&third));
    let channel = tls::any_manager(second.addr.to_string(), &removed).unwrap();
    let (messages, queue) = futures::channel::mpsc::unbounded();
    let opened = RaftClient::new(channel).append_stream(queue).await;
    let mut replies = opened.unwrap().into_inner();
    let id = node_id(&removed);
    demote(&control, &id).await;
    third.kill().await;
    control.remove_node(id.as_str(), true).await.unwrap();
    until("the follower to apply the removal", async || {
        send_pre_vote(&removed, second.addr).await == Admitted::No
    })
    .await;
    messages.unbounded_send(RaftMessage::default()).unwrap();
    let refused = within("a response", replies.message()).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_travel_in_a_stream_and_no_write_fails_when_it_breaks() {
    let [leader, second, third] = three().await;
    let follower = Witness {
        accomplice: true,
        ..Witness::default()
    };
    let (its, at) = (identity(&second), second.addr);
    second.kill().await;
    serve(follower.clone(), &its, at).await;
    let streamed = || follower.streamed.load(Ordering::SeqCst);
    let (control, written) = (leader.control(), AtomicUsize::new(0));
    let write = async || {
        let name = format!("web{}", written.fetch_add(1, Ordering::SeqCst));
        let spec = service(&name, 0);
        Box::pin(control.create_service(&spec)).await.unwrap();
        streamed()
    };
    until("the first stream", async || write().await > 0).await;
    // From now on every write needs the simulated follower.
    third.kill().await;
    let before = streamed();
    until("three more streams", async || write().await > before + 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_appends_without_a_whole_message_is_ended() {
    let host = Host::start().await;
    host.init().await;
    let channel = tls::any_manager(host.addr.to_string(), &identity(&host)).unwrap();
    let opened = RaftClient::new(channel)
        .append_stream(futures::stream::pending())
        .await;
    let mut replies = opened.unwrap().into_inner();
    let ended = within("the end", replies.message()).await.unwrap_err();
    assert_eq!(ended.code(), Code::DeadlineExceeded, "{ended}");
}
