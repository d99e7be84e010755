//! What the agents of the fake cluster reply to the manager's calls.

use swarm_model::{
    agent_call::{
        AgentRequest, CallFailure, Connection, DropReport, Reply, ReplyItem, ServiceTraffic,
        StandaloneContainer, Verification,
    },
    id::NodeId,
};

use super::world::MANAGER;

/// The manager's node has 300,000 connections and returns one. The worker's agent fails.
pub(super) fn reply(node: &NodeId, request: &AgentRequest) -> Reply {
    let (items, failure) = match request.clone() {
        AgentRequest::Flows { service, limit } => {
            let row = Connection {
                service,
                ..Connection::default()
            };
            let omitted = ReplyItem::Omitted(300_000 - limit);
            (
                vec![ReplyItem::Connection(row), omitted],
                CallFailure::Timeout,
            )
        }
        AgentRequest::Traffic => (
            vec![ReplyItem::Traffic(ServiceTraffic::default())],
            CallFailure::NotConnected,
        ),
        AgentRequest::Usage => (Vec::new(), CallFailure::Timeout),
        AgentRequest::Containers => {
            let row = StandaloneContainer {
                name: "tool".to_owned(),
                volumes: vec!["data".to_owned()],
                ..StandaloneContainer::default()
            };
            (vec![ReplyItem::Container(row)], CallFailure::Unsupported)
        }
        AgentRequest::Drops => (
            vec![ReplyItem::Drops(DropReport::default())],
            CallFailure::Unsupported,
        ),
        AgentRequest::Verify => (
            vec![ReplyItem::Verification(Verification::default())],
            CallFailure::Error("no assignments".to_owned()),
        ),
        AgentRequest::Matrix(query) => (crate::matrix::reply(&query), CallFailure::Unsupported),
        AgentRequest::Policy | AgentRequest::Volumes { .. } | AgentRequest::FindImage { .. } => {
            return Ok(Vec::new());
        }
        AgentRequest::Exec(_)
        | AgentRequest::Capture(_)
        | AgentRequest::Diagnostics { .. }
        | AgentRequest::ReadVolume(_)
        | AgentRequest::ProbeAddress(_)
        | AgentRequest::Probe(_)
        | AgentRequest::Plugin(_)
        | AgentRequest::Import(_)
        | AgentRequest::ReadBlob { .. } => {
            return Err(CallFailure::Unsupported);
        }
    };
    (node.as_str() == MANAGER).then_some(items).ok_or(failure)
}
