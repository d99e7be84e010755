//! Calls from a manager to an agent, which the test plays.

use std::{future::pending, sync::Arc};

use futures::stream;
use swarm_core::{
    agent_call::{AgentRequest, CallFailure, Connection, Reply, ReplyItem},
    id::NodeId,
    model::{FeatureLevel, NodeDescription, Role},
};
use swarm_proto::{
    MAX_MESSAGE_BYTES,
    client::{AgentsClient, DispatcherClient, Hello},
    tls::{self, Identity},
    wire::{self, reply_upload::Kind},
};
use tokio::{sync::oneshot, task::JoinHandle};
use tonic::transport::Channel;

use crate::host::{
    Host,
    fixtures::{slow_heartbeats, three},
    within,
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
    let served = incoming.serve(|request| {
        assert_eq!(request, sent);
        std::future::ready(Ok(items.clone()))
    });
    within("the upload", served).await.unwrap();
    assert!(reply.await.unwrap().unwrap() == items);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_failure_of_a_call_has_its_type() {
    let host = manager().await;
    let (node, connection) = worker(&host).await;
    let failure = async |reply: JoinHandle<Reply>| reply.await.unwrap().unwrap_err();
    let verify = || call(&host, &node, AgentRequest::Verify);
    assert_eq!(failure(verify()).await, CallFailure::NotConnected);

    let description = NodeDescription {
        feature_level: FeatureLevel(2),
        ..NodeDescription::default()
    };
    let hello = Hello {
        description,
        data_path_addr: None,
    };
    let dispatcher = DispatcherClient::new(connection.clone());
    let _session = within("a session", dispatcher.open(hello)).await.unwrap();
    assert_eq!(failure(verify()).await, CallFailure::Unsupported);

    let mut calls = AgentsClient::new(connection).listen().await.unwrap();
    let mut next = async || within("the call", calls.next()).await.unwrap().unwrap();
    let (reply, error) = (verify(), CallFailure::Error("no plan".to_owned()));
    next()
        .await
        .serve(|_| async { Err(error.clone()) })
        .await
        .unwrap();
    assert_eq!(failure(reply).await, error);

    let (reply, late) = (verify(), next().await);
    assert_eq!(failure(reply).await, CallFailure::Timeout);
    late.serve(|_| pending()).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_agent_stops_its_work_when_the_caller_goes_away() {
    let host = manager().await;
    let (node, connection) = worker(&host).await;
    let mut calls = AgentsClient::new(connection).listen().await.unwrap();
    let caller = call(&host, &node, AgentRequest::Drops);
    let incoming = within("the call", calls.next()).await.unwrap().unwrap();
    let (working, stopped) = oneshot::channel::<()>();
    tokio::spawn(incoming.serve(|_| async move {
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
