//! A connection of a user. The leader says for each request what the user may do, and the
//! connection ends when the user does.

use std::{
    collections::HashMap,
    convert::Infallible,
    future::ready,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    BoxError, Router,
    body::{Body, to_bytes},
    extract::Request,
    http::{HeaderValue, header},
    response::Response,
};
use futures::{Stream, StreamExt as _, stream};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use swarm_api::{HttpError, system::events::Event};
use swarm_core::{
    control::{Code, Grant},
    limits::MAX_SERVICE_BYTES,
};
use tokio::{
    net::{TcpStream, UnixStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};
use tokio_rustls::server::TlsStream;
use tower::ServiceExt as _;

use super::{handshake::Certificate, relay::relay};
use crate::{
    Api, Role,
    access::{Caller, NotAdmitted, Refusals},
    http::{
        connection::{self, Peer},
        request::now,
    },
    preconditions::check_manager,
    server,
};

/// Of one user on one manager. `docker stats` needs one for each container.
const MAX_CONNECTIONS: usize = 256;
/// The requests of a user below `admin` that are worked on at once. A stream counts only until its
/// header is sent.
const MAX_REQUESTS: usize = 4;
const HEAD_TIMEOUT: Duration = Duration::from_mins(1);
/// The only body that such a user may send is a service's specification.
const MAX_BODY_BYTES: usize = 2 * MAX_SERVICE_BYTES;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the leader may take to say what a user may do.
const GRANT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the leader is asked about an open connection, in case an event is lost.
const RECHECK_PERIOD: Duration = Duration::from_secs(10);
/// How long a connection outlasts the leader's last reply. An election ends none, but a manager
/// that is cut off from the others does not go on serving a removed user.
const UNCONFIRMED_TIMEOUT: Duration = Duration::from_secs(30);

/// The connections of all users.
pub(super) struct Sessions {
    api: Api,
    routes: Router,
    /// By fingerprint. Only a certificate of the users' root adds an entry.
    quotas: Mutex<HashMap<String, Quota>>,
}

/// What the connections of one user share.
#[derive(Clone)]
struct Quota {
    connections: Arc<Semaphore>,
    turns: Arc<Semaphore>,
    refusals: Refusals,
}

struct Session {
    api: Api,
    routes: Router,
    certificate: Certificate,
    /// Still without the rights, which each request gets anew.
    caller: Caller,
    quota: Quota,
}

impl Sessions {
    pub(super) fn new(api: Api) -> Self {
        Self {
            routes: server::service(api.clone()),
            api,
            quotas: Mutex::default(),
        }
    }

    /// A client that is not admitted gets the reason, unless `overdue` comes first.
    pub(super) async fn serve(
        &self,
        stream: TlsStream<TcpStream>,
        certificate: Certificate,
        mut caller: Caller,
        mut overdue: impl Future<Output = ()> + Unpin,
    ) {
        let quota = self.quota(&certificate);
        caller.refusals = quota.refusals.clone();
        let session = Arc::new(Session {
            api: self.api.clone(),
            routes: self.routes.clone(),
            certificate,
            caller,
            quota,
        });
        let events = self.api.events.subscribe(false, true);
        let admitted = tokio::select! {
            admitted = session.admit() => admitted,
            () = &mut overdue => return,
        };
        let refusal = admitted.as_ref().err().cloned();
        let ended = async {
            match &admitted {
                Ok((grant, _slot)) => session.until_revoked(grant, events).await,
                Err(_) => overdue.await,
            }
        };
        tokio::select! {
            biased;
            () = ended => {}
            served = session.clone().serve(stream, refusal) => if let Err(error) = served {
                tracing::debug!(%error, "a connection to the TLS port has failed");
            },
        }
    }

    fn quota(&self, certificate: &Certificate) -> Quota {
        let mut quotas = self.quotas.lock().unwrap_or_else(PoisonError::into_inner);
        let quota = quotas.entry(certificate.fingerprint.clone());
        let quota = quota.or_insert_with(|| Quota {
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            turns: Arc::new(Semaphore::new(MAX_REQUESTS)),
            refusals: Refusals::default(),
        });
        quota.clone()
    }
}

impl Session {
    async fn admit(&self) -> Result<(Grant, OwnedSemaphorePermit), HttpError> {
        let grant = self.grant().await?;
        let slot = self.quota.connections.clone().try_acquire_owned();
        let name = &self.certificate.name;
        let text = format!("user {name} has too many connections: the limit is {MAX_CONNECTIONS}");
        Ok((grant, slot.map_err(|_| HttpError::new(429, text))?))
    }

    /// The status 401 means that the user has ended for good.
    async fn grant(&self) -> Result<Grant, HttpError> {
        check_manager(&self.api.swarm.membership().await)?;
        let Certificate { name, fingerprint } = &self.certificate;
        let unavailable =
            |reason: &str| HttpError::new(503, format!("cannot check the user {name}: {reason}"));
        match timeout(GRANT_TIMEOUT, self.api.control.grant(name, fingerprint)).await {
            Ok(Ok(grant)) => Ok(grant),
            Ok(Err(error)) if error.code == Code::Unauthenticated => {
                Err(HttpError::new(401, error.message))
            }
            Ok(Err(error)) => Err(unavailable(&error.message)),
            Err(_) => Err(unavailable("the swarm does not have a leader")),
        }
    }

    /// Also returns when this node is demoted, because it would not learn of a removal then.
    async fn until_revoked(&self, grant: &Grant, events: impl Stream<Item = Event> + Unpin) {
        let node = self.api.swarm.membership().await.node_id;
        let is_demotion = |event: &Event| {
            event.kind == "node"
                && event.id == node.as_str()
                && event.attributes.contains_key("role.new")
        };
        let is_own = |event: &Event| event.kind == "user" && event.id == self.certificate.name;
        let mut changes = events.filter(|event| ready(is_own(event) || is_demotion(event)));
        let mut confirmed = Instant::now();
        while confirmed.elapsed() < UNCONFIRMED_TIMEOUT {
            // The leader's clock decides about the expiry, and may be behind.
            let left = grant.expires_at.since(now());
            let wait = left.clamp(Duration::from_millis(500), RECHECK_PERIOD);
            let event = timeout(wait, changes.next()).await.unwrap_or_default();
            if event.as_ref().is_some_and(is_demotion) {
                return;
            }
            match self.grant().await {
                Ok(_) => confirmed = Instant::now(),
                Err(error) if error.status() == 401 => return,
                Err(_) if !self.api.swarm.membership().await.manager => return,
                Err(_) => {}
            }
        }
    }

    async fn serve(
        self: Arc<Self>,
        stream: TlsStream<TcpStream>,
        refusal: Option<HttpError>,
    ) -> std::io::Result<()> {
        let (outer, inner) = UnixStream::pair()?;
        let peer = Peer::of(&inner)?;
        let service = service_fn(move |request: Request<Incoming>| {
            let (session, refusal) = (self.clone(), refusal.clone());
            async move { Ok::<_, Infallible>(session.handle(request.map(Body::new), refusal).await) }
        });
        let server = connection::limited(HEAD_TIMEOUT);
        let server = server.serve_connection(TokioIo::new(inner), service);
        // It ends with the relay, which closes its socket.
        tokio::spawn(peer.serve(server.with_upgrades()));
        relay(stream, outer).await
    }

    async fn handle(&self, mut request: Request, refusal: Option<HttpError>) -> Response {
        let grant = match refusal {
            Some(refusal) => Err(refusal),
            None => self.grant().await,
        };
        let Grant { role, services, .. } = match grant {
            Ok(grant) => grant,
            Err(refusal) => return self.refuse(request, refusal).await,
        };
        let caller = Caller {
            role,
            services,
            ..self.caller.clone()
        };
        request.extensions_mut().insert(caller);
        let _turn = if role == Role::Admin {
            None
        } else {
            request = request.map(bounded);
            Some(self.quota.turns.acquire().await)
        };
        let Ok(response) = self.routes.clone().oneshot(request).await;
        response
    }

    /// The reply has the headers of all others, by which clients choose a version of the API.
    async fn refuse(&self, request: Request, refusal: HttpError) -> Response {
        let mut request = request.map(|_| Body::empty());
        request.extensions_mut().insert(self.caller.clone());
        request.extensions_mut().insert(NotAdmitted(refusal));
        let Ok(mut response) = self.routes.clone().oneshot(request).await;
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
        response
    }
}

/// The body is read only if the handler wants it, so a refusal does not wait for it.
fn bounded(body: Body) -> Body {
    Body::from_stream(stream::once(async {
        let whole = timeout(BODY_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await;
        Ok::<_, BoxError>(whole??)
    }))
}
