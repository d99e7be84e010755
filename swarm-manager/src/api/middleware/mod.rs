//! Checks every call before its service sees it: who the caller is, whether its role allows the call, and whether its node still
//! belongs to the cluster. Calls for the leader that reach a follower are forwarded, streams included, with the identity of the
//! original caller.

mod forward;
mod routes;

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use swarm_core::{
    ca::{Disowned, Method, may_call, standing},
    control::{Code, ControlError, Reason},
    id::NodeId,
    model::Role,
    store::Store,
};
use swarm_manager_replica::{SharedStore, timing::LEADER_PATIENCE};
use swarm_proto::tls;
use tonic::{body::Body, transport::Channel};
use tower::{Layer, Service};

use self::routes::{Route, admit, denied, route};
use super::{
    caller::{Caller, Origin, Who},
    quota::{Place, Places},
    refuse,
};
use crate::{
    daemon::{Manager, Running},
    raft::{node::Leadership, types::Member},
};

/// How long the message of a call may take to arrive.
const BODY_PATIENCE: Duration = Duration::from_secs(10);
/// Number of simultaneous calls by callers without a certificate.
const MAX_STRANGERS: usize = 128;

/// Puts the gate before a router.
#[derive(Clone, Debug)]
pub(crate) struct GateLayer {
    manager: Arc<Manager>,
    leader: Arc<Mutex<Option<(Member, Channel)>>>,
    strangers: Arc<Places>,
}

impl GateLayer {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self {
            manager,
            leader: Arc::default(),
            strangers: Places::new(MAX_STRANGERS),
        }
    }
}

impl<S> Layer<S> for GateLayer {
    type Service = Gate<S>;

    fn layer(&self, inner: S) -> Gate<S> {
        Gate {
            layer: self.clone(),
            inner,
        }
    }
}

/// The gate before a router.
#[derive(Clone, Debug)]
pub(crate) struct Gate<S> {
    layer: GateLayer,
    inner: S,
}

type Answer = Result<http::Response<Body>, Infallible>;

impl<S> Service<http::Request<Body>> for Gate<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Answer> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let layer = self.layer.clone();
        // Only the polled service is known to be ready, so it takes this call and its clone stays for the next one.
        let waiting = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, waiting);
        Box::pin(async move {
            let Some(route) = route(request.uri().path()) else {
                let mut inner = inner;
                return inner.call(request).await; // answers "unimplemented"
            };
            if route.streams {
                return layer.once(inner, route, request).await;
            }
            let place = layer.let_in(&request);
            let answered = async {
                match whole(route, request).await {
                    Ok(request) => layer.until_answered(inner, route, request).await,
                    Err(refusal) => Ok(refuse(refusal).into_http()),
                }
            };
            let Some(place) = place else {
                return answered.await;
            };
            tokio::select! {
                answer = answered => answer,
                () = place.lost() => {
                    let text = "too many nodes are joining at the same time; try again";
                    Ok(refuse(ControlError::new(Code::Unavailable, text)).into_http())
                }
            }
        })
    }
}

/// Reads the message of a call. The caller's role is checked first, and the size and duration are limited, so that callers without
/// rights cannot use up memory.
async fn whole(
    route: Route,
    request: http::Request<Body>,
) -> Result<http::Request<Bytes>, ControlError> {
    let (parts, body) = request.into_parts();
    let caller = caller(route, &parts.extensions, &parts.headers)?;
    let limited = http_body_util::Limited::new(body, route.largest(&caller.who));
    match tokio::time::timeout(BODY_PATIENCE, limited.collect()).await {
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

impl GateLayer {
    /// Limits the simultaneous calls of callers without a certificate, which could use up memory otherwise.
    fn let_in(&self, request: &http::Request<Body>) -> Option<Place> {
        match request.extensions().get::<Origin>() {
            Some(Origin::Remote { addr, peer: None }) => Some(self.strangers.take(*addr)),
            Some(_) | None => None,
        }
    }

    /// Answers or forwards a streaming call. It cannot be repeated, because its messages are not kept.
    async fn once<S>(&self, mut inner: S, route: Route, mut request: http::Request<Body>) -> Answer
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    {
        match self.decide(route, &mut request, LEADER_PATIENCE).await {
            Ok(Way::Here) => inner.call(request).await,
            Ok(Way::Leader(channel, leader)) => Ok(self.passed_on(channel, leader, request).await),
            Err(refusal) => Ok(refuse(refusal).into_http()),
        }
    }
}

/// Where a call is answered.
enum Way {
    Here,
    Leader(Channel, Member),
}

impl GateLayer {
    /// Admits or refuses a call, and decides where it is answered. Waits up to `patience` for a leader.
    async fn decide(
        &self,
        route: Route,
        request: &mut http::Request<Body>,
        patience: Duration,
    ) -> Result<Way, ControlError> {
        let caller = caller(route, request.extensions(), request.headers())?;
        if !route.leader {
            request.extensions_mut().insert(caller);
            return Ok(Way::Here);
        }
        let running = self.manager.running()?;
        check_removed(running.raft.store(), &caller, route)?;
        match running.raft.await_speaking_leader(patience).await {
            Leadership::Here { term } => {
                await_lead(&running, term, patience).await?;
                check_membership(&running.raft.store().read(), &caller, route)?;
                request.extensions_mut().insert(caller);
                Ok(Way::Here)
            }
            Leadership::Elsewhere(member) if caller.via.is_none() => {
                caller.name_in(request.headers_mut(), &running.node_id());
                let channel = self.way_to(&running, &member)?;
                Ok(Way::Leader(channel, member))
            }
            // A manager that does not know of the new leader yet forwarded the call to this one.
            Leadership::Elsewhere(_) | Leadership::Nobody => Err(leaderless(&running)),
        }
    }

    fn way_to(&self, running: &Running, member: &Member) -> Result<Channel, ControlError> {
        let mut known = self.leader.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, channel)) = &*known
            && at == member
        {
            return Ok(channel.clone());
        }
        let unusable =
            |reason: String| ControlError::new(Code::Unavailable, format!("the leader: {reason}"));
        let node_id: NodeId = member
            .node_id
            .parse()
            .map_err(|_| unusable("its node is not named".to_owned()))?;
        let channel = tls::exact_node(member.addr.clone(), &node_id, &running.identity)
            .map_err(|error| unusable(error.to_string()))?;
        *known = Some((member.clone(), channel.clone()));
        Ok(channel)
    }
}

