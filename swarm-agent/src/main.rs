//! The agent of a host. This file reads the command line and starts what it asks for.

mod certificates;
mod config;
mod data_plane;
mod datapath_command;
mod directory;
mod encryption;
mod engine;
mod held_ports;
mod host_facts;
mod host_network;
mod joining;
mod logs;
mod long_sends;
mod maintenance;
mod making;
mod membership;
mod moving;
mod node;
mod node_key;
mod phase;
mod rejoin;
mod remains;
mod restore;
mod roles;
mod serve;
mod stand_in;
mod state;
mod supervisor;
#[cfg(test)]
mod testing;
mod tunnel;
mod worker;

use std::{
    io::IsTerminal,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{self, ExitCode},
};

use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tracing::error;
use tracing_subscriber::EnvFilter;

use crate::{
    config::{Cli, Command},
    datapath_command::ReaderGone,
    serve::Ended,
};

/// How a shell reports a program that SIGPIPE ended: 128 and the signal's number.
const ENDED_BY_SIGPIPE: u8 = 141;

fn main() -> ExitCode {
    if let Some(code) = swarm_agent_executor::log_shim_main() {
        return code;
    }
    let cli = Cli::parse();
    start_logging(&cli.options.log);
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) if problem.is::<ReaderGone>() => ExitCode::from(ENDED_BY_SIGPIPE),
        Err(problem) => {
            error!("{problem:#}");
            ExitCode::FAILURE
        }
    }
}

/// Logs to standard error. Colours are for terminals, and only if NO_COLOR does not forbid them.
fn start_logging(filter: &str) {
    let output = tracing_subscriber::fmt()
        // It would panic when standard error is a file on a full disk.
        .log_internal_errors(false)
        .with_env_filter(EnvFilter::try_new(filter).unwrap_or_else(|_| EnvFilter::new("info")))
        .with_writer(std::io::stderr);
    if std::io::stderr().is_terminal() {
        output.init(); // heeds NO_COLOR
    } else {
        output.with_ansi(false).init();
    }
}

fn run(cli: Cli) -> anyhow::Result<()> {
    match cli.command {
        Some(Command::Datapath(command)) => datapath_command::run(command, &cli.options),
        Some(Command::StandIn) => stand_in::run(&cli.options),
        Some(Command::LogShim { .. }) => anyhow::bail!("log-shim is started by containerd only"),
        None => {
            open_as_many_files_as_allowed()?;
            serve::limit_kept_memory();
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .enable_all()
                .build()?;
            match runtime.block_on(serve::serve(cli.options))? {
                Ended::Told => Ok(()),
                Ended::Moved => Err(begin_anew()),
            }
        }
    }
}

/// Becomes the next agent, with the same arguments and process identifier. Returns only if the system refuses that.
fn begin_anew() -> anyhow::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // If its file was replaced, this is the new program. If it was removed, the old one is still there.
    let file = std::env::current_exe().ok().filter(|file| file.exists());
    let file = file.unwrap_or_else(|| PathBuf::from("/proc/self/exe"));
    let error = process::Command::new(file)
        .arg0(name)
        .args(arguments)
        .exec();
    anyhow::Error::new(error).context("starting the agent again")
}

/// Shells give programs a limit of 1,024 open files, which a flood of questions for names could use up. The manager inherits the new one.
fn open_as_many_files_as_allowed() -> nix::Result<()> {
    let (_soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
}
