//! The service for calls to agents. `relay` connects a caller with an agent, and `images` and
//! `volumes` make such calls for a node that needs the image of a task, or the data of a move.
//! `network_test` makes them for probes between the nodes, and `plugins` for the leader's own calls
//! to plugins, such as those for `secrets`. `backups` has the leader's jobs of off-site backups,
//! and `trials` reads the traffic of canaries.

pub(crate) mod backups;
mod images;
mod network_test;
mod plugins;
mod relay;
mod secrets;
pub(crate) mod trials;
mod volumes;

use std::sync::{Arc, atomic::AtomicUsize};

use swarm_manager_core::ca::check_node_role;
use swarm_model::{
    agent_call::{CallFailure, VolumePass},
    ca::{Method, may_call},
    id::{FileId, NodeId, TaskId},
    types::Role,
};
use swarm_proto::{
    Wire as _,
    client::AGENT_CALL_TIMEOUT,
    wire::{self, agent_request, agents_server::Agents, open_upload, reply_upload::Kind},
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::relay::{ACCEPT_TIMEOUT, Accepted, CALL_QUEUE, Parts, begin, copy, respond};
pub(crate) use self::{plugins::call_plugin, relay::Relay};
use super::{
    agent_stream::{Outgoing, ResponseStream, until_store},
    caller::{self, Caller},
    findings::findings,
    malformed, refuse,
};
use crate::daemon::{Manager, Running};

/// Maximal size of the reply to a `Call`. The largest report has about a quarter of it.
const MAX_REPLY_BYTES: usize = 128 * 1024 * 1024;
/// Number of calls that may wait for a slow agent.
const AGENT_QUEUE: usize = 64;

/// The service for calls to agents.
#[derive(Clone, Debug)]
pub(crate) struct AgentsApi {
    manager: Arc<Manager>,
}

impl AgentsApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self { manager }
    }
}

#[tonic::async_trait]
impl Agents for AgentsApi {
    type CallStream = Parts;
    type OpenStream = Parts;
    type FetchBlobStream = Parts;
    type FetchVolumeStream = Parts;
    type ListenStream = ResponseStream<wire::IncomingCall>;
    type ReplyStream = ResponseStream<wire::CallInput>;

