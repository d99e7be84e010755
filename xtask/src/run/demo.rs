//! `cargo xtask demo`: sets up, builds, then replaces itself by the demonstration (`swarm-demo` of
//! `swarm-testkit`), so that Ctrl-C reaches the process that cleans up.

use std::ffi::OsString;

use clap::Args;

use crate::{
    build::{self, Compiler},
    process,
    setup::{self, Need, machine},
    workspace,
};

/// The crate with the demonstration.
pub(crate) const PACKAGE: &str = "swarm-testkit";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Leave the swarm running, with an application, and print a link to the page
    #[arg(long)]
    keep: bool,
    /// Take down a swarm that an earlier --keep left running
    #[arg(long, conflicts_with = "keep")]
    stop: bool,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let mut arguments = Vec::<OsString>::new();
    if options.stop {
        process::run(process::cargo().args(["build", "--package", PACKAGE]))?;
        arguments.push("--stop".into());
    } else {
        machine::check(build::SIZE_GIB)?;
        println!(
            "On two cores the first run takes about 11 minutes, and later ones half a minute."
        );
        // Only a swarm that stays has a use for the web page.
        let binaries = if options.keep {
            setup::run_and_start_building(&[Need::Lab, Need::Page])?;
            build::with_page(Compiler::Plain, &[PACKAGE])?
        } else {
            setup::run_and_start_building(&[Need::Lab])?;
            build::build(Compiler::Plain, &[PACKAGE])?
        };
        arguments.extend(["--agent".into(), binaries.agent.into()]);
        arguments.extend(["--manager".into(), binaries.manager.into()]);
    }
    if options.keep {
        arguments.push("--keep".into());
    }
    let demo = workspace::target().join("debug").join("swarm-demo");
    Err(process::exec(process::command(demo).args(arguments)))
}
