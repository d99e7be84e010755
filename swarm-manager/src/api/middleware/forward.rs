//! Forwards calls to the leader, and handles a change of the leader while a call is under way.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::PoisonError,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::Full;
use swarm_core::control::ControlError;
use swarm_manager_replica::timing::LEADER_PATIENCE;
use tokio::time::Instant;
use tonic::{Status, body::Body, transport::Channel};
use tower::{Service, ServiceExt as _};

use super::{
    Answer, GateLayer, Way,
    routes::{Route, is_read},
};
use crate::{
    api::{NOT_LEADER, refuse},
    raft::{node::Leadership, types::Member},
};

/// How long to wait for a new leader after a manager has answered that it does not lead.
const NEWS_PATIENCE: Duration = Duration::from_secs(1);
/// Number of attempts to send a call to leaders that cannot be reached.
const FORWARD_ATTEMPTS: u32 = 4;
/// How long to try before the caller is told that there is no leader. Shorter than the timeouts of callers.
const ANSWER_PATIENCE: Duration = Duration::from_secs(8);
/// How long to wait for the answer of a leader that was replaced. It may have handed the leadership over and still answer.
const LAST_WORDS: Duration = Duration::from_millis(100);
/// The text for a call without an answer.
const REPLACED: &str = "the leader was replaced before it answered";
/// The text for a stream that ends because the manager between caller and leader stops.
const STOPPING: &str = "this manager is stopping";

impl GateLayer {
    /// Answers a call with a single message, or forwards it. If the leader cannot be reached, the call goes to the next one. A write that may
    /// have reached a leader is not repeated, because it may have taken effect.
    pub(super) async fn until_answered<S>(
        &self,
        inner: S,
        route: Route,
        request: http::Request<Bytes>,
    ) -> Answer
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
            + Clone,
    {
        let give_up = Instant::now() + ANSWER_PATIENCE;
        let mut failures = 0;
        loop {
            let mut try_this = request.clone().map(|body| Body::new(Full::new(body)));
            let left = give_up.saturating_duration_since(Instant::now());
            let patience = left.min(LEADER_PATIENCE);
            let (leader, sent) = match self.decide(route, &mut try_this, patience).await {
                Ok(Way::Here) => (None, Ok(inner.clone().oneshot(try_this).await?)),
                Ok(Way::Leader(channel, leader)) => {
                    let sent = self.send(channel, &leader, try_this).await;
                    (Some(leader), sent)
                }
                Err(refusal) => return Ok(refuse(refusal).into_http()),
            };
            let is_late = Instant::now() >= give_up;
            let news_by = match sent {
                Ok(answer) => {
                    if is_late || !answer.headers().contains_key(NOT_LEADER) {
                        return Ok(answer);
                    }
                    give_up.min(Instant::now() + NEWS_PATIENCE)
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
            self.await_other_leader(leader.as_ref(), news_by).await;
        }
    }

    /// Forwards a call. Stops waiting for the answer when the leader is replaced.
    async fn send(
        &self,
        channel: Channel,
        leader: &Member,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Unanswered> {
        tokio::select! {
            sent = channel.oneshot(request) => Ok(sent?),
            () = self.silenced(leader) => Err(Unanswered::Replaced),
        }
    }

    /// Waits until another manager leads than `asked` (`None` for this manager), but not longer than a while.
    async fn await_other_leader(&self, asked: Option<&Member>, until: Instant) {
        *self.leader.lock().unwrap_or_else(PoisonError::into_inner) = None;
        let Ok(running) = self.manager.running() else {
            return;
        };
        let change = async {
            match (asked, running.raft.leadership()) {
                (Some(leader), _) => running.raft.until_replaced(leader).await,
                (None, Leadership::Here { term }) => running.raft.until_deposed(term).await,
                (None, Leadership::Elsewhere(_) | Leadership::Nobody) => {}
            }
        };
        if tokio::time::timeout_at(until, change).await.is_err() {
            tracing::debug!(?asked, "nobody else leads yet");
        }
    }

    /// Returns when `leader` was replaced and has had time to send a last answer. A partitioned or frozen leader would never send one.
    fn replaced(&self, leader: &Member) -> impl Future<Output = ()> + Send + use<> {
        let (running, leader) = (self.manager.running(), leader.clone());
        async move {
            if let Ok(running) = running {
                running.raft.until_replaced(&leader).await;
                tokio::time::sleep(LAST_WORDS).await;
            }
        }
    }

    /// Returns when no answer of `leader` is to be expected any more. A leader that handed over answers everything it has received.
    async fn silenced(&self, leader: &Member) {
        self.replaced(leader).await;
        let running = self.manager.running();
        if running.is_ok_and(|running| running.raft.is_retiring(leader)) {
            tokio::time::sleep(LEADER_PATIENCE).await;
        }
    }

    /// Returns when a stream that `leader` answers has to end: the leader was replaced, or this manager stops.
    fn cut(&self, leader: &Member) -> impl Future<Output = &'static str> + Send + use<> {
        let (replaced, running) = (self.replaced(leader), self.manager.running());
        async move {
            let Ok(running) = running else {
                return STOPPING;
            };
            tokio::select! {
                () = replaced => REPLACED,
                () = running.stop.cancelled() => STOPPING,
            }
        }
    }

    /// Forwards a stream. It ends when the leader is replaced, so that no session stays with a partitioned leader.
    pub(super) async fn passed_on(
        &self,
        channel: Channel,
        leader: Member,
        request: http::Request<Body>,
    ) -> http::Response<Body> {
        let cut = self.cut(&leader);
        tokio::pin!(cut);
        let answer = tokio::select! {
            answer = channel.oneshot(request) => answer,
            why = &mut cut => return Status::unavailable(why).into_http(),
        };
        match answer {
            Ok(response) => response.map(|body| {
                let until = UntilCut {
                    body,
                    cut: Box::pin(self.cut(&leader)),
                };
                Body::new(until)
            }),
            Err(error) => Status::from_error(Box::new(error)).into_http(),
        }
    }
}

/// The body of a streamed answer. It ends with an error when the leader that sends it is replaced or this manager stops.
struct UntilCut {
    body: Body,
    cut: Pin<Box<dyn Future<Output = &'static str> + Send>>,
}

impl http_body::Body for UntilCut {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        match self.cut.as_mut().poll(cx) {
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

/// Why a forwarded call has no answer.
#[derive(Debug, thiserror::Error)]
enum Unanswered {
    #[error(transparent)]
    Connection(#[from] tonic::transport::Error),
    #[error("{REPLACED}")]
    Replaced,
}

impl Unanswered {
    /// The refusal for the caller; `None` if the call can be repeated. A write that may have taken effect cannot.
    fn refusal(&self, is_read: bool, is_last: bool) -> Option<Status> {
        if !self.was_not_sent() && !is_read {
            return Some(Status::unavailable(format!(
                "the connection to the leader broke, look whether the request took effect: {self}"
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
