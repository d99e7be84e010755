//! Serves the queries that arrive at a task's resolver.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::Name;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::client::{read_frame, write_frame};
use super::cookie;
use super::egress::{self, EgressPolicy, Granted};
use super::names::Names;
use super::renewal;
use super::reply::{Decision, Transport, decide, refuse};
use super::sockets::Sockets;
use super::upstream::{Servers, Upstreams};
use crate::netns::Netns;

/// How long a resolver that hands over waits for upstream servers to reply.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximal number of open connections per task. A stub resolver with `use-vc` opens one for each
/// query.
const MAX_CONNECTIONS: usize = MAX_FORWARDS;
/// Maximal number of requests per task that wait for upstream servers, as in Docker.
const MAX_FORWARDS: usize = 1024;
/// Maximal number of further requests, which queue for a place among those.
const MAX_QUEUED: usize = 4096;
/// A queued request is refused after this time, as in Docker.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);
/// The least time between two warnings about these limits.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);
/// A connection without a request for this long is closed (RFC 7766 section 6.2.3).
const IDLE: Duration = Duration::from_secs(10);
/// Maximal size of a request in bytes. Ordinary queries are far smaller.
const MAX_REQUEST_BYTES: usize = 4096;
/// The most evictions for one reply. Concurrent lookups can take the room that one has made.
const MAX_EVICTIONS: usize = 8;
/// The time between two rounds of renewals. The addresses stay open meanwhile.
const RENEWAL_INTERVAL: Duration = Duration::from_mins(2);

/// A running resolver. Dropping it aborts the queries in progress.
#[derive(Debug)]
pub struct Resolver {
    sockets: Sockets,
    draining: CancellationToken,
    loops: JoinSet<()>,
}

/// The state that the UDP and TCP loops share.
struct Service {
    /// The name of the namespace, which is the ID of its task or container.
    owner: String,
    names: Arc<dyn Names>,
    upstreams: Upstreams,
    policy: Arc<dyn EgressPolicy>,
    /// Held during an eviction, so that a flood of lookups occupies one thread.
    evicting: Mutex<()>,
    /// The time of the last warning about an answer inside the task's own subnets.
    warned_of_hidden: parking_lot::Mutex<Option<Instant>>,
    /// Once it is cancelled, no further query is read.
    draining: CancellationToken,
}

impl Resolver {
    /// Starts a resolver on the sockets of `namespace`.
    pub fn start(
        sockets: Sockets,
        namespace: Netns,
        names: Arc<dyn Names>,
        servers: Servers,
        policy: Arc<dyn EgressPolicy>,
    ) -> Self {
        let draining = CancellationToken::new();
        let service = Arc::new(Service {
            owner: namespace.name().to_owned(),
            names,
            upstreams: Upstreams::new(servers, namespace),
            policy,
            evicting: Mutex::default(),
            warned_of_hidden: parking_lot::Mutex::default(),
            draining: draining.clone(),
        });
        let mut loops = JoinSet::new();
        let udp = serve_udp(Arc::clone(&sockets.udp), Arc::clone(&service));
        loops.spawn(swarm_loops::supervised("dns-udp", udp));
        let renewals = renew_answers(Arc::clone(&service));
        loops.spawn(swarm_loops::supervised("dns-renewal", renewals));
        let tcp = serve_tcp(Arc::clone(&sockets.tcp), service);
        loops.spawn(swarm_loops::supervised("dns-tcp", tcp));
        Self {
            sockets,
            draining,
            loops,
        }
    }

    /// The sockets on which it serves.
    pub const fn sockets(&self) -> &Sockets {
        &self.sockets
    }

    /// Stops the resolver and waits until it has let go of its sockets.
    pub async fn stop(mut self) {
        self.loops.shutdown().await;
    }

    /// Leaves further queries to the next reader of the sockets. The future ends when those in
    /// progress have their replies.
    pub fn drain(self) -> impl Future<Output = ()> {
        self.draining.cancel();
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        async move { drop(tokio::time::timeout_at(deadline, self.loops.join_all()).await) }
    }
}

