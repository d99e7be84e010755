//! Forwards calls to the leader, and handles a change of the leader during a call.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::Full;
use swarm_manager_replica::timing::LEADER_WAIT_TIMEOUT;
use swarm_model::error::ControlError;
use tokio::time::Instant;
use tonic::{Status, body::Body, transport::Channel};
use tower::{Service, ServiceExt as _};

use super::{
    MiddlewareLayer, Outcome, Target,
    routes::{Route, is_read},
};
use crate::{
    daemon::api::{NOT_LEADER, refuse},
    raft::{node::Leadership, types::Member},
};

/// How long to wait for a new leader after a manager has responded that it does not lead.
const LEADER_CHANGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of attempts to send a call to leaders that cannot be reached.
const FORWARD_ATTEMPTS: u32 = 4;
/// How long to try before the call fails with "no leader". Shorter than the timeouts of callers.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for the response of a leader that was replaced. It may have handed the
/// leadership over and still respond.
const REPLACED_GRACE: Duration = Duration::from_millis(100);
/// The text for a call without a response.
const REPLACED: &str = "the leader was replaced before it responded";
/// The text for a stream that ends because the manager between caller and leader stops.
const STOPPING: &str = "this manager is stopping";

impl MiddlewareLayer {
    /// Serves a call with a single message, or forwards it. If the leader cannot be reached, the
    /// call goes to the next one. A write that may have reached a leader is not repeated, because
    /// it may have taken effect.
    pub(super) async fn unary<S>(
        &self,
        inner: S,
        route: Route,
        request: http::Request<Bytes>,
    ) -> Outcome
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
            + Clone,
    {
        let give_up = Instant::now() + FORWARD_TIMEOUT;
        let mut failures = 0;
        loop {
            let mut attempt = request.clone().map(|body| Body::new(Full::new(body)));
            let left = give_up.saturating_duration_since(Instant::now());
            let timeout = left.min(LEADER_WAIT_TIMEOUT);
            let (leader, sent) = match self.decide(route, &mut attempt, timeout).await {
                Ok(Target::Here) => (None, Ok(inner.clone().oneshot(attempt).await?)),
                Ok(Target::Leader(channel, leader)) => {
                    let sent = self.send(channel, &leader, attempt).await;
                    (Some(leader), sent)
                }
                Err(refusal) => return Ok(refuse(refusal).into_http()),
            };
            let is_late = Instant::now() >= give_up;
            let retry_at = match sent {
                Ok(response) => {
                    if is_late || !response.headers().contains_key(NOT_LEADER) {
                        return Ok(response);
                    }
                    give_up.min(Instant::now() + LEADER_CHANGE_TIMEOUT)
                }
                Err(error) => {
                    failures += 1;
                    let is_last = is_late || failures == FORWARD_ATTEMPTS;
                    if let Some(refusal) = error.refusal(is_read(request.uri().path()), is_last) {
                        return Ok(refusal.into_http());
                    }
                    give_up
                }
            };
            self.await_other_leader(leader.as_ref(), retry_at).await;
        }
    }