    async fn call(&self, request: Request<wire::CallRequest>) -> Result<Response<Parts>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let wire::CallRequest { node, request } = request.into_inner();
        check_relayed(request.as_ref())?;
        let node = NodeId::from_wire(node).map_err(malformed)?;
        let parts = respond(running, |running, caller| async move {
            let mut accepted = begin(&running, &node, request).await?;
            let bytes = AtomicUsize::new(0);
            let copied = copy(&mut accepted.upload, &caller, MAX_REPLY_BYTES, &bytes);
            let copied = timeout(AGENT_CALL_TIMEOUT, copied).await;
            copied.unwrap_or(Err(CallFailure::Timeout))
        });
        Ok(Response::new(parts))
    }

    async fn open(
        &self,
        request: Request<Streaming<wire::OpenUpload>>,
    ) -> Result<Response<Parts>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        // The agent of this host has no certificate on its socket.
        let manager = caller::node_of(&request).unwrap_or_else(|_| running.node_id());
        let mut input = request.into_inner();
        let first = first_message(&mut input).await?;
        let Some(open_upload::Kind::Call(wire::CallRequest { node, request })) = first.kind else {
            return Err(no_call());
        };
        check_relayed(request.as_ref())?;
        let node = NodeId::from_wire(node).map_err(malformed)?;
        let parts = respond(running, |running, caller| async move {
            let mut accepted = begin(&running, &node, request).await?;
            let bytes = AtomicUsize::new(0);
            tokio::select! {
                copied = copy(&mut accepted.upload, &caller, usize::MAX, &bytes) => copied,
                () = pass_input(input, &accepted.input) => Ok(()),
                failure = demoted(&running, &manager) => Err(failure),
            }
        });
        Ok(Response::new(parts))
    }

    async fn find_image_source(
        &self,
        request: Request<wire::FindImageSourceRequest>,
    ) -> Result<Response<wire::FindImageSourceReply>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let wire::FindImageSourceRequest { task, tried } = request.into_inner();
        let task = TaskId::from_wire(task).map_err(malformed)?;
        let tried: Result<Vec<_>, _> = tried.into_iter().map(NodeId::from_wire).collect();
        let tried = tried.map_err(malformed)?;
        let found = images::find_source(&running, &node, &task, &tried).await;
        let source = found.map_err(refuse)?.map(|source| source.to_wire());
        Ok(Response::new(wire::FindImageSourceReply { source }))
    }

    async fn fetch_blob(
        &self,
        request: Request<wire::FetchBlobRequest>,
    ) -> Result<Response<Parts>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        images::fetch_blob(running, node, request.into_inner()).map(Response::new)
    }

    async fn fetch_volume(
        &self,
        request: Request<wire::VolumePass>,
    ) -> Result<Response<Parts>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let pass = VolumePass::from_wire(request.into_inner()).map_err(malformed)?;
        volumes::fetch(running, node, pass).map(Response::new)
    }

    async fn get_other_home(
        &self,
        request: Request<wire::VolumeName>,
    ) -> Result<Response<wire::VolumeHome>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let store = running.raft.store().read();
        let home = swarm_manager_core::control::other_home(&store, &node, &request.get_ref().name);
        let hostname = home.unwrap_or_default().to_owned();
        Ok(Response::new(wire::VolumeHome { hostname }))
    }

    async fn get_secret(
        &self,
        request: Request<wire::GetSecretRequest>,
    ) -> Result<Response<wire::SecretReply>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let wire::GetSecretRequest { task, secret } = request.into_inner();
        let task = TaskId::from_wire(task).map_err(malformed)?;
        let secret = FileId::from_wire(secret).map_err(malformed)?;
        let reply = secrets::get(&running, &node, &task, &secret).await;
        Ok(Response::new(reply.map_err(refuse)?.to_wire()))
    }

    async fn test_network(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::NetworkTestReport>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        Ok(Response::new(
            network_test::of_swarm(&running).await.to_wire(),
        ))
    }

    async fn test_node(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::NetworkTestReport>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let report = network_test::of_node(&running, &node).await;
        Ok(Response::new(report.map_err(refuse)?.to_wire()))
    }

    async fn get_findings(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::Findings>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        running.raft.linearize().await.map_err(refuse)?;
        let mut found = findings(&running.raft.store().read(), &running);
        let caller = request.extensions().get::<Caller>();
        let may_read_all = caller.is_some_and(|it| may_call(it.role(), Method::Control));
        for problem in found.problems.iter_mut().filter(|_| !may_read_all) {
            problem.cause.clone_from(&problem.public_cause);
        }
        Ok(Response::new(found.to_wire()))
    }

    async fn listen(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<Self::ListenStream>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let (agent, calls) = running.agents.state().agents.register(node, AGENT_QUEUE);

        tokio::spawn(async move {
            agent.until_closed(&running).await;
            running.agents.state().agents.remove(&agent);
        });
        Ok(Response::new(calls))
    }

    async fn reply(
        &self,
        request: Request<Streaming<wire::ReplyUpload>>,
    ) -> Result<Response<Self::ReplyStream>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let mut upload = request.into_inner();
        let Some(Kind::Accept(id)) = first_message(&mut upload).await?.kind else {
            return Err(no_call());
        };
        let pending = running.agents.state().pending.remove(&(node, id));
        let (input, inputs) = mpsc::channel(CALL_QUEUE);
        if pending.is_none_or(|call| call.send(Accepted { upload, input }).is_err()) {
            return Err(Status::not_found("this node has no such call"));
        }
        Ok(Response::new(ReceiverStream::new(inputs)))
    }
}

/// Refuses the requests that only the leader may make. Their caller could read any secret of a
/// plugin, or send any volume elsewhere.
fn check_relayed(request: Option<&wire::AgentRequest>) -> Result<(), Status> {
    let kind = request.and_then(|it| it.kind.as_ref());
    if let Some(agent_request::Kind::Plugin(_)) = kind {
        return Err(Status::permission_denied("only the leader calls plugins"));
    }
    if let Some(agent_request::Kind::Backup(_)) = kind {
        return Err(Status::permission_denied("only the leader runs backups"));
    }
    Ok(())
}

fn no_call() -> Status {
    Status::invalid_argument("the first message names no call")
}

async fn first_message<T>(upload: &mut Streaming<T>) -> Result<T, Status> {
    let first = timeout(ACCEPT_TIMEOUT, upload.message()).await;
    first.map_err(|_| no_call())??.ok_or_else(no_call)
}

/// Passes the caller's input to the agent, until the caller ends it.
async fn pass_input(mut upload: Streaming<wire::OpenUpload>, agent: &Outgoing<wire::CallInput>) {
    while let Ok(Some(message)) = upload.message().await {
        if let Some(open_upload::Kind::Input(input)) = message.kind {
            drop(agent.send(Ok(input)).await); // the reply shows that the agent has gone
        }
    }
}

/// Resolves when a caller loses the right to its call.
async fn demoted(running: &Running, manager: &NodeId) -> CallFailure {
    until_store(running, |store| {
        check_node_role(store, manager, Role::Manager).is_err()
    })
    .await;
    CallFailure::Error(format!("node {manager} is no longer a manager"))
}
