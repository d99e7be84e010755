//! The connections to one engine. A request to a unix socket has a connection of its own. The others
//! are kept for the next request, because each costs a login or a handshake.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Method, Response};
use rustls::ClientConfig;
use swarm_http::{Sender, Socket, connect};

use super::http::{self, Payload};
use super::{Address, Query, Tls, ssh};
use crate::error::CliError;

/// For TCP's handshake and that of TLS together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Transport {
    /// The address as it was given.
    pub(super) host: String,
    pub(super) address: Address,
    tls: Option<Arc<ClientConfig>>,
    /// Idle connections, and those whose response is still being read.
    kept: RefCell<Vec<Sender>>,
}

impl Transport {
    /// Only a `tcp://` address uses `tls`.
    pub(super) fn new(host: &str, tls: Option<Tls<'_>>) -> Result<Self, CliError> {
        let host = host.to_owned();
        let address = match Address::parse(&host) {
            Ok(address) => address,
            Err(reason) => return Err(CliError::Host { host, reason }),
        };
        let tls = tls.filter(|_| address.is_tcp()).map(|tls| tls.config());
        let unusable = |why| CliError::refused(format!("cannot use TLS for {host}: {why}"));
        let tls = tls.transpose().map_err(unusable)?.map(Arc::new);
        Ok(Self {
            host,
            address,
            tls,
            kept: RefCell::default(),
        })
    }

    pub(super) const fn is_unix(&self) -> bool {
        matches!(self.address, Address::Unix(_))
    }

    pub(super) async fn exchange(
        &self,
        method: Method,
        target: &str,
        body: Payload,
        headers: Query<'_>,
    ) -> Result<Response<Incoming>, CliError> {
        let route = format!("{method} {target}");
        let request = http::request(&self.address.authority(), method, target, body, headers);
        let mut request = request.map_err(|error| CliError::Transport {
            route: route.clone(),
            source: error.into(),
        })?;
        while let Some(mut sender) = self.take_idle().await {
            match sender.try_send_request(request).await {
                Ok(response) => {
                    self.keep(sender);
                    return Ok(response);
                }
                // Only a request of which no byte has been sent comes back.
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(http::broken(&route)(error.into_error())),
                },
            }
        }
        let sender = swarm_http::handshake(self.dial().await?).await;
        let mut sender = sender.map_err(http::broken(&route))?;
        let response = sender.send_request(request).await;
        self.keep(sender);
        response.map_err(http::broken(&route))
    }

    fn keep(&self, sender: Sender) {
        if !self.is_unix() {
            self.kept.borrow_mut().push(sender);
        }
    }

    async fn take_idle(&self) -> Option<Sender> {
        if self.is_unix() {
            return None;
        }
        // After a prompt, the runtime has yet to see which connections the engine has closed.
        tokio::task::yield_now().await;
        let mut kept = self.kept.borrow_mut();
        kept.retain(|sender| !sender.is_closed());
        let idle = kept.iter().position(Sender::is_ready)?;
        Some(kept.swap_remove(idle))
    }

    /// Opens a new connection.
    pub(super) async fn dial(&self) -> Result<Socket, CliError> {
        let failed = |error: io::Error| CliError::Transport {
            route: self.host.clone(),
            source: error.into(),
        };
        match &self.address {
            Address::Unix(path) => {
                let socket = connect::unix(path).await;
                socket.map_err(|error| self.unreachable(&error))
            }
            Address::Ssh(login) => Ok(Box::new(ssh::connect(login).map_err(failed)?)),
            Address::Tcp { host, port } => {
                let connecting = Box::pin(connect::tcp(host, *port, self.tls.as_ref()));
                let socket = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
                socket.map_err(io::Error::from).flatten().map_err(failed)
            }
        }
    }

    fn unreachable(&self, error: &io::Error) -> CliError {
        let host = self.host.clone();
        if error.kind() == io::ErrorKind::PermissionDenied {
            CliError::Forbidden { host }
        } else {
            CliError::Unreachable { host }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;

    use nix::sys::socket::{setsockopt, sockopt};

    use super::*;

    /// Each connection gets two replies with its number, and is then closed.
    fn serve(listener: &TcpListener, closed: &mpsc::Sender<()>) {
        for (number, socket) in listener.incoming().take(2).enumerate() {
            let socket = socket.unwrap();
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            for _ in lines.filter(String::is_empty).take(2) {
                let reply = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
                (&socket).write_all(reply.as_bytes()).unwrap();
            }
            // The client's kernel has the FIN when it has acknowledged it.
            let linger = nix::libc::linger {
                l_onoff: 1,
                l_linger: 60,
            };
            setsockopt(&socket, sockopt::Linger, &linger).unwrap();
            drop(socket);
            closed.send(()).unwrap();
        }
    }

    #[tokio::test]
    async fn a_connection_is_used_again_until_the_engine_closes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let host = format!("tcp://{}", listener.local_addr().unwrap());
        let (closing, closed) = mpsc::channel();
        std::thread::spawn(move || serve(&listener, &closing));
        let transport = Transport::new(&host, None).unwrap();
        let ask = async || {
            let response = transport.exchange(Method::POST, "/", Payload::None, &[]);
            http::collect(response.await.unwrap(), "").await.unwrap()
        };
        for number in ["0", "1"] {
            assert_eq!([ask().await, ask().await], [number; 2]);
            // It blocks the runtime, as a prompt does.
            closed.recv().unwrap();
        }
    }
}
