//! The tower layer before all services. `routes` has the rules of each call, and `authorize`
//! applies them. Calls for the leader that reach a follower are forwarded (`forward`), streams
//! included, with the identity of the original caller.

mod authorize;
mod forward;
mod routes;

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use swarm_manager_replica::timing::LEADER_WAIT_TIMEOUT;
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
};
use swarm_proto::tls;
use tonic::{body::Body, transport::Channel};
use tower::{Layer, Service};

use self::{
    authorize::{caller, check_membership, check_removed},
    routes::{Route, route},
};
use super::{
    caller::Origin,
    quota::{Quota, Slot},
    refuse,
};
use crate::{
    daemon::{Manager, Running},
    raft::{node::Leadership, types::Member},
};

/// How long the message of a call may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of simultaneous calls by callers without a certificate.
const MAX_ANONYMOUS: usize = 128;

/// Puts the middleware before a router.
#[derive(Clone, Debug)]
pub(crate) struct MiddlewareLayer {
    manager: Arc<Manager>,
    leader: Arc<Mutex<Option<(Member, Channel)>>>,
    anonymous: Arc<Quota>,
}

impl MiddlewareLayer {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self {
            manager,
            leader: Arc::default(),
            anonymous: Quota::new(MAX_ANONYMOUS),
        }
    }
}

impl<S> Layer<S> for MiddlewareLayer {
    type Service = Middleware<S>;

    fn layer(&self, inner: S) -> Middleware<S> {
        Middleware {
            layer: self.clone(),
            inner,
        }
    }
}

/// The middleware before a router.
#[derive(Clone, Debug)]
pub(crate) struct Middleware<S> {
    layer: MiddlewareLayer,
    inner: S,
}

type Outcome = Result<http::Response<Body>, Infallible>;

impl<S> Service<http::Request<Body>> for Middleware<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Outcome> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let layer = self.layer.clone();
        // Only the polled service is known to be ready, so it takes this call and its clone stays
        // for the next one.
        let waiting = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, waiting);
        Box::pin(async move {
            let Some(route) = route(request.uri().path()) else {
                let mut inner = inner;
                return inner.call(request).await; // responds "unimplemented"
            };
            if route.streams {
                return layer.streaming(inner, route, request).await;
            }
            let slot = layer.take_slot(&request);
            let responded = async {
                match read_body(route, request).await {
                    Ok(request) => layer.unary(inner, route, request).await,
                    Err(refusal) => Ok(refuse(refusal).into_http()),
                }
            };
            let Some(slot) = slot else {
                return responded.await;
            };
            tokio::select! {
                response = responded => response,
                () = slot.evicted() => {
                    let text = "too many nodes are joining at the same time; try again";
                    Ok(refuse(ControlError::new(Code::Unavailable, text)).into_http())
                }
            }
        })
    }
}

/// Reads the message of a call. The caller's role is checked first, and the size and duration are
/// limited, so that callers without rights cannot use up memory.
async fn read_body(
    route: Route,
    request: http::Request<Body>,
) -> Result<http::Request<Bytes>, ControlError> {
    let (parts, body) = request.into_parts();
    let caller = caller(route, &parts.extensions, &parts.headers)?;
    let limited = http_body_util::Limited::new(body, route.max_message_bytes(&caller.principal));
    match tokio::time::timeout(BODY_TIMEOUT, limited.collect()).await {
        Ok(Ok(body)) => Ok(http::Request::from_parts(parts, body.to_bytes())),
        Ok(Err(error)) => {
            let text = format!("the message cannot be read: {error}");
            Err(ControlError::new(Code::InvalidArgument, text))
        }
        Err(_elapsed) => Err(ControlError::new(
            Code::DeadlineExceeded,
            "the message did not arrive in time",
        )),
    }
}

impl MiddlewareLayer {
    /// Limits the simultaneous calls of callers without a certificate, which could use up memory
    /// otherwise.
    fn take_slot(&self, request: &http::Request<Body>) -> Option<Slot> {
        match request.extensions().get::<Origin>() {
            Some(Origin::Remote { addr, peer: None }) => Some(self.anonymous.take(*addr)),
            Some(_) | None => None,
        }
    }

