//! Calls from a manager to an agent, which the test plays.

use std::{future::pending, sync::Arc};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use swarm_model::{
    agent_call::{
        AgentRequest, CallFailure, CallInput, Connection, ExecRequest, PluginCall, Reply, ReplyItem,
    },
    error::Code,
    feature_level,
    id::NodeId,
    requests::TaskScope,
    types::{NodeDescription, Role},
};
use swarm_proto::{
    MAX_MESSAGE_BYTES,
    client::{AgentsClient, DispatcherClient, Hello},
    tls::{self, Identity},
    wire::{self, reply_upload::Kind},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};
use tonic::transport::Channel;

use crate::host::{
    Host,
    fixtures::{service, slow_heartbeats, three, three_with},
    until, within,
};

fn channel(manager: &Host, identity: &Arc<Identity>) -> Channel {
    tls::any_manager(manager.addr.to_string(), identity).unwrap()
}

/// A new worker and its connection to a manager.
async fn worker(manager: &Host) -> (NodeId, Channel) {
    let identity = manager.join_as(&manager.control(), Role::Worker).await;
    (identity.this_node().node_id, channel(manager, &identity))
}

async fn manager() -> Host {
    let host = Host::start().await;
    host.try_init(slow_heartbeats()).await.unwrap();
    host
}

