//! `cargo xtask soak`: builds the product optimised, as it is used, then executes `tests/soak`,
//! which runs a swarm under everything at once.

use clap::Args;

use crate::{
    build::{self, Compiler},
    process,
    setup::{self, Need},
    workspace,
};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How long
    #[arg(long, value_name = "N", default_value_t = 60)]
    minutes: u64,
    /// New connections per second from the tasks of one node to one address outside
    #[arg(long, value_name = "N", default_value_t = 2_000)]
    rate: u32,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::machine::check(build::SIZE_GIB)?;
    setup::run(&[Need::Lab])?;
    let binaries = build::build(Compiler::Optimising, &["swarm-tests-soak"])?;
    let mut soak = process::command(workspace::target().join("release").join("swarm-soak"));
    soak.arg("--agent").arg(binaries.agent);
    soak.arg("--manager").arg(binaries.manager);
    soak.arg("--minutes").arg(options.minutes.to_string());
    soak.arg("--rate").arg(options.rate.to_string());
    Err(process::exec(&mut soak))
}
