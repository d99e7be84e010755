//! The entry point. `swarm-manager daemon` runs a manager, `swarm-manager recover` inspects and
//! repairs its state, and everything else is the command line. Modules import only downwards:
//! `daemon` and `recover`; then `backup`, `ca` and `raft`; then `clock`.
#![forbid(unsafe_code)]

mod backup;
mod ca;
mod clock;
mod daemon;
mod raft;
mod recover;

use std::{io::IsTerminal, net::SocketAddr, path::PathBuf, process::ExitCode};

use clap::Parser;
use tokio::{
    runtime::{Handle, Runtime},
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

/// Runs a manager: consensus, certificate authority, scheduling, dispatching. Needs no privileges.
/// The agent starts it.
#[derive(Debug, Parser)]
#[command(name = "swarm-manager daemon")]
struct DaemonArgs {
    /// Directory of the manager's state
    #[arg(long, default_value = "/var/lib/swarm/manager")]
    state_dir: PathBuf,
    /// Unix socket for this host's agent
    #[arg(long, default_value = "/run/swarm/manager/manager.sock")]
    socket: PathBuf,
    /// Directory with node.key, node.crt and ca.crt
    #[arg(long, default_value = "/var/lib/swarm/certificates")]
    certificates: PathBuf,
    /// Address to listen on, instead of the one that init or join stored
    #[arg(long)]
    listen_addr: Option<SocketAddr>,
    /// Address at which other managers reach this one, instead of the one that init or join stored
    #[arg(long)]
    advertise_addr: Option<SocketAddr>,
    /// Log filter, in the form of RUST_LOG
    #[arg(long, env = "SWARM_LOG", default_value = "info,openraft=error")]
    log: String,
    /// Log as JSON, one object per line
    #[arg(long)]
    log_json: bool,
}

fn main() -> ExitCode {
    let rest: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    if swarm_manager_cli::is_called_as_docker() {
        return swarm_manager_cli::run(rest);
    }
    if rest == ["help", "recover"] {
        return recover::main(vec!["recover".to_owned(), "--help".to_owned()]);
    }
    if rest.first().is_some_and(|first| first == "recover") {
        return recover::main(rest);
    }
    if rest.first().is_none_or(|first| first != "daemon") {
        return swarm_manager_cli::run(rest);
    }
    let args = DaemonArgs::parse_from(rest);
    start_logging(&args);
    let (raft, runtime) = match (raft::node::runtime(), Runtime::new()) {
        (Ok(raft), Ok(runtime)) => (raft, runtime),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "cannot start the async runtime");
            return ExitCode::FAILURE;
        }
    };
    let ended = runtime.block_on(run(args, raft.handle().clone()));
    swarm_loops::shut_down(runtime);
    swarm_loops::shut_down(raft);
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn start_logging(args: &DaemonArgs) {
    let filter = EnvFilter::try_new(&args.log).unwrap_or_else(|_| EnvFilter::new("info"));
    let output = tracing_subscriber::fmt()
        // It would panic when standard error is a file on a full disk.
        .log_internal_errors(false)
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    if args.log_json {
        output.json().init();
    } else if std::io::stderr().is_terminal() {
        output.init(); // respects NO_COLOR
    } else {
        output.with_ansi(false).init();
    }
}

async fn run(args: DaemonArgs, raft_runtime: Handle) -> anyhow::Result<()> {
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stopping = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("stopping");
        stopping.cancel();
    });
    let failure_file = daemon::FailureFile::beside(&args.socket);
    let settings = daemon::Settings {
        state_dir: args.state_dir,
        certificates: args.certificates,
        listen_addr: args.listen_addr,
        advertise_addr: args.advertise_addr,
        failure_file: failure_file.clone(),
        raft_runtime,
    };
    let ended = daemon::run(settings, &args.socket, stop).await;
    Ok(ended.inspect_err(|error| failure_file.write(error))?)
}