    /// Forwards a call. Stops waiting for the response when the leader is replaced.
    async fn send(
        &self,
        channel: Channel,
        leader: &Member,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, ForwardError> {
        tokio::select! {
            sent = channel.oneshot(request) => Ok(sent?),
            () = self.abandoned(leader) => Err(ForwardError::Replaced),
        }
    }

    /// Waits until another manager leads than `tried` (`None` for this manager), at most until
    /// `until`.
    async fn await_other_leader(&self, tried: Option<&Member>, until: Instant) {
        *self.leader.lock() = None;
        let Ok(running) = self.manager.running() else {
            return;
        };
        let change = async {
            match (tried, running.raft.leadership()) {
                (Some(leader), _) => running.raft.until_replaced(leader).await,
                (None, Leadership::Here { term }) => running.raft.until_deposed(term).await,
                (None, Leadership::Elsewhere(_) | Leadership::Unknown) => {}
            }
        };
        if tokio::time::timeout_at(until, change).await.is_err() {
            tracing::debug!(?tried, "no other leader yet");
        }
    }

    /// Returns when `leader` was replaced and has had time to send a last response. A partitioned
    /// or frozen leader would never send one.
    fn replaced(&self, leader: &Member) -> impl Future<Output = ()> + Send + use<> {
        let (running, leader) = (self.manager.running(), leader.clone());
        async move {
            if let Ok(running) = running {
                running.raft.until_replaced(&leader).await;
                tokio::time::sleep(REPLACED_GRACE).await;
            }
        }
    }

    /// Returns when no response of `leader` is to be expected any more. A leader that handed over
    /// responds to everything it has received.
    async fn abandoned(&self, leader: &Member) {
        self.replaced(leader).await;
        let running = self.manager.running();
        if running.is_ok_and(|running| running.raft.is_transferring(leader)) {
            tokio::time::sleep(LEADER_WAIT_TIMEOUT).await;
        }
    }

    /// Returns when a stream that `leader` serves has to end: this manager stops, or the leader was
    /// replaced and the stream `needs_leader`.
    fn aborted(
        &self,
        leader: &Member,
        needs_leader: bool,
    ) -> impl Future<Output = &'static str> + Send + use<> {
        let (replaced, running) = (self.replaced(leader), self.manager.running());
        async move {
            let Ok(running) = running else {
                return STOPPING;
            };
            tokio::select! {
                () = replaced, if needs_leader => REPLACED,
                () = running.stop.cancelled() => STOPPING,
            }
        }
    }

    /// Forwards a stream. It ends when the leader is replaced, so that no session stays with a
    /// partitioned leader. A command or a transfer that has begun lasts as long as its connection.
    pub(super) async fn forward_stream(
        &self,
        route: Route,
        channel: Channel,
        leader: Member,
        request: http::Request<Body>,
    ) -> http::Response<Body> {
        let aborted = self.aborted(&leader, true);
        tokio::pin!(aborted);
        let response = tokio::select! {
            response = channel.oneshot(request) => response,
            why = &mut aborted => return Status::unavailable(why).into_http(),
        };
        match response {
            Ok(response) => response.map(|body| {
                let until = UntilAborted {
                    body,
                    aborted: Box::pin(self.aborted(&leader, !route.bulk)),
                };
                Body::new(until)
            }),
            Err(error) => Status::from_error(Box::new(error)).into_http(),
        }
    }
}

/// The body of a streamed response. It ends with an error when the leader that sends it is replaced
/// or this manager stops.
struct UntilAborted {
    body: Body,
    aborted: Pin<Box<dyn Future<Output = &'static str> + Send>>,
}

impl http_body::Body for UntilAborted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        match self.aborted.as_mut().poll(cx) {
            Poll::Ready(why) => Poll::Ready(Some(Err(Status::unavailable(why)))),
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

/// Why a forwarded call has no response.
#[derive(Debug, thiserror::Error)]
enum ForwardError {
    #[error(transparent)]
    Connection(#[from] tonic::transport::Error),
    #[error("{REPLACED}")]
    Replaced,
}

impl ForwardError {
    /// The refusal for the caller; `None` if the call can be repeated. A write that may have taken
    /// effect cannot.
    fn refusal(&self, is_read: bool, is_last: bool) -> Option<Status> {
        if !self.was_not_sent() && !is_read {
            return Some(Status::unavailable(format!(
                "the connection to the leader broke; check whether the request took effect: {self}"
            )));
        }
        tracing::debug!(error = %self, "the leader was not reached");
        is_last.then(|| refuse(ControlError::no_leader()))
    }

    /// Whether the call was never sent.
    fn was_not_sent(&self) -> bool {
        let mut cause: Option<&(dyn std::error::Error + 'static)> = match self {
            Self::Connection(error) => Some(error),
            Self::Replaced => None,
        };
        while let Some(error) = cause {
            if error.is::<tonic::ConnectError>() {
                return true;
            }
            cause = error.source();
        }
        false
    }
}