impl Service {
    /// Waits for more work; `None` once the resolver drains.
    async fn next<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.draining.run_until_cancelled(work).await
    }

    fn decide(&self, request: &[u8], transport: Transport) -> Decision {
        decide(request, self.names.as_ref(), fastrand::u64(..), transport)
    }

    fn is_confined(&self) -> bool {
        self.upstreams.are_of_host() && self.names.is_confined()
    }

    async fn forward(&self, request: &[u8], transport: Transport) -> Decision {
        if self.is_confined() {
            return refuse(request, ResponseCode::ServFail);
        }
        let service = self.names.service();
        let mut name = None;
        if self.policy.applies_to(&service) {
            name = egress::question(request);
            let text = name.as_ref().map_or_default(egress::text);
            if !self.policy.permits(&service, &text) {
                self.count_refusal(&service, &text);
                // REFUSED would end musl's search list.
                return refuse(request, ResponseCode::NXDomain);
            }
        }
        let forwarded = cookie::strip(request);
        let reply = self.upstreams.query(&forwarded, transport).await;
        if let Some(reply) = &reply {
            self.report_hidden_answer(reply);
        }
        // The first rule may have come while the query was under way.
        let name = name
            .or_else(|| (self.policy.applies_to(&service)).then(|| egress::question(request))?);
        match (reply, name) {
            (Some(reply), None) => Decision::Reply(reply),
            (Some(reply), Some(name)) if self.grant(&service, &name, &reply).await => {
                Decision::Reply(reply)
            }
            _ => refuse(request, ResponseCode::ServFail),
        }
    }

    /// Warns if a name leads to a machine that one of the task's networks hides from it.
    fn report_hidden_answer(&self, reply: &[u8]) {
        let answers = Message::from_vec(reply).map_or_default(|message| message.answers);
        let hidden = answers.iter().find_map(|record| {
            let address = record.data.ip_addr()?;
            Some((&record.name, address, self.names.network_hiding(address)?))
        });
        let Some((name, address, network)) = hidden else {
            return;
        };

        let mut warned = self.warned_of_hidden.lock();
        if warned.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            tracing::warn!(
                finding = "event",
                "tasks cannot reach {}, because the subnet of their network {network} contains its address {address}; create the network again with another --subnet",
                egress::text(name)
            );
        }
    }

    /// Returns whether the task may get the reply.
    async fn grant(&self, service: &str, name: &Name, reply: &[u8]) -> bool {
        let (found, name) = (egress::found(reply, name), egress::text(name));
        for _ in 0..MAX_EVICTIONS {
            match self.policy.grant(service, &name, &found, true) {
                Granted::AfterEviction if self.evict(service).await => {}
                Granted::AfterEviction => break,
                granted @ (Granted::Yes | Granted::No) => return granted == Granted::Yes,
            }
        }
        self.policy.grant(service, &name, &found, false) == Granted::Yes
    }

    async fn evict(&self, service: &str) -> bool {
        let _turn = self.evicting.lock().await;
        let (policy, service) = (Arc::clone(&self.policy), service.to_owned());
        let evicted = spawn_blocking(move || policy.evict(&service)).await;
        evicted.unwrap_or(false)
    }

    async fn renew_due_answers(&self) {
        let service = self.names.service();
        if self.is_confined() || !self.policy.applies_to(&service) {
            return;
        }
        for name in self.policy.due_names(&service) {
            if let Some(addresses) = renewal::resolve(&self.upstreams, &name).await {
                self.policy.renew(&service, &name, &addresses);
            }
        }
    }

    fn count_refusal(&self, service: &str, name: &str) {
        let mut search = self.names.search();
        if search.is_empty() {
            search = self.upstreams.search();
        }
        if egress::is_reported(name, &search) {
            self.policy.count_refusal(service, name);
        }
    }
}

