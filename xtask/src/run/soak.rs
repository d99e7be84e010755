//! `cargo xtask soak`: builds the product optimised, as it is used, then executes `tests/soak`,
//! which runs swarms for a long time.

use clap::Args;

use crate::{
    build::{self, Compiler, release},
    process,
    setup::{self, Need},
    workspace,
};

const PARTS: [&str; 2] = ["site", "traffic"];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Real programs under an operator and faults (site), or the data path under floods (traffic)
    #[arg(value_parser = PARTS, default_values = PARTS)]
    parts: Vec<String>,
    /// How long each part runs
    #[arg(long, value_name = "N", default_value_t = 60)]
    minutes: u64,
    /// New connections per second from the tasks of one node to one address outside (traffic)
    #[arg(long, value_name = "N", default_value_t = 2_000)]
    rate: u32,
    /// Selects the faults and the operator's commands (site)
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::machine::check(build::SIZE_GIB)?;
    let mut soak = process::command(workspace::target().join("release").join("swarm-soak"));
    if options.parts.iter().any(|it| it == "site") {
        setup::run(&[Need::Lab, Need::Test, Need::ThirdParty, Need::Backups])?;
        let previous = release::build(&release::previous()?)?;
        soak.env("SWARM_PREVIOUS_AGENT", previous.agent);
        soak.env("SWARM_PREVIOUS_MANAGER", previous.manager);
    } else {
        setup::run(&[Need::Lab])?;
    }
    let binaries = build::build(Compiler::Optimising, &["swarm-tests-soak"])?;
    soak.args(&options.parts);
    soak.arg("--agent").arg(binaries.agent);
    soak.arg("--manager").arg(binaries.manager);
    soak.arg("--minutes").arg(options.minutes.to_string());
    soak.arg("--rate").arg(options.rate.to_string());
    soak.arg("--seed").arg(options.seed.to_string());
    soak.arg("--logs")
        .arg(workspace::target().join("test-results/soak"));
    Err(process::exec(&mut soak))
}
