//! The life of a client's connection. Hyper ends a request at the end of the client's input, but a
//! client that only half-closes still waits for its reply, as it may with dockerd.

use std::{
    fmt::Display,
    io,
    os::fd::{AsFd, OwnedFd},
    time::Duration,
};

use hyper::server::conn::http1;
use hyper_util::rt::TokioTimer;
use tokio::{
    io::{Interest, Ready, unix::AsyncFd},
    time::timeout,
};

/// How long a reply may take after a half-close. A stream must not last for ever then, because
/// relays such as `dial-stdio` pass the end of their client on as a half-close.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Of the request line and the headers together.
const MAX_HEAD_BYTES: usize = 64 << 10;

/// The server for clients that may be hostile. `head_timeout` is how long one has for a request's
/// headers, which is also how long an idle connection stays open.
pub(crate) fn limited(head_timeout: Duration) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).half_close(true);
    builder.header_read_timeout(head_timeout);
    builder.max_buf_size(MAX_HEAD_BYTES);
    builder
}

/// Observes the other end of a socket that something else reads and writes.
pub(crate) struct Peer(AsyncFd<OwnedFd>);

impl Peer {
    #[expect(
        deprecated,
        reason = "its successor is unsafe, for descriptors that are not owned"
    )]
    pub(crate) fn of(socket: &impl AsFd) -> io::Result<Self> {
        Ok(Self(AsyncFd::new(socket.as_fd().try_clone_to_owned()?)?))
    }

    /// Returns when nothing can be sent to the peer any more.
    pub(crate) async fn gone(&self) {
        self.until(Interest::WRITABLE, Ready::is_write_closed).await;
    }

    async fn until(&self, interest: Interest, is_reached: fn(Ready) -> bool) {
        while let Ok(mut guard) = self.0.ready(interest).await
            && !is_reached(guard.ready())
        {
            guard.clear_ready();
        }
    }

    /// Runs the server of this peer until it ends, upgrades the connection, or the peer has left.
    pub(crate) async fn serve<E: Display>(self, server: impl Future<Output = Result<(), E>>) {
        let left = async {
            self.until(Interest::READABLE, Ready::is_read_closed).await;
            drop(timeout(HALF_CLOSE_TIMEOUT, self.gone()).await);
        };
        tokio::select! {
            biased;
            ended = server => if let Err(error) = ended {
                tracing::debug!(%error, "a connection to the Engine API has failed");
            },
            () = left => {}
        }
    }
}
