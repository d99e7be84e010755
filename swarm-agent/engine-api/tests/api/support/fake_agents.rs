//! What the agents of the fake cluster reply to the manager's calls.

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use swarm_model::{
    agent_call::{
        AgentRequest, CallFailure, CaptureBatch, CapturedFrame, Connection, DropReport,
        ImportReply, Reply, ReplyItem, ServiceTraffic, StandaloneContainer, Verification,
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
        AgentRequest::Policy => {
            let row = swarm_model::agent_call::PolicyTraffic {
                names: vec!["secret.example".to_owned()],
                ..Default::default()
            };
            (vec![ReplyItem::Policy(row)], CallFailure::Unsupported)
        }
        AgentRequest::Diagnostics { .. } => (
            Vec::new(),
            CallFailure::Error("the disk is full".to_owned()),
        ),
        AgentRequest::Volumes { .. } | AgentRequest::FindImage { .. } => {
            return Ok(Vec::new());
        }
        AgentRequest::Exec(_)
        | AgentRequest::Capture(_)
        | AgentRequest::ReadVolume(_)
        | AgentRequest::ProbeAddress(_)
        | AgentRequest::Probe(_)
        | AgentRequest::Plugin(_)
        | AgentRequest::Backup(_)
        | AgentRequest::Import(_)
        | AgentRequest::ReadBlob { .. } => {
            return Err(CallFailure::Unsupported);
        }
    };
    (node.as_str() == MANAGER).then_some(items).ok_or(failure)
}

pub(super) type Items = BoxStream<'static, Result<ReplyItem, CallFailure>>;

/// An import fails. The manager's node captures one frame, which has the request as its content.
pub(super) fn open(node: &NodeId, request: &AgentRequest) -> Items {
    if let AgentRequest::Import(step) = request {
        let progress = ReplyItem::Import(ImportReply::Progress(7));
        let failure = CallFailure::Error(format!("{node}: {step:?}"));
        return stream::iter([Ok(progress), Err(failure)]).boxed();
    }
    if node.as_str() != MANAGER {
        return stream::iter([Err(CallFailure::Unsupported)]).boxed();
    }
    let frame = CapturedFrame {
        data: format!("{request:?}").into(),
        ..CapturedFrame::default()
    };
    let batch = ReplyItem::Captured(CaptureBatch {
        frames: vec![frame],
        ..CaptureBatch::default()
    });
    stream::iter([Ok(batch)]).chain(stream::pending()).boxed()
}