/// Starts a call, as the agent on the manager's host does.
fn call(manager: &Host, node: &NodeId, request: AgentRequest) -> JoinHandle<Reply> {
    let (client, node) = (
        AgentsClient::new(tls::unix(&manager.socket())),
        node.clone(),
    );
    tokio::spawn(async move { within("the reply", client.call(&node, &request)).await })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_larger_than_a_message_passes_followers_on_both_sides() {
    let [leader, second, third] = three().await;
    let identity = leader.join_as(&leader.control(), Role::Worker).await;
    let agent = AgentsClient::new(channel(&second, &identity));
    let mut calls = agent.listen().await.unwrap();
    let sent = AgentRequest::Flows {
        service: Some("web".to_owned()),
        limit: 7,
    };
    let reply = call(&third, &identity.this_node().node_id, sent.clone());
    let row = |idle| Connection {
        client: "x".repeat(1024),
        idle,
        ..Connection::default()
    };
    let rows = (0..MAX_MESSAGE_BYTES as u64 / 1000).map(row);
    let items: Vec<_> = rows.map(ReplyItem::Connection).collect();
    let incoming = within("the call", calls.next()).await.unwrap().unwrap();
    let served = incoming.serve(async |request, reply, _input| {
        assert_eq!(request, sent);
        reply.send(&items).await
    });
    within("the upload", served).await.unwrap();
    assert_eq!(reply.await.unwrap().unwrap(), items);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_failure_of_a_call_has_its_type() {
    let host = manager().await;
    let (node, connection) = worker(&host).await;
    let failure = async |reply: JoinHandle<Reply>| reply.await.unwrap().unwrap_err();
    let verify = || call(&host, &node, AgentRequest::Verify);
    assert_eq!(failure(verify()).await, CallFailure::NotConnected);
    let to_plugin = call(&host, &node, AgentRequest::Plugin(PluginCall::default()));
    let refused = CallFailure::Error("only the leader calls plugins".to_owned());
    assert_eq!(failure(to_plugin).await, refused);

    let _session = register(&connection).await;
    assert_eq!(failure(verify()).await, CallFailure::NotConnected);

    let mut calls = AgentsClient::new(connection).listen().await.unwrap();
    let mut next = async || within("the call", calls.next()).await.unwrap().unwrap();
    let (reply, error) = (verify(), CallFailure::Error("no plan".to_owned()));
    next()
        .await
        .serve(|_, _, _| async { Err(error.clone()) })
        .await
        .unwrap();
    assert_eq!(failure(reply).await, error);

    let (reply, late) = (verify(), next().await);
    assert_eq!(failure(reply).await, CallFailure::Timeout);
    late.serve(|_, _, _| pending()).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_agent_stops_its_work_when_the_caller_goes_away() {
    let host = manager().await;
    let (node, connection) = worker(&host).await;
    let mut calls = AgentsClient::new(connection).listen().await.unwrap();
    let caller = call(&host, &node, AgentRequest::Drops);
    let incoming = within("the call", calls.next()).await.unwrap().unwrap();
    let (working, stopped) = oneshot::channel::<()>();
    tokio::spawn(incoming.serve(|_, _, _| async move {
        let _working = working;
        caller.abort();
        pending().await
    }));
    within("the cancellation", stopped).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_can_neither_call_a_node_nor_reply_for_it() {
    let host = manager().await;
    let ((node, own), (_, other)) = (worker(&host).await, worker(&host).await);
    let mut agent = wire::agents_client::AgentsClient::new(own);
    let mut calls = agent.listen(wire::Empty {}).await.unwrap().into_inner();
    let refused = AgentsClient::new(other.clone())
        .call(&node, &AgentRequest::Drops)
        .await;
    let text = "the role of the caller does not allow this call";
    assert_eq!(refused, Err(CallFailure::Error(text.to_owned())));
    let (_input, inputs) = mpsc::channel(1);
    let exec = AgentRequest::Exec(ExecRequest::default());
    let refused = AgentsClient::new(other.clone()).open(&node, &exec, inputs);
    let refused = refused.await.err();
    assert_eq!(refused, Some(CallFailure::Error(text.to_owned())));

    let reply = call(&host, &node, AgentRequest::Drops);
    let id = within("the call", calls.message())
        .await
        .unwrap()
        .unwrap()
        .id;
    let accept = || {
        stream::iter([wire::ReplyUpload {
            kind: Some(Kind::Accept(id)),
        }])
    };
    let forged = wire::agents_client::AgentsClient::new(other)
        .reply(accept())
        .await;
    assert_eq!(forged.unwrap_err().code(), tonic::Code::NotFound);
    // The call still belongs to its node. A reply that breaks off is no success.
    agent.reply(accept()).await.unwrap();
    assert_eq!(reply.await.unwrap(), Err(CallFailure::NotConnected));
}

/// Opens a session, so that the node gets tasks until the result is dropped.
async fn register(connection: &Channel) -> impl Sized + use<> {
    let description = NodeDescription {
        feature_level: feature_level::CURRENT,
        ..NodeDescription::default()
    };
    let hello = Hello {
        description,
        data_path_addr: None,
        resume: None,
    };
    let dispatcher = DispatcherClient::new(connection.clone());
    within("a session", dispatcher.open(hello)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_not_read_holds_up_its_agent_and_no_other_call_of_a_follower() {
    const CHUNK: usize = 1 << 20;
    const CHUNKS: usize = 32;
    let [leader, follower, _third] = three_with(slow_heartbeats()).await;
    let identity = leader.join_as(&leader.control(), Role::Worker).await;
    let connect = || AgentsClient::new(channel(&follower, &identity));
    let mut calls = connect().listen().await.unwrap();
    let (input, inputs) = mpsc::channel(1);
    let caller = AgentsClient::new(tls::unix(&follower.socket()));
    let (node, exec) = (identity.this_node().node_id, ExecRequest::default());
    let opened = caller.open(&node, &AgentRequest::Exec(exec), inputs).await;
    let reply = opened.unwrap();
    let incoming = within("the call", calls.next()).await.unwrap().unwrap();
    let (progress, mut sent) = tokio::sync::watch::channel(0);
    let incoming = incoming.through(connect());
    let served = tokio::spawn(incoming.serve(|_, reply, mut input| async move {
        assert_eq!(input.recv().await, Some(CallInput::CloseStdin));
        for count in 1..=CHUNKS {
            reply.send(&[ReplyItem::Stdout(vec![0; CHUNK])]).await?;
            progress.send_replace(count);
        }
        pending().await
    }));
    input.send(CallInput::CloseStdin).await.unwrap();
    let filled = sent.wait_for(|count| *count >= 8);
    drop(within("the windows to fill", filled).await.unwrap());
    for _ in 0..20 {
        follower.control().nodes().await.unwrap();
    }
    assert!(*sent.borrow() < CHUNKS, "the managers keep the whole reply");
    let mut rest = reply.take(CHUNKS);
    let all = rest.by_ref().try_collect::<Vec<_>>();
    assert_eq!(within("the output", all).await.unwrap().len(), CHUNKS);
    drop(input);
    within("the cancellation", served).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_fetches_only_the_image_of_its_own_task() {
    let host = manager().await;
    let ((node, own), (source, other)) = (worker(&host).await, worker(&host).await);
    let _sessions = (register(&own).await, register(&other).await);
    let digest = format!("sha256:{}", "a".repeat(64));
    let mut spec = service("app", 1);
    spec.task.container.image = format!("docker.io/library/app@{digest}");
    spec.task.placement.constraints = vec![format!("node.id=={node}")];
    let control = host.control();
    control.create_service(&spec).await.unwrap();
    let tasks = async || control.tasks(TaskScope::Node(node.clone())).await.unwrap();
    until("the task has its node", async || !tasks().await.is_empty()).await;
    let task = tasks().await.remove(0).id;

    let other = AgentsClient::new(other);
    let refused = other.clone().find_image_source(&task, &[]).await;
    assert_eq!(refused.unwrap_err().code, Code::PermissionDenied);
    let refused = other.clone().fetch_blob(&task, &node, &digest, 0).await;
    let text = format!("task {task} is not assigned to node {source}");
    assert_eq!(refused.err(), Some(CallFailure::Error(text)));

    let mut calls = other.listen().await.unwrap();
    let fetched = AgentsClient::new(own).fetch_blob(&task, &source, "sha256:b", 7);
    let blob = fetched.await.unwrap();
    let incoming = within("the call", calls.next()).await.unwrap().unwrap();
    let data = [ReplyItem::Data(vec![1, 2])];
    let expected = AgentRequest::ReadBlob {
        reference: spec.task.container.image,
        digest: "sha256:b".to_owned(),
        offset: 7,
    };
    let served = incoming.serve(async |request, reply, _input| {
        assert_eq!(request, expected);
        reply.send(&data).await
    });
    within("the upload", served).await.unwrap();
    assert_eq!(blob.try_collect::<Vec<_>>().await.unwrap(), data);
}
