//! The signals that this process gets while it is attached. Their default action would leave the
//! terminal in raw mode, so each one is either sent on or ends the command in order.

use futures_util::stream::{self, LocalBoxStream, StreamExt as _};
use nix::sys::signal::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::client::Client;
use crate::error::{CliError, Outcome};

/// The signals that a user or a supervisor sends to end a process.
const TERMINATING: [Signal; 7] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGALRM,
];

/// The others that `--sig-proxy` sends on.
const ALSO_PROXIED: [Signal; 5] = [
    Signal::SIGABRT,
    Signal::SIGCONT,
    Signal::SIGPWR,
    Signal::SIGTSTP,
    Signal::SIGWINCH,
];

/// Catches signals from now on, until the process ends.
pub(super) fn catch(signals: &[Signal]) -> Result<LocalBoxStream<'static, Signal>, CliError> {
    let mut caught = Vec::new();
    for &name in signals {
        let mut handler = signal(SignalKind::from_raw(name as i32))
            .map_err(|error| CliError::refused(format!("cannot catch {name}: {error}")))?;
        caught.push(stream::poll_fn(move |context| {
            handler.poll_recv(context).map(|got| got.map(|()| name))
        }));
    }
    Ok(stream::select_all(caught).boxed_local())
}

/// Runs `command`. A terminating signal drops it, and gives the exit code that a shell would.
pub(crate) async fn until_terminated(command: impl Future<Output = Outcome>) -> Outcome {
    let mut caught = catch(&TERMINATING)?;
    tokio::select! {
        outcome = command => outcome,
        Some(signal) = caught.next() => CliError::exit(128 + signal as i64),
    }
}

/// Runs `command`, and meanwhile sends this process's signals to a container.
pub(crate) async fn with_signal_proxy(
    client: &Client,
    container: &str,
    command: impl Future<Output = Outcome>,
) -> Outcome {
    let mut caught = catch(&[&TERMINATING[..], &ALSO_PROXIED].concat())?;
    let path = format!("/containers/{container}/kill");
    let proxy = async {
        while let Some(signal) = caught.next().await {
            let query = [("signal", signal.as_str().trim_start_matches("SIG"))];
            // The container may have ended, which `command` finds out.
            drop(client.send(&path, &query, &()).await);
        }
        std::future::pending().await
    };
    tokio::select! {
        outcome = command => outcome,
        never = proxy => never,
    }
}
