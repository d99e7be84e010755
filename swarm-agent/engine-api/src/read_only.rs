//! The server of the read-only socket. Its clients face the internet and may be compromised, so
//! what they can take from the agent is bounded, and none of it is shared with the main socket.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{body::Body, serve::Listener};
use hyper::{Request, body::Incoming, service::service_fn, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use tokio::{net::UnixListener, sync::Semaphore, task::JoinSet};
use tower::ServiceExt as _;

use crate::{
    Api, Role,
    access::{Caller, Refusals},
    http::connection::{self, Peer},
    server,
};

/// Further clients wait in the socket's queue.
const MAX_CONNECTIONS: usize = 64;
/// The requests that are worked on at once. A stream counts only until its header is sent.
const MAX_REQUESTS: usize = 4;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the role [`Role::Discover`] until it is dropped, which ends open streams too.
pub async fn serve_read_only(mut listener: UnixListener, api: Api) -> Infallible {
    let (routes, refusals) = (server::service(api), Refusals::default());
    let turns = Arc::new(Semaphore::new(MAX_REQUESTS));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        // This one waits and tries again after an error.
        let (stream, _) = Listener::accept(&mut listener).await;
        let Ok(peer) = Peer::of(&stream) else {
            continue; // the agent is out of descriptors
        };
        let caller = Caller::of_peer(&stream, Role::Discover, refusals.clone());
        let (routes, turns) = (routes.clone(), turns.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (routes, turns) = (routes.clone(), turns.clone());
            // No route of this role reads a body. Hyper closes a connection that has one pending.
            let mut request = request.map(|_| Body::empty());
            // An upgraded connection would no longer count against the limit.
            request.extensions_mut().remove::<OnUpgrade>();
            request.extensions_mut().insert(caller.clone());
            async move {
                let _turn = turns.acquire().await;
                routes.oneshot(request).await
            }
        });
        let server = connection::limited(HEAD_TIMEOUT);
        connections.spawn(peer.serve(server.serve_connection(TokioIo::new(stream), service)));
    }
}
