//! A connection through the system's `ssh`, which runs `docker system dial-stdio` on the other host.

use std::io;
use std::pin::Pin;
use std::process::Stdio;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use nix::sys::{prctl, signal::Signal};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;

use super::address::Login;

/// How much of ssh's messages an error quotes, from their end.
const QUOTED_BYTES: usize = 2048;
/// A `ProxyCommand` shares ssh's standard error, and may keep it open after ssh has ended.
const MESSAGES_TIMEOUT: Duration = Duration::from_secs(5);

/// The standard streams of one ssh, which ends when they are dropped.
pub(super) struct Pipes {
    /// `None` after a half-close.
    input: Option<ChildStdin>,
    output: ChildStdout,
    /// Owns the process. `None` when its end has been reported.
    exit: Option<BoxFuture<'static, io::Result<()>>>,
}

/// The same as Docker's client has, so that a context means one engine for both.
fn arguments(login: &Login) -> Vec<String> {
    let mut words = Vec::from(["-o", "ConnectTimeout=30", "-T"].map(str::to_owned));
    if let Some(user) = &login.user {
        words.extend(["-l".to_owned(), user.clone()]);
    }
    if let Some(port) = login.port {
        words.extend(["-p".to_owned(), port.to_string()]);
    }
    words.extend(["--", login.host.as_str(), "docker"].map(str::to_owned));
    if let Some(socket) = &login.socket {
        // The other host's shell reads the command.
        let quoted = socket.replace('\'', r"'\''");
        words.extend(["--host".to_owned(), format!("'unix://{quoted}'")]);
    }
    words.extend(["system", "dial-stdio"].map(str::to_owned));
    words
}

/// Starts ssh. If it cannot log in, the first read fails with its messages.
pub(super) fn connect(login: &Login) -> io::Result<Pipes> {
    let mut ssh = Command::new("ssh");
    ssh.args(arguments(login))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    #[expect(unsafe_code, reason = "std has no other way to start a session")]
    // SAFETY: between fork and exec, `detach` only makes two system calls.
    unsafe {
        ssh.pre_exec(detach);
    }
    let started = ssh.spawn();
    let mut child =
        started.map_err(|error| io::Error::other(format!("cannot run ssh: {error}")))?;
    let (Some(output), Some(errors)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(io::Error::other("ssh has no pipes"));
    };
    let messages = tokio::spawn(last_messages(errors));
    Ok(Pipes {
        input: child.stdin.take(),
        output,
        exit: Some(Box::pin(exit(child, messages))),
    })
}

/// Ctrl-C is for the container, so ssh leaves the terminal's session. It ends with this process.
fn detach() -> io::Result<()> {
    nix::unistd::setsid()?;
    Ok(prctl::set_pdeathsig(Signal::SIGTERM)?)
}

/// Reads all the time, so that a verbose ssh never waits for the pipe.
async fn last_messages(mut errors: ChildStderr) -> Vec<u8> {
    let mut kept = Vec::with_capacity(2 * QUOTED_BYTES);
    while matches!(errors.read_buf(&mut kept).await, Ok(1..)) {
        kept.drain(..kept.len().saturating_sub(QUOTED_BYTES));
    }
    kept
}

async fn exit(mut child: Child, messages: JoinHandle<Vec<u8>>) -> io::Result<()> {
    let status = child.wait().await?;
    if status.success() {
        return Ok(());
    }
    let messages = tokio::time::timeout(MESSAGES_TIMEOUT, messages).await;
    let messages = messages.ok().and_then(Result::ok).unwrap_or_default();
    let messages = String::from_utf8_lossy(&messages).replace('\r', "");
    let advice = match status.code() {
        Some(127) => {
            "\nThe other host needs the command `docker`, which the package swarm provides."
        }
        Some(255) => "\nssh must be able to log in without a prompt.",
        Some(_) | None => "",
    };
    let text = format!("ssh has failed ({status}): {}{advice}", messages.trim());
    Err(io::Error::other(text))
}

impl AsyncRead for Pipes {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(Pin::new(&mut self.output).poll_read(context, buffer))?;
        let is_end = room > 0 && buffer.remaining() == room;
        let Some(exit) = self.exit.as_mut().filter(|_| is_end) else {
            return Poll::Ready(Ok(()));
        };
        let ended = ready!(exit.as_mut().poll(context));
        self.exit = None;
        Poll::Ready(ended)
    }
}

impl AsyncWrite for Pipes {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.input {
            Some(input) => Pin::new(input).poll_write(context, bytes),
            None => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input = None;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Address;

    #[test]
    fn ssh_gets_what_the_address_names_and_the_socket_is_quoted() {
        for (text, expected) in [
            ("ssh://node1/", "-- node1 docker"),
            ("ssh://a%40b@[::1]:22", "-l a@b -p 22 -- ::1 docker"),
            ("ssh://n/a%20'b", r"-- n docker --host 'unix:///a '\''b'"),
        ] {
            let Ok(Address::Ssh(login)) = Address::parse(text) else {
                panic!("{text}");
            };
            let expected = format!("-o ConnectTimeout=30 -T {expected} system dial-stdio");
            assert_eq!(arguments(&login).join(" "), expected);
        }
    }
}
