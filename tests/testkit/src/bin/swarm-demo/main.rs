//! `cargo xtask demo`, after the build: the script runs in a supervised process, so that Ctrl-C
//! leaves nothing behind.

#![expect(clippy::print_stdout, reason = "a demonstration is for reading")]

mod application;
mod compat;
mod screen;
mod script;

use std::{ffi::OsString, path::PathBuf, process::ExitCode};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use swarm_testkit::{lab, supervise};

use crate::application::{relay, service};

#[derive(Debug, Parser)]
#[command(name = "swarm-demo", about = "A three-host swarm on this machine")]
#[command(subcommand_negates_reqs = true)]
struct Options {
    /// The agent's binary
    #[arg(long, required_unless_present = "stop")]
    agent: Option<PathBuf>,
    /// The manager's binary
    #[arg(long, required_unless_present = "stop")]
    manager: Option<PathBuf>,
    /// Leave the swarm running, with an application and the page
    #[arg(long)]
    keep: bool,
    /// Take down what --keep left running
    #[arg(long)]
    stop: bool,
    /// Instead of the demonstration, run this command beside one fresh host
    #[arg(long, num_args = 1.., allow_hyphen_values = true, value_name = "COMMAND", conflicts_with_all = ["keep", "stop"])]
    compat: Vec<OsString>,
    /// With --compat: the binary of dockerd, which takes the agent's place
    #[arg(long)]
    dockerd: Option<PathBuf>,
    /// Run the script in this process
    #[arg(long = "supervised", hide = true)]
    supervised: bool,
    #[command(subcommand)]
    part: Option<Part>,
}

/// The processes that `--keep` leaves running.
#[derive(Debug, Subcommand)]
enum Part {
    #[command(hide = true)]
    Service(service::Options),
    #[command(hide = true)]
    Relay(relay::Options),
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    match options.part {
        Some(Part::Service(part)) => return service::run(part).map(|()| ExitCode::SUCCESS),
        Some(Part::Relay(part)) => return relay::run(&part).map(|()| ExitCode::SUCCESS),
        None => {}
    }
    if options.stop {
        println!("{} taken down", lab::stop_kept()?);
        return Ok(ExitCode::SUCCESS);
    }
    if !options.supervised {
        return supervise::run_self();
    }
    let agent = options.agent.context("--agent is missing")?;
    let manager = options.manager.context("--manager is missing")?;
    if !options.compat.is_empty() {
        return compat::run(agent, manager, options.dockerd.as_deref(), &options.compat);
    }
    script::run(agent, manager, options.keep).map(|()| ExitCode::SUCCESS)
}
