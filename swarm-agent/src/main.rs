//! The agent of a host. This file parses the command line and starts what it asks for.
//!
//! A directory imports only from those below it:
//!
//! | directory | subject |
//! |---|---|
//! | `cli` | the subcommands |
//! | `engine`, `api_socket` | the Engine API and the admin socket |
//! | `standalone`, `plugins` | standalone containers and their networks; managed plugins |
//! | `cluster` | what runs only in a swarm |
//! | `worker`, `inspect` | the node's tasks; reports from the pinned maps |
//! | `network` | the container network, in a swarm and outside one |
//! | `state` | the agent's files |
//! | `host`, `restic` | what the host has; the program that stores off-site backups |
//! | `config` | the options |

mod api_socket;
mod cli;
mod cluster;
mod config;
mod engine;
mod host;
mod inspect;
mod logging;
mod network;
mod plugins;
mod restic;
mod serve;
mod standalone;
mod state;
#[cfg(test)]
mod testing;
mod worker;

use std::{
    os::unix::process::CommandExt as _,
    process::{self, ExitCode},
};

use clap::{ArgMatches, FromArgMatches as _};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tracing::{error, warn};

use crate::{
    cli::{Cli, Command, output::BrokenPipe},
    config::{Options, read},
    serve::Ended,
};

/// How a shell reports a process that SIGPIPE ended: 128 and the signal's number.
const ENDED_BY_SIGPIPE: u8 = 141;
/// The exit code for an invalid option, as in clap.
const USAGE: u8 = 2;

fn main() -> ExitCode {
    if let Some(code) = swarm_agent_executor::log_shim_main() {
        return code;
    }
    if let Some(code) = swarm_agent_build::cni_plugin_main() {
        return code;
    }
    let flags = cli::with_options().get_matches();
    let Cli { command } = Cli::from_arg_matches(&flags).unwrap_or_else(|error| error.exit());
    let reading = read::read(&flags, &read::environment()).unwrap_or_else(|error| error.exit());
    logging::start(&reading.options.log);
    if command.is_none() {
        for warning in &reading.warnings {
            warn!("{warning}");
        }
    }
    // `check` has them in its table.
    if !reading.errors.is_empty() && !matches!(command, Some(Command::Check)) {
        error!(target: logging::FATAL_TARGET, "{}", reading.errors.join("; "));
        return ExitCode::from(USAGE);
    }
    match run(command, reading.options.clone(), &flags) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) if problem.is::<BrokenPipe>() => ExitCode::from(ENDED_BY_SIGPIPE),
        Err(problem) => {
            let message = reading.as_written(&format!("{problem:#}"));
            error!(target: logging::FATAL_TARGET, "{message}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Option<Command>, options: Options, flags: &ArgMatches) -> anyhow::Result<()> {
    match command {
        Some(Command::Datapath(command)) => cli::datapath::run(command, &options),
        Some(Command::Check) => cli::check::run(flags),
        Some(Command::CheckMesh) => cli::admin::request(&options, engine::admin::CHECK_MESH),
        Some(Command::Shutdown) => cli::admin::request(&options, engine::admin::SHUT_DOWN),
        Some(Command::KeepSocket) => api_socket::keep(&options),
        Some(Command::FromContainer) => cli::from_container::run(&options),
        Some(Command::Freeze) => host::freezer::run(&options.run_dir),
        Some(Command::DnsStandby) => network::dns_standby::run(&options),
        Some(Command::LogShim { .. }) => anyhow::bail!("log-shim is started by containerd only"),
        None => {
            raise_nofile_limit()?;
            serve::limit_kept_memory();
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .enable_all()
                .build()?;
            let ended = runtime
                .block_on(serve::serve(options))
                .and_then(|ended| match ended {
                    Ended::Signal => Ok(()),
                    // The socket's descriptor would not survive an exec. systemd starts the next agent.
                    Ended::AddressChanged if api_socket::is_activated() => Ok(()),
                    Ended::AddressChanged => Err(exec_self()),
                });
            swarm_loops::shut_down(runtime);
            ended
        }
    }
}

/// Becomes the next agent, with the same arguments and process identifier. Returns only if the
/// system refuses that.
fn exec_self() -> anyhow::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let error = process::Command::new(swarm_executor_base::sys::own_binary::path())
        .arg0(name)
        .args(arguments)
        .exec();
    anyhow::Error::new(error).context("starting the agent again")
}

/// Shells give processes a limit of 1,024 open files, which a flood of DNS queries could use up.
/// The manager inherits the new one.
fn raise_nofile_limit() -> nix::Result<()> {
    let (_soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
}