/// Waits until this leader has applied everything that earlier leaders committed. Before that, it may not know of removed nodes.
async fn await_lead(running: &Running, term: u64, patience: Duration) -> Result<(), ControlError> {
    let mut leading = running.drive.leading();
    let begun = async {
        tokio::select! {
            begun = leading.wait_for(|leads| *leads) => begun.is_ok(),
            () = running.raft.until_deposed(term) => false,
        }
    };
    match tokio::time::timeout(patience, begun).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(leaderless(running)),
    }
}

/// The refusal of a manager that knows no leader. If its own Raft has failed, the operator needs that reason instead.
fn leaderless(running: &Running) -> ControlError {
    let failed = |reason| ControlError::new(Code::Unavailable, format!("raft: {reason}"));
    let failure = running.raft.failure();
    failure.map_or_else(ControlError::no_leader, failed)
}

/// Refuses calls of nodes that this manager knows to be removed, and calls that such a node forwards, without asking the leader. A removed
/// manager deletes its state after this refusal, so it must not depend on what another manager claims. Calls that need no certificate are
/// left to the leader.
fn check_removed(store: &SharedStore, caller: &Caller, route: Route) -> Result<(), ControlError> {
    if route.method.is_some_and(|method| may_call(None, method)) {
        return Ok(());
    }
    let own = match &caller.who {
        Who::Node { id, .. } => Some(id),
        Who::Local | Who::Anonymous => None,
    };
    if let Some(id) = own.filter(|id| store.knows_removed(id)) {
        return Err(disowned(id, Disowned::NoMember));
    }
    // The caller itself was not removed, so the refusal names the manager that forwarded the call.
    match caller.via.as_ref().filter(|via| store.knows_removed(via)) {
        Some(via) => Err(disowned(via, Disowned::Demoted)),
        None => Ok(()),
    }
}

fn disowned(id: &NodeId, why: Disowned) -> ControlError {
    let denied = denied(&format!("node {id} {why}"));
    match why {
        Disowned::NoMember => denied.because(Reason::NotMember),
        Disowned::Demoted => denied,
    }
}

/// Refuses nodes that were removed or demoted, although their certificates are still valid. A demoted manager can still make the calls
/// of a worker, but cannot forward calls of others.
fn check_membership(store: &Store, caller: &Caller, route: Route) -> Result<(), ControlError> {
    let who = match &caller.who {
        Who::Node { id, role } => Some((id, *role)),
        Who::Local | Who::Anonymous => None,
    };
    if let Some(via) = &caller.via
        && who.is_none_or(|(id, _)| id != via)
        && standing(store, via, Role::Manager).is_err()
    {
        return Err(disowned(via, Disowned::Demoted));
    }
    let Some((id, role)) = who else {
        return Ok(());
    };
    let leaving = route.method == Some(Method::Raft); // a demoted manager must be able to leave Raft
    let as_worker = route
        .method
        .is_some_and(|m| may_call(Some(Role::Worker), m));
    match standing(store, id, role) {
        Ok(()) => Ok(()),
        Err(Disowned::Demoted) if leaving || as_worker => Ok(()),
        Err(why) => Err(disowned(id, why)),
    }
}

/// The caller, if its role allows the call. Identities in headers count only for calls to the leader, because managers forward no
/// others.
fn caller(
    route: Route,
    extensions: &http::Extensions,
    headers: &http::HeaderMap,
) -> Result<Caller, ControlError> {
    let Some(origin) = extensions.get::<Origin>() else {
        return Err(denied("the connection has no origin"));
    };
    let caller = if route.leader {
        Caller::of(origin, headers)
    } else {
        Caller::direct(origin)
    };
    admit(&caller, route)?;
    Ok(caller)
}
