//! The TLS port, through which users reach the API.
//!
//! | module | subject |
//! |---|---|
//! | `session` | a connection of a user, and its requests |
//! | `handshake` | the port's certificate, and the client's |

mod handshake;
mod session;

use std::{convert::Infallible, sync::Arc};

use tokio::net::{TcpListener, TcpStream};

use self::{handshake::Acceptor, session::Sessions};
use crate::{
    Api,
    access::{Caller, audit},
    remote::{self, End},
};

struct Port {
    acceptor: Acceptor,
    sessions: Sessions,
}

/// Serves users until it is dropped, which ends open streams too.
pub async fn serve_tls(listener: TcpListener, api: Api) -> Infallible {
    let port = Arc::new(Port {
        acceptor: Acceptor::new(api.clone()),
        sessions: Sessions::new(api),
    });
    let serve = move |stream, caller, overdue| port.clone().serve(stream, caller, overdue);
    remote::accept(listener, serve).await
}

impl Port {
    async fn serve(self: Arc<Self>, stream: TcpStream, mut caller: Caller, mut overdue: End) {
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
