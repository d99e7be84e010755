//! What the TCP ports have in common, which are the TLS port and the page's. What their clients can
//! take from the agent is bounded, and none of it is shared with the unix sockets.
//!
//! | module | subject |
//! |---|---|
//! | `login` | what a client may do, and the end of its connections at a removal |
//! | `quota` | the limits of a client that is known |
//! | `relay` | the HTTP server of a connection |

mod login;
mod quota;
mod relay;

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use axum::serve::Listener;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    login::{Login, Rights, check_role},
    quota::Quota,
    relay::{Transport, last_reply, serve_until},
};
use crate::{
    Role,
    access::{Caller, Refusals},
};

/// How long a connection may last until its client is known to be valid.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// It is also closed once so many newer ones have arrived. Slow clients cannot lock others out
/// that way, as they could if new connections had to wait.
const MAX_PENDING: usize = 256;
/// The time between two new connections, which bounds the CPU time of handshakes.
const ACCEPT_PAUSE: Duration = Duration::from_millis(2);

/// Returns when a connection has to be closed.
pub(crate) type End = BoxFuture<'static, ()>;

/// Serves connections until it is dropped, which ends them too. `serve` also gets a caller without
/// a name, and the connection's end for as long as its client is unknown.
pub(crate) async fn accept<F>(
    mut listener: TcpListener,
    serve: impl Fn(TcpStream, Caller, End) -> F,
) -> Infallible
where
    F: Future<Output = ()> + Send + 'static,
{
    let (mut newest, mut connections) = (VecDeque::new(), JoinSet::new());
    let refusals = Refusals::default();
    loop {
        while connections.try_join_next().is_some() {}
        let (stream, source) = Listener::accept(&mut listener).await;
        let overtaken = CancellationToken::new();
        newest.truncate(MAX_PENDING - 1);
        newest.push_front(overtaken.clone().drop_guard());
        let caller = Caller::new(source.to_string(), Role::Discover, refusals.clone());
        let overdue = timeout(LOGIN_TIMEOUT, overtaken.cancelled_owned()).map(drop);
        connections.spawn(serve(stream, caller, overdue.boxed()));
        sleep(ACCEPT_PAUSE).await;
    }
}
