//! A dispatcher that sends what the benchmark gives it, at the address and with the certificate of
//! a manager that has ended.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures::{StreamExt as _, channel::mpsc};
use swarm_model::assignments::Delta;
use swarm_proto::{
    client::session::{encode, split_delta},
    tls::Identity,
    wire::{
        self, agent_message,
        dispatcher_server::{Dispatcher, DispatcherServer},
        manager_message,
    },
};
use tokio::{net::TcpListener, time::Instant};
use tokio_rustls::TlsAcceptor;
use tonic::{Request, Response, Status, Streaming, transport::Server};

/// An hour, so that a session has only its first heartbeat.
const HEARTBEAT_NS: u64 = 3_600_000_000_000;

type Outgoing = Result<wire::ManagerMessage, Status>;

/// The session of one agent.
pub(super) struct Session {
    pub(super) hostname: String,
    incoming: Streaming<wire::AgentMessage>,
    outgoing: mpsc::UnboundedSender<Outgoing>,
    index: u64,
}

impl Session {
    /// Sends a delta, and returns how long the agent has taken to acknowledge it.
    pub(super) async fn assign(&mut self, delta: Delta) -> anyhow::Result<Duration> {
        self.index += 1;
        let delta = Delta {
            index: self.index,
            snapshot: delta.snapshot,
            upserts: delta.upserts.iter().map(encode).collect(),
            removals: delta.removals,
        };
        let parts = split_delta(delta, None);
        let start = Instant::now();
        for part in parts {
            self.outgoing.unbounded_send(Ok(part))?;
        }
        loop {
            let message = self.incoming.message().await?;
            let kind = message.context("the session has ended")?.kind;
            if matches!(kind, Some(agent_message::Kind::Programmed(it)) if it.index == self.index) {
                return Ok(start.elapsed());
            }
        }
    }
}

/// Serves until the runtime ends, and returns the sessions that agents open.
pub(super) async fn serve(
    address: SocketAddr,
    identity: &Arc<Identity>,
) -> anyhow::Result<mpsc::UnboundedReceiver<Session>> {
    let listener = TcpListener::bind(address).await?;
    let acceptor = TlsAcceptor::from(Arc::new(identity.server_config()?));
    let accepted = futures::stream::unfold(listener, |listener| async {
        let (tcp, _) = listener.accept().await.ok()?;
        tcp.set_nodelay(true).ok()?;
        Some((tcp, listener))
    });
    let incoming = accepted.then(move |tcp| acceptor.accept(tcp));
    let (opened, sessions) = mpsc::unbounded();
    let server = Server::builder().add_service(DispatcherServer::new(Opened(opened)));
    tokio::spawn(server.serve_with_incoming(incoming));
    Ok(sessions)
}

struct Opened(mpsc::UnboundedSender<Session>);

#[tonic::async_trait]
impl Dispatcher for Opened {
    type SessionStream = mpsc::UnboundedReceiver<Outgoing>;

    async fn session(
        &self,
        request: Request<Streaming<wire::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let mut incoming = request.into_inner();
        let first = incoming.message().await?.and_then(|it| it.kind);
        let Some(agent_message::Kind::Hello(hello)) = first else {
            return Err(Status::invalid_argument("a session begins with a hello"));
        };
        let welcome = wire::Welcome {
            heartbeat_interval_ns: HEARTBEAT_NS,
            acks_heartbeats: true,
            ..wire::Welcome::default()
        };
        // An agent takes no assignments before a heartbeat is acknowledged.
        let ack = wire::HeartbeatAck {
            now_ns: Some(swarm_proto::now().0),
        };
        let (outgoing, stream) = mpsc::unbounded();
        let send = |kind| outgoing.unbounded_send(Ok(wire::ManagerMessage { kind: Some(kind) }));
        let is_welcomed = send(manager_message::Kind::Welcome(welcome)).is_ok()
            && send(manager_message::Kind::HeartbeatAck(ack)).is_ok();
        let session = Session {
            hostname: hello.description.unwrap_or_default().hostname,
            incoming,
            outgoing,
            index: 0,
        };
        if is_welcomed && self.0.unbounded_send(session).is_ok() {
            Ok(Response::new(stream))
        } else {
            Err(Status::unavailable("the benchmark has ended"))
        }
    }

    async fn starting(&self, _: Request<wire::Empty>) -> Result<Response<wire::Empty>, Status> {
        Ok(Response::new(wire::Empty {}))
    }

    async fn report_duplicate(
        &self,
        _: Request<wire::Empty>,
    ) -> Result<Response<wire::Empty>, Status> {
        Err(Status::unimplemented("the benchmark has one machine"))
    }

    async fn attach(
        &self,
        _: Request<wire::AttachRequest>,
    ) -> Result<Response<wire::AttachedContainer>, Status> {
        Err(Status::unimplemented("the benchmark attaches nothing"))
    }
}
