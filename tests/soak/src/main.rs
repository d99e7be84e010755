//! `cargo xtask soak`, after the build: swarms of three hosts that work for a long time.

#![expect(clippy::print_stdout, reason = "the figures are what the soak is for")]

mod site;
mod traffic;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Parser, ValueEnum};
use swarm_testkit::{
    lab::{Plan, Underlay},
    supervise,
};

#[derive(Debug, Parser)]
#[command(name = "swarm-soak", about = "Swarms that work for a long time")]
struct Options {
    #[arg(value_enum, required = true)]
    parts: Vec<Part>,
    /// The agent's binary
    #[arg(long)]
    agent: PathBuf,
    /// The manager's binary
    #[arg(long)]
    manager: PathBuf,
    /// How long each part runs
    #[arg(long)]
    minutes: u64,
    /// New connections per second from the tasks of one node to one address outside (traffic)
    #[arg(long)]
    rate: u32,
    /// Selects the faults and the operator's commands (site)
    #[arg(long)]
    seed: u64,
    /// The directory for the daemons' logs (site)
    #[arg(long)]
    logs: PathBuf,
    /// Run in this process
    #[arg(long, hide = true)]
    supervised: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// Real programs under an operator and faults, beginning on the previous release
    Site,
    /// Mixed traffic, floods, changes and killed agents
    Traffic,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    if !options.supervised {
        return supervise::run_self();
    }
    let plan = Plan {
        hosts: site::HOSTS.len(),
        underlay: Underlay::Switch,
        agent: options.agent,
        manager: options.manager,
    };
    let duration = Duration::from_mins(options.minutes);
    for part in options.parts {
        match part {
            Part::Site => site::run(&plan, duration, options.seed, &options.logs)?,
            Part::Traffic => traffic::run(&plan, duration, options.rate)?,
        }
    }
    Ok(ExitCode::SUCCESS)
}
