//! The TLS port, through which users reach the API. What its clients can take from the agent is
//! bounded, and none of it is shared with the unix sockets.
//!
//! | module | subject |
//! |---|---|
//! | `session` | a connection of a user: its requests, its limits, and its end at a removal |
//! | `handshake` | the port's certificate, and the client's |
//! | `relay` | the copy between TLS and the HTTP server |

mod handshake;
mod relay;
mod session;

use std::{
    collections::VecDeque, convert::Infallible, net::SocketAddr, pin::pin, sync::Arc,
    time::Duration,
};

use axum::serve::Listener;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{handshake::Acceptor, session::Sessions};
use crate::{
    Api, Role,
    access::{Caller, Refusals, audit},
};

/// How long a connection may last until its user is known to be valid.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// It is also closed once so many newer ones have arrived. Slow clients cannot lock others out
/// that way, as they could if new connections had to wait.
const MAX_PENDING: usize = 256;
/// The time between two new connections, which bounds the CPU time of handshakes.
const ACCEPT_PAUSE: Duration = Duration::from_millis(2);

struct Port {
    acceptor: Acceptor,
    sessions: Sessions,
    /// Those of clients without a valid certificate.
    refusals: Refusals,
}

/// Serves users until it is dropped, which ends open streams too.
pub async fn serve_tls(mut listener: TcpListener, api: Api) -> Infallible {
    let port = Arc::new(Port {
        acceptor: Acceptor::new(api.clone()),
        sessions: Sessions::new(api),
        refusals: Refusals::default(),
    });
    let (mut newest, mut connections) = (VecDeque::new(), JoinSet::new());
    loop {
        while connections.try_join_next().is_some() {}
        let (stream, source) = Listener::accept(&mut listener).await;
        let overtaken = CancellationToken::new();
        newest.truncate(MAX_PENDING - 1);
        newest.push_front(overtaken.clone().drop_guard());
        connections.spawn(port.clone().serve(stream, source, overtaken));
        sleep(ACCEPT_PAUSE).await;
    }
}

impl Port {
    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        source: SocketAddr,
        overtaken: CancellationToken,
    ) {
        let mut caller = Caller {
            name: String::new(),
            source: source.to_string(),
            role: Role::Discover,
            services: Vec::new(),
            refusals: self.refusals.clone(),
        };
        let mut overdue = pin!(async {
            drop(timeout(LOGIN_TIMEOUT, overtaken.cancelled()).await);
        });
        let accepted = tokio::select! {
            accepted = self.acceptor.accept(stream) => accepted,
            () = &mut overdue => Err("the TLS handshake took too long".to_owned()),
        };
        match accepted {
            Ok((stream, certificate)) => {
                caller.name.clone_from(&certificate.name);
                self.sessions
                    .serve(stream, certificate, caller, overdue)
                    .await;
            }
            Err(reason) => audit::refused_connection(&caller, &reason),
        }
    }
}
