//! Bodies of any size: what a thread reads or writes for a request, and a response piece by piece.

use std::io::{self, BufWriter, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::Stream;
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::{decode, http};
use crate::error::{CliError, Outcome};

const CHUNK_BYTES: usize = 64 * 1024;
/// How far a thread may be ahead of the connection.
const QUEUED_CHUNKS: usize = 4;

/// The bytes of a blocking source. It has a thread of its own, outside the runtime, whose shutdown
/// would wait for a read from a terminal.
#[derive(Debug)]
pub(crate) struct Chunks(mpsc::Receiver<io::Result<Bytes>>);

impl Chunks {
    /// Each read becomes a chunk at once.
    pub(crate) fn read(mut source: impl Read + Send + 'static) -> Self {
        Self::write(move |out| {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                match source.read(&mut buffer) {
                    Ok(0) => return Ok(()),
                    Ok(length) => out.write_all(&buffer[..length])?,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
                out.flush()?;
            }
        })
    }

    /// What `produce` writes. Its error is the last item.
    pub(crate) fn write(
        produce: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
        std::thread::spawn(move || {
            let mut out = BufWriter::with_capacity(CHUNK_BYTES, Queue(&sender));
            if let Err(error) = produce(&mut out).and_then(|()| out.flush()) {
                // Without a receiver the command has ended.
                drop(sender.blocking_send(Err(error)));
            }
        });
        Self(receiver)
    }
}

impl Stream for Chunks {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context)
    }
}

struct Queue<'a>(&'a mpsc::Sender<io::Result<Bytes>>);

impl Write for Queue<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The next piece of a response, or `None` at its end.
pub(crate) async fn next_chunk(body: &mut Incoming) -> Result<Option<Bytes>, CliError> {
    let frame = body.frame().await.transpose();
    let frame = frame.map_err(http::broken("reading the response"))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// A response of JSON values, one on each line.
#[derive(Debug)]
pub(crate) struct Lines {
    body: Incoming,
    pending: Vec<u8>,
}

impl Lines {
    pub(crate) fn new(response: Response<Incoming>) -> Self {
        Self {
            body: response.into_body(),
            pending: Vec::new(),
        }
    }

    /// The next value, or `None` at the end of the response.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, CliError> {
        loop {
            let end = self.pending.iter().position(|byte| *byte == b'\n');
            let line: Vec<u8> = if let Some(end) = end {
                self.pending.drain(..=end).collect()
            } else if let Some(chunk) = next_chunk(&mut self.body).await? {
                self.pending.extend_from_slice(&chunk);
                continue;
            } else if self.pending.is_empty() {
                return Ok(None);
            } else {
                std::mem::take(&mut self.pending)
            };
            if !line.trim_ascii().is_empty() {
                return decode("the response", &String::from_utf8_lossy(&line)).map(Some);
            }
        }
    }
}

/// Reads a stream of JSON values, one on each line.
pub(crate) async fn each_line<T: DeserializeOwned>(
    response: Response<Incoming>,
    mut take: impl FnMut(T) -> Outcome,
) -> Outcome {
    let mut lines = Lines::new(response);
    while let Some(value) = lines.next().await? {
        take(value)?;
    }
    Ok(())
}
