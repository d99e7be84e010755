//! Connections that a client upgrades to a raw stream (`Upgrade: tcp`), for attach and exec.

use std::{io, pin::pin, time::Duration};

use axum::{
    Extension,
    body::Bytes,
    extract::Request,
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::{FusedFuture as _, pending, ready},
    stream::BoxStream,
};
use hyper::{
    ext::ReasonPhrase,
    upgrade::{OnUpgrade, Upgraded},
};
use hyper_util::rt::TokioIo;
use swarm_api::{
    container::detach::DetachKeys,
    logs::{self, LogSource},
};
use tokio::{
    io::{AsyncWriteExt as _, WriteHalf},
    sync::mpsc,
    time::timeout,
};
use tokio_util::io::ReaderStream;

/// Largest chunk of input that is forwarded at once.
const INPUT_BYTES: usize = 32 * 1024;
/// How often a connection without output is checked. The end of its input says nothing, because
/// clients half-close.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long input is read after the end of the output. Closing with unread input resets the
/// connection, which clients report as an error.
const LINGER: Duration = Duration::from_secs(2);

/// What a client sends.
pub(crate) type Input = BoxStream<'static, Bytes>;

/// The connection's future, if the client has asked for an upgrade.
pub(crate) fn requested(request: &mut Request) -> Option<OnUpgrade> {
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    upgrade.filter(|_| request.headers().contains_key(header::UPGRADE))
}

/// The output of a terminal has no frames.
pub(crate) fn content_type(terminal: bool) -> &'static str {
    if terminal {
        logs::RAW
    } else {
        logs::MULTIPLEXED
    }
}

pub(crate) fn encode(terminal: bool, source: LogSource, bytes: Bytes) -> Bytes {
    if terminal {
        bytes
    } else {
        logs::frame(source, &bytes).into()
    }
}

/// The response after which the connection is the handler's, with Docker's status line.
pub(crate) fn switch(terminal: bool) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type(terminal)),
        (header::CONNECTION, "Upgrade"),
        (header::UPGRADE, "tcp"),
    ];
    let reason = Extension(ReasonPhrase::from_static(b"UPGRADED"));
    (StatusCode::SWITCHING_PROTOCOLS, headers, reason).into_response()
}

/// The sending side of a hijacked connection.
pub(crate) struct Output(WriteHalf<TokioIo<Upgraded>>);

pub(crate) async fn accept(upgrade: OnUpgrade) -> hyper::Result<(Input, Output)> {
    let (reader, writer) = tokio::io::split(TokioIo::new(upgrade.await?));
    let input = until_error(ReaderStream::with_capacity(reader, INPUT_BYTES));
    Ok((input, Output(writer)))
}

/// A broken connection is the end of the input.
pub(crate) fn until_error<E: Send + 'static>(
    chunks: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> Input {
    chunks
        .scan((), |(), chunk| ready(chunk.ok()))
        .fuse()
        .boxed()
}

impl Output {
    /// Sends `chunks` while `feeding` reads the input. Returns when `feeding` has a value, the
    /// chunks have ended, or the client has left.
    pub(crate) async fn send_while<T>(
        &mut self,
        mut chunks: impl Stream<Item = Bytes> + Unpin,
        feeding: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let mut feeding = pin!(feeding.fuse());
        let error = tokio::select! {
            Some(value) = &mut feeding => return Some(value),
            sent = self.send(&mut chunks) => sent.err()?,
        };
        tracing::debug!(%error, "the client of a stream has left");
        if feeding.is_terminated() {
            return None;
        }
        // A client leaves right after its detach keys, which may not have been read yet.
        tokio::select! {
            value = timeout(LINGER, feeding) => value.ok()?,
            never = chunks.count().then(|_| pending()) => never,
        }
    }

    /// Fails if the client leaves before the chunks end.
    pub(crate) async fn send(
        &mut self,
        mut chunks: impl Stream<Item = Bytes> + Unpin,
    ) -> io::Result<()> {
        loop {
            match timeout(PROBE_INTERVAL, chunks.next()).await {
                Ok(Some(chunk)) => self.0.write_all(&chunk).await?,
                Ok(None) => return Ok(()),
                // On a unix socket an empty write fails if the peer has closed both directions.
                Err(_idle) => self.0.write(&[]).await.map(drop)?,
            }
        }
    }

    pub(crate) async fn close(mut self, input: Input) {
        if self.0.shutdown().await.is_ok() {
            timeout(LINGER, input.count()).await.unwrap_or_default();
        }
    }
}

/// Why a client's input has ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum InputEnd {
    Closed,
    Detached,
}

/// Passes a client's input on to a process, and discards it once that has ended.
pub(crate) async fn feed(
    input: &mut Input,
    process: &mpsc::Sender<Bytes>,
    mut keys: Option<DetachKeys>,
) -> InputEnd {
    while let Some(mut chunk) = input.next().await {
        let mut is_detached = false;
        if let Some(keys) = &mut keys {
            let (passed, found) = keys.filter(&chunk);
            (chunk, is_detached) = (passed.into(), found);
        }
        if !chunk.is_empty() {
            drop(process.send(chunk).await);
        }
        if is_detached {
            return InputEnd::Detached;
        }
    }
    InputEnd::Closed
}