    /// Serves or forwards a streaming call. It cannot be repeated, because its messages are not
    /// kept.
    async fn streaming<S>(
        &self,
        mut inner: S,
        route: Route,
        mut request: http::Request<Body>,
    ) -> Outcome
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    {
        match self.decide(route, &mut request, LEADER_WAIT_TIMEOUT).await {
            Ok(Target::Here) => inner.call(request).await,
            Ok(Target::Leader(channel, leader)) => {
                Ok(self.forward_stream(route, channel, leader, request).await)
            }
            Err(refusal) => Ok(refuse(refusal).into_http()),
        }
    }
}

/// Where a call is served.
enum Target {
    Here,
    Leader(Channel, Member),
}

impl MiddlewareLayer {
    /// Admits or refuses a call, and decides where it is served. Waits up to `timeout` for a
    /// leader.
    async fn decide(
        &self,
        route: Route,
        request: &mut http::Request<Body>,
        timeout: Duration,
    ) -> Result<Target, ControlError> {
        let caller = caller(route, request.extensions(), request.headers())?;
        if !route.leader {
            request.extensions_mut().insert(caller);
            return Ok(Target::Here);
        }
        let running = self.manager.running()?;
        check_removed(running.raft.store(), &caller, route)?;
        match running.raft.await_live_leader(timeout).await {
            Leadership::Here { term } => {
                await_leadership(&running, term, timeout).await?;
                check_membership(&running.raft.store().read(), &caller, route)?;
                request.extensions_mut().insert(caller);
                Ok(Target::Here)
            }
            Leadership::Elsewhere(member) if caller.via.is_none() => {
                caller.set_forwarded_headers(request.headers_mut(), &running.node_id());
                let channel = if route.bulk {
                    connect(&running, &member)?
                } else {
                    self.channel_to(&running, &member)?
                };
                Ok(Target::Leader(channel, member))
            }
            // A manager that does not know of the new leader yet forwarded the call to this one.
            Leadership::Elsewhere(_) | Leadership::Unknown => Err(leaderless(&running)),
        }
    }

    fn channel_to(&self, running: &Running, member: &Member) -> Result<Channel, ControlError> {
        let mut known = self.leader.lock();
        if let Some((at, channel)) = &*known
            && at == member
        {
            return Ok(channel.clone());
        }
        let channel = connect(running, member)?;
        *known = Some((member.clone(), channel.clone()));
        Ok(channel)
    }
}

/// A new channel to the leader.
fn connect(running: &Running, leader: &Member) -> Result<Channel, ControlError> {
    let unusable =
        |reason: String| ControlError::new(Code::Unavailable, format!("the leader: {reason}"));
    let node_id: NodeId = leader
        .node_id
        .parse()
        .map_err(|_| unusable("its node is not named".to_owned()))?;
    tls::exact_node(leader.addr.clone(), &node_id, &running.identity)
        .map_err(|error| unusable(error.to_string()))
}

/// Waits until this leader has applied everything that earlier leaders committed. Before that, it
/// may not know of removed nodes.
async fn await_leadership(
    running: &Running,
    term: u64,
    timeout: Duration,
) -> Result<(), ControlError> {
    let mut leading = running.drive.leading();
    let begun = async {
        tokio::select! {
            begun = leading.wait_for(|leads| *leads) => begun.is_ok(),
            () = running.raft.until_deposed(term) => false,
        }
    };
    match tokio::time::timeout(timeout, begun).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(leaderless(running)),
    }
}

/// The refusal of a manager that knows no leader. If its own Raft has failed, the operator needs
/// that reason instead.
fn leaderless(running: &Running) -> ControlError {
    let failed = |reason| ControlError::new(Code::Unavailable, format!("raft: {reason}"));
    let failure = running.raft.failure();
    failure.map_or_else(ControlError::no_leader, failed)
}
