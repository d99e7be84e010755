//! Connects this process's terminal to a process in a container, over a hijacked connection.

mod mode;
mod signals;
#[cfg(test)]
mod tests;

pub(crate) use mode::InputMode;
pub(crate) use signals::{until_terminated, with_signal_proxy};

use std::future::pending;
use std::io;
use std::time::Duration;

use futures_util::StreamExt as _;
use nix::sys::signal::Signal;
use swarm_api::container::detach::DetachKeys;
use swarm_api::logs::{FrameDecoder, LogSource};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::app::{Terminal, screen_size};
use crate::client::Client;
use crate::client::stream::Chunks;
use crate::error::{CliError, Outcome};

/// How long the detach keys may take to reach another machine.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// What is attached.
#[derive(Debug)]
pub(crate) struct Session {
    /// Whether standard input is sent.
    pub(crate) stdin: bool,
    /// Whether the process has a terminal, whose output has no frames.
    pub(crate) tty: bool,
    pub(crate) detach_keys: DetachKeys,
    /// The route that takes the terminal's size as `h` and `w`.
    pub(crate) resize: String,
}

/// How a session has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The server has sent all output.
    Closed,
    /// The user has typed the detach keys; the process runs on.
    Detached,
}

impl End {
    /// The outcome for `attach` and `exec`, which in Docker fail when the user detaches.
    pub(crate) fn closed(self) -> Outcome {
        match self {
            Self::Closed => Ok(()),
            Self::Detached => Err(CliError::refused("read escape sequence")),
        }
    }
}

/// Parses `--detach-keys`.
pub(crate) fn detach_keys(text: &str) -> Result<DetachKeys, CliError> {
    DetachKeys::parse(text)
        .map_err(|error| CliError::refused(format!("invalid detach keys ({text}): {error}")))
}

/// Refuses to send a file or a pipe to a container's terminal, which would never see its end.
pub(crate) fn check_tty(terminal: &Terminal, stdin: bool, tty: bool) -> Outcome {
    if stdin && tty && !terminal.interactive {
        return Err(CliError::refused("the input device is not a TTY"));
    }
    Ok(())
}

/// Copies both ways until the output ends or the user detaches. The terminal's mode is restored
/// when this returns or is dropped, so run it in [`until_terminated`] or [`with_signal_proxy`].
pub(crate) async fn relay(
    client: &Client,
    terminal: &mut Terminal,
    connection: impl AsyncRead + AsyncWrite,
    session: &Session,
) -> Result<End, CliError> {
    let (mut from_server, to_server) = tokio::io::split(connection);
    let _raw = (session.stdin && session.tty && terminal.interactive).then(InputMode::raw);
    let input = session.stdin.then(|| Chunks::read(terminal.take_input()));
    let keys = session.tty.then(|| session.detach_keys.clone());
    let sized = session.tty && terminal.screen.is_some();
    let end = tokio::select! {
        copied = copy_output(&mut from_server, terminal, session.tty) => copied.map(|()| End::Closed),
        detached = copy_input(input, to_server, keys) => detached,
        failed = follow_size(client, &session.resize), if sized => failed,
    }?;
    if end == End::Detached && !client.is_local() {
        // ssh ends with this process, and may not have sent the keys. The server closes at them.
        let mut nowhere = tokio::io::sink();
        let closed = tokio::io::copy(&mut from_server, &mut nowhere);
        drop(tokio::time::timeout(DETACH_TIMEOUT, closed).await);
    }
    Ok(end)
}

async fn copy_output(
    mut server: impl AsyncRead + Unpin,
    terminal: &mut Terminal,
    tty: bool,
) -> Outcome {
    let mut decoder = FrameDecoder::default();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let data = match server.read(&mut buffer).await {
            Ok(0) => return Ok(()),
            Ok(length) => &buffer[..length],
            // The server has closed with input unread. A unix socket says so after the last output.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(()),
            Err(error) => {
                let (route, source) = ("reading the output".to_owned(), error.into());
                return Err(CliError::Transport { route, source });
            }
        };
        if tty {
            terminal.write(LogSource::Stdout, data)?;
            continue;
        }
        decoder.push(data);
        while let Some((stream, payload)) = decoder.next_frame()? {
            terminal.write(stream, &payload)?;
        }
    }
}

/// Returns only when the user detaches or the input cannot be read. At the end of the input it
/// closes its direction of the connection, and the output goes on.
async fn copy_input(
    input: Option<Chunks>,
    mut server: impl AsyncWrite + Unpin,
    mut keys: Option<DetachKeys>,
) -> Result<End, CliError> {
    let mut input = futures_util::stream::iter(input).flatten();
    while let Some(chunk) = input.next().await {
        let path = "stdin".to_owned();
        let chunk = chunk.map_err(|source| CliError::Input { path, source })?;
        let (data, detached) = match &mut keys {
            Some(keys) => keys.filter(&chunk),
            None => (chunk.into(), false),
        };
        // The process may end without reading all its input.
        if server.write_all(&data).await.is_err() || server.flush().await.is_err() {
            break;
        }
        if let Some(keys) = keys.as_ref().filter(|_| detached) {
            // The server watches for them too, and thus tells this from a client that has died.
            drop(server.write_all(keys.sequence()).await);
            drop(server.flush().await);
            return Ok(End::Detached);
        }
    }
    // It fails if the server has closed the connection, which ends the output as well.
    drop(server.shutdown().await);
    pending().await
}

/// Sends the terminal's size now and after each change. Returns only with an error.
async fn follow_size(client: &Client, path: &str) -> Result<End, CliError> {
    let mut changes = signals::catch(&[Signal::SIGWINCH])?;
    loop {
        if let Some(size) = screen_size() {
            resize(client, path, size).await;
        }
        changes.next().await;
    }
}

/// Sets the rows and columns of a process's terminal.
pub(crate) async fn resize(client: &Client, path: &str, size: [u16; 2]) {
    let [rows, columns] = size.map(|number| number.to_string());
    // The process may have ended. If it has not begun, its request had the size.
    drop(
        client
            .send(path, &[("h", &rows), ("w", &columns)], &())
            .await,
    );
}
