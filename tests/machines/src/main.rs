//! `cargo xtask test machines`: the package on Debian 13 machines in QEMU, under software
//! emulation. `README.md` of this crate says how to select scenarios and to debug them.

#![expect(clippy::print_stdout, reason = "the report of a test run")]

mod images;
mod load;
mod machine;
mod manual;
mod report;
mod run;
mod scenarios;
mod swarm;

use std::{path::PathBuf, process::ExitCode};

use clap::{Parser, builder::FalseyValueParser};
use swarm_testkit::supervise;

use crate::{run::Run, scenarios::Scenario};

/// Installs the package on virtual machines and runs scenarios on them.
#[derive(Debug, Parser)]
#[command(name = "swarm-machines")]
struct Options {
    /// Scenarios to run, always in the order of this list [default: all]
    #[arg(value_enum, env = "SWARM_MACHINES_SCENARIOS", value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// The directory that build-image.sh made; logs go to `logs` beside it
    #[arg(long, env = "SWARM_MACHINES_IMAGE")]
    image: PathBuf,
    /// The package under test
    #[arg(long, env = "SWARM_DEB")]
    deb: PathBuf,
    /// The package of the last release
    #[arg(long, env = "SWARM_PREVIOUS_DEB")]
    previous_deb: PathBuf,
    /// Leave the machines running at the end; `cargo xtask demo --stop` removes them
    #[arg(long, env = "SWARM_MACHINES_KEEP", value_parser = FalseyValueParser::new())]
    keep: bool,
    /// End after the first scenario with a failure
    #[arg(long, env = "SWARM_MACHINES_FAIL_FAST", value_parser = FalseyValueParser::new())]
    fail_fast: bool,
    /// Seconds to wait for a state; a boot and a command have twice as long
    #[arg(long, env = "SWARM_MACHINES_TIMEOUT", default_value_t = 240)]
    timeout: u64,
    /// Run the scenarios in this process
    #[arg(long, hide = true)]
    supervised: bool,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    if !options.supervised {
        return supervise::run_self();
    }
    let run = Run::start(options)?;
    scenarios::run_selected(&run);
    run.finish()
}