async fn renew_answers(service: Arc<Service>) {
    let round = || async {
        sleep(RENEWAL_INTERVAL).await;
        // The box keeps the idle loop of each task small.
        Box::pin(service.renew_due_answers()).await;
    };
    while service.next(round()).await.is_some() {}
}

async fn serve_udp(socket: Arc<UdpSocket>, service: Arc<Service>) {
    let mut buffer = vec![0; MAX_REQUEST_BYTES];
    let forwards = Arc::new(Semaphore::new(MAX_FORWARDS));
    // Aborts the requests in progress when this loop is dropped.
    let mut in_flight = JoinSet::new();
    let mut warned: Option<Instant> = None;
    while let Some(received) = service.next(socket.recv_from(&mut buffer)).await {
        let (length, client) = match received {
            Ok(received) => received,
            Err(error) => {
                // The error may be an ICMP error for an earlier reply. The socket can still be
                // used.
                tracing::debug!(%error, "the resolver cannot receive a request");
                tokio::task::yield_now().await;
                continue;
            }
        };
        while in_flight.try_join_next().is_some() {}
        let request = buffer.get(..length).unwrap_or_default();
        match service.decide(request, Transport::Udp) {
            Decision::Drop => {}
            Decision::Reply(reply) => send(&socket, &reply, client).await,
            Decision::Forward if in_flight.len() >= MAX_FORWARDS + MAX_QUEUED => {
                send_decision(&socket, refuse(request, ResponseCode::Refused), client).await;
            }
            Decision::Forward => {
                if in_flight.len() >= MAX_FORWARDS
                    && warned.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL)
                {
                    warned = Some(Instant::now());
                    tracing::warn!(
                        container = service.owner,
                        "delaying or refusing DNS queries: {MAX_FORWARDS} of this container already wait for a name server"
                    );
                }
                let (socket, service) = (Arc::clone(&socket), Arc::clone(&service));
                let (request, place) = (request.to_vec(), Arc::clone(&forwards).acquire_owned());
                in_flight.spawn(async move {
                    let decision = match timeout(QUEUE_TIMEOUT, place).await {
                        // The box keeps a queued request small.
                        Ok(_permit) => Box::pin(service.forward(&request, Transport::Udp)).await,
                        Err(_) => refuse(&request, ResponseCode::Refused),
                    };
                    send_decision(&socket, decision, client).await;
                });
            }
        }
    }
    in_flight.join_all().await;
}

async fn send_decision(socket: &UdpSocket, decision: Decision, client: SocketAddr) {
    match decision {
        Decision::Reply(reply) => send(socket, &reply, client).await,
        Decision::Forward | Decision::Drop => {}
    }
}

async fn send(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(reply, client).await {
        tracing::debug!(%client, %error, "the resolver cannot send a reply");
    }
}

async fn serve_tcp(listener: Arc<TcpListener>, service: Arc<Service>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    // A connection beyond the limit waits in the listener's queue.
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await
        && let Some(accepted) = service.next(listener.accept()).await
    {
        match accepted {
            Ok((stream, _)) => {
                let service = Arc::clone(&service);
                connections.spawn(async move {
                    serve_connection(stream, &service).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "the resolver cannot accept a connection");
                tokio::task::yield_now().await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
    connections.join_all().await;
}

/// Serves the requests of a connection in order, until it is closed, idle for too long, or sends
/// invalid data.
async fn serve_connection(mut stream: TcpStream, service: &Service) {
    while let Ok(Ok(request)) = timeout(IDLE, read_frame(&mut stream)).await {
        let decision = match service.decide(&request, Transport::Tcp) {
            Decision::Forward => service.forward(&request, Transport::Tcp).await,
            other @ (Decision::Reply(_) | Decision::Drop) => other,
        };
        let Decision::Reply(reply) = decision else {
            return;
        };
        if write_frame(&mut stream, &reply).await.is_err()
            || !matches!(
                service.next(timeout(IDLE, stream.peek(&mut [0]))).await,
                Some(Ok(_))
            )
        {
            return;
        }
    }
}
