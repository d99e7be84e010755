//! `system dial-stdio`: one connection to the engine on standard input and output. A client with an
//! `ssh://` address runs it on the other host.

use std::future::pending;
use std::io;
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Notify;

use crate::app::App;
use crate::client::stream::Chunks;
use crate::commands::{Arguments, Command, files, handler, leaf, no_flags};
use crate::error::{CliError, Outcome};
use crate::flags::Matches;

pub(super) const DIAL_STDIO: Command = leaf(
    "dial-stdio",
    "Connect standard input and output to the engine, for ssh:// clients",
    "",
    Arguments::None,
    (no_flags, handler!(run)),
);

/// How long a half-close waits for the first reply. The request may be incomplete.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Ends with the engine's output, also if the input is still open.
async fn run(app: &mut App, _: &Matches) -> Outcome {
    let (from_engine, to_engine) = tokio::io::split(app.client.dial().await?);
    let input = Chunks::read(app.terminal.take_input());
    let replied = Notify::new();
    tokio::select! {
        // Tokio's handle writes on a thread, so a slow reader does not hold up the input.
        ended = copy_output(from_engine, tokio::io::stdout(), &replied) => ended,
        failed = copy_input(input, to_engine, &replied) => failed,
    }
}

async fn copy_output(
    mut engine: impl AsyncRead + Unpin,
    mut out: impl AsyncWrite + Unpin,
    replied: &Notify,
) -> Outcome {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        match engine.read(&mut buffer).await {
            Ok(0) => return Ok(()),
            Ok(length) => out.write_all(&buffer[..length]).await?,
            // The engine has closed with input unread. A unix socket says so after the last output.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(()),
            Err(error) => {
                let (route, source) = ("reading from the engine".to_owned(), error.into());
                return Err(CliError::Transport { route, source });
            }
        }
        out.flush().await?;
        replied.notify_one();
    }
}

/// Returns only if the input cannot be read. Its end is a half-close, and the output goes on.
async fn copy_input(
    mut input: Chunks,
    mut engine: impl AsyncWrite + Unpin,
    replied: &Notify,
) -> Outcome {
    let mut has_sent = false;
    while let Some(chunk) = input.next().await {
        let chunk = chunk.map_err(files::of_file("stdin"))?;
        // The engine may reply and close before it has read a request.
        if engine.write_all(&chunk).await.is_err() || engine.flush().await.is_err() {
            break;
        }
        has_sent = true;
    }
    if has_sent {
        // The agent abandons a slow request some seconds after a half-close, as of a pipe.
        drop(tokio::time::timeout(REPLY_TIMEOUT, replied.notified()).await);
    }
    drop(engine.shutdown().await);
    pending().await
}
