//! The server of the read-only socket. Its clients face the internet and may be compromised, so
//! what they can take from the agent is bounded, and none of it is shared with the main socket.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{body::Body, serve::Listener};
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{net::UnixListener, sync::Semaphore, task::JoinSet};
use tower::ServiceExt as _;

use crate::{Api, Role, server};

/// Further clients wait in the socket's queue.
const MAX_CONNECTIONS: usize = 64;
/// The requests that are worked on at once. A stream counts only until its header is sent.
const MAX_REQUESTS: usize = 4;
/// Of the request line and the headers together.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// How long a client has for them, which is also how long an idle connection stays open.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the role [`Role::Discover`] until it is dropped, which ends open streams too.
pub async fn serve_read_only(mut listener: UnixListener, api: Api) -> Infallible {
    let routes = server::service(api, Role::Discover);
    let turns = Arc::new(Semaphore::new(MAX_REQUESTS));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        // This one waits and tries again after an error.
        let (stream, _) = Listener::accept(&mut listener).await;
        let (routes, turns) = (routes.clone(), turns.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (routes, turns) = (routes.clone(), turns.clone());
            // No route of this role reads a body. Hyper closes a connection that has one pending.
            let request = request.map(|_| Body::empty());
            async move {
                let _turn = turns.acquire().await;
                routes.oneshot(request).await
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(MAX_HEAD_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        connections.spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection to the read-only socket has ended");
            }
        });
    }
}
