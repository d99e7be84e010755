//! Bodies of any size: what a thread reads or writes for a request, and a response piece by piece.

use std::io::{self, BufWriter, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio_util::io::{ReaderStream, SyncIoBridge};

use super::{decode, http};
use crate::error::{CliError, Outcome};

const CHUNK_BYTES: usize = 64 * 1024;
/// How far a thread may be ahead of the connection.
const QUEUED_BYTES: usize = 4 * CHUNK_BYTES;

/// The bytes of a blocking source. It has a thread of its own, outside the runtime, whose shutdown
/// would wait for a read from a terminal.
#[derive(derive_more::Debug)]
pub(crate) struct Chunks(#[debug(skip)] BoxStream<'static, io::Result<Bytes>>);

impl Chunks {
    /// Passes on the bytes of each read at once.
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
        let (writer, reader) = tokio::io::duplex(QUEUED_BYTES);
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, SyncIoBridge::new(writer));
        let (sender, outcome) = oneshot::channel();

        std::thread::spawn(move || {
            let written = produce(&mut out).and_then(|()| out.flush());
            // After an error the buffer may hold the end of an archive, which must not look whole.
            drop(out.into_parts());
            // Without a receiver the command has ended.
            drop(sender.send(written));
        });

        let failure = stream::once(outcome).filter_map(async |outcome| {
            let written = outcome.unwrap_or_else(|panicked| Err(io::Error::other(panicked)));
            written.err().map(Err)
        });
        Self(
            ReaderStream::with_capacity(reader, CHUNK_BYTES)
                .chain(failure)
                .boxed(),
        )
    }
}

impl Stream for Chunks {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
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

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn a_source_that_is_longer_than_the_queue_arrives_whole() {
        let bytes: Vec<u8> = (0..=250).cycle().take(3 * QUEUED_BYTES + 1).collect();

        let chunks = Chunks::read(io::Cursor::new(bytes.clone()));
        let chunks: Vec<Bytes> = chunks.try_collect().await.unwrap();

        assert_eq!(chunks.concat(), bytes);
    }

    #[tokio::test]
    async fn an_error_is_the_last_item_and_what_was_not_flushed_is_not_sent() {
        let chunks = Chunks::write(|out| {
            out.write_all(b"entry")?;
            out.flush()?;
            out.write_all(b"end of the archive")?;
            Err(io::Error::other("the file shrank"))
        });

        let items: Vec<_> = chunks.map_err(|error| error.to_string()).collect().await;

        assert_eq!(
            items,
            [Ok(Bytes::from("entry")), Err("the file shrank".to_owned())]
        );
    }
}
