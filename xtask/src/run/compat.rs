//! `cargo xtask compat`: builds the product and runs third-party tests of the Engine API beside one
//! fresh host.

use std::{ffi::OsString, path::PathBuf};

use clap::Args;

use crate::{
    build::{self, Compiler},
    process,
    run::demo,
    setup::{self, Need},
    workspace,
};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Test dockerd instead, to see which tests can pass on this machine
    #[arg(long)]
    dockerd: bool,
    /// The directory with the tests
    directory: PathBuf,
    /// The command that runs them there, with the host's socket in DOCKER_HOST
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::machine::check(build::SIZE_GIB)?;
    setup::run(&[
        Need::Lab,
        Need::Test,
        Need::NewClient,
        Need::ThirdParty,
        Need::Buildkitd,
    ])?;
    let directory = options.directory.canonicalize()?;
    let binaries = build::build(Compiler::Plain, &[demo::PACKAGE])?;
    let mut tests = process::command(workspace::target().join("debug").join("swarm-demo"));
    tests.current_dir(directory);
    tests.arg("--agent").arg(binaries.agent);
    tests.arg("--manager").arg(binaries.manager);
    if options.dockerd {
        let binary = setup::third_party::ensure_dockerd()?.with_file_name("dockerd-new");
        tests.arg("--dockerd").arg(binary);
    }
    tests.arg("--compat").args(&options.command);
    Err(process::exec(&mut tests))
}
