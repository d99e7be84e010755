//! The log shim's socket, from which attached clients get a container's output as it is written:
//! not split into lines, and whatever the log driver keeps of it.
//!
//! Only the shim sends. A frame is its length (4 bytes, big-endian), a kind (1 byte) and data.
//! Shims outlive upgrades of the agent, so a kind never changes its meaning.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, future::ready};
use swarm_executor_base::Timestamp;
use swarm_executor_base::sys::dir_tree::descriptor_path;
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

use super::LogSource;

const SOCKET: &str = "output.sock";

const BEGIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const UNFINISHED_STDOUT: u8 = 3;
const UNFINISHED_STDERR: u8 = 4;

#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// The first frame: lines up to this time are in the log, and are not sent.
    Begin(Timestamp),
    /// Written before the client connected, but not in the log, because the line is not complete.
    Unfinished(LogSource, Bytes),
    Output(LogSource, Bytes),
}

impl Frame {
    /// `None` for a kind of a later release.
    fn decode(frame: &Bytes) -> Option<Self> {
        let (kind, data) = (*frame.first()?, frame.slice(1..));
        Some(match kind {
            BEGIN => Self::Begin(Timestamp(u64::from_be_bytes(data[..].try_into().ok()?))),
            STDOUT => Self::Output(LogSource::Stdout, data),
            STDERR => Self::Output(LogSource::Stderr, data),
            UNFINISHED_STDOUT => Self::Unfinished(LogSource::Stdout, data),
            UNFINISHED_STDERR => Self::Unfinished(LogSource::Stderr, data),
            _ => return None,
        })
    }

    /// The bytes of output in it.
    pub fn size(&self) -> usize {
        match self {
            Self::Begin(_) => 0,
            Self::Unfinished(_, data) | Self::Output(_, data) => data.len(),
        }
    }
}

/// Nothing for empty data.
fn encode(kind: u8, data: &[u8]) -> Vec<u8> {
    match u32::try_from(data.len() + 1) {
        Ok(length @ 2..) => [&length.to_be_bytes()[..], &[kind], data].concat(),
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// Connects to the shim that has this directory. Does not wait for the shim to accept.
pub async fn connect(directory: &Path) -> io::Result<tokio::net::UnixStream> {
    // The full path may be longer than the 107 bytes of a socket's address.
    let directory = File::open(directory)?;
    tokio::net::UnixStream::connect(descriptor_path(&directory).join(SOCKET)).await
}

/// Ends with the shim.
pub fn frames(connection: tokio::net::UnixStream) -> impl Stream<Item = Frame> + Unpin {
    FramedRead::new(connection, LengthDelimitedCodec::new())
        .take_while(|frame| ready(frame.is_ok()))
        .filter_map(|frame| ready(frame.ok().and_then(|frame| Frame::decode(&frame.freeze()))))
        .fuse()
}

/// The shim's side. Writes block, so a slow client slows the container down and loses nothing.
#[derive(Default)]
pub(super) struct Clients {
    listener: Option<UnixListener>,
    connections: Vec<UnixStream>,
}

impl Clients {
    pub(super) fn listen(directory: Option<&Path>) -> io::Result<Self> {
        let Some(directory) = directory else {
            return Ok(Self::default());
        };
        let directory = File::open(directory)?;
        let socket = descriptor_path(&directory).join(SOCKET);
        swarm_disk::remove(&socket)?;
        let listener = UnixListener::bind(socket)?;
        listener.set_nonblocking(true)?;
        Ok(Self {
            listener: Some(listener),
            connections: Vec::new(),
        })
    }

    /// Is readable when a client waits.
    pub(super) fn listener(&self) -> Option<BorrowedFd<'_>> {
        self.listener.as_ref().map(UnixListener::as_fd)
    }

    /// Takes the clients that wait. `now` is the time of the next lines in the log.
    pub(super) fn accept(&mut self, now: Timestamp, unfinished: &[(LogSource, &[u8])]) {
        while let Some(Ok((mut connection, _))) = self.listener.as_ref().map(UnixListener::accept) {
            // An empty write fails if the peer has left, which a silent container would not show.
            self.connections
                .retain_mut(|other| other.write(&[]).is_ok());
            let mut first = encode(BEGIN, &now.0.saturating_sub(1).to_be_bytes());
            for (source, data) in unfinished {
                first.extend(match source {
                    LogSource::Stdout => encode(UNFINISHED_STDOUT, data),
                    LogSource::Stderr => encode(UNFINISHED_STDERR, data),
                });
            }
            if connection.write_all(&first).is_ok() {
                self.connections.push(connection);
            }
        }
    }

    pub(super) fn send(&mut self, source: LogSource, data: &[u8]) {
        if self.connections.is_empty() {
            return;
        }
        let frame = match source {
            LogSource::Stdout => encode(STDOUT, data),
            LogSource::Stderr => encode(STDERR, data),
        };
        self.connections
            .retain_mut(|connection| connection.write_all(&frame).is_ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_gets_unfinished_lines_and_then_the_output_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let long = directory.path().join("d".repeat(120));
        std::fs::create_dir(&long).unwrap();
        let mut clients = Clients::listen(Some(&long)).unwrap();
        drop(connect(&long).await.unwrap());
        let connection = connect(&long).await.unwrap();
        clients.accept(
            Timestamp(8),
            &[(LogSource::Stdout, b""), (LogSource::Stderr, b"$ ")],
        );
        assert_eq!(clients.connections.len(), 1, "the first has left");
        clients.send(LogSource::Stdout, b"\0\xff");
        clients.send(LogSource::Stderr, b"");
        drop(clients);
        let expected = [
            Frame::Begin(Timestamp(7)),
            Frame::Unfinished(LogSource::Stderr, Bytes::from_static(b"$ ")),
            Frame::Output(LogSource::Stdout, Bytes::from_static(b"\0\xff")),
        ];
        assert_eq!(frames(connection).collect::<Vec<_>>().await, expected);
    }

    #[test]
    fn frames_keep_the_format_that_running_shims_have() {
        assert_eq!(encode(STDERR, b"ab"), b"\0\0\0\x03\x02ab");
        for unknown in [&b""[..], b"\x09data", b"\0short"] {
            assert_eq!(Frame::decode(&Bytes::from_static(unknown)), None);
        }
    }
}
