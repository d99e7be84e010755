//! `cargo xtask`: parses the command line. Each subcommand has a module of its own.
//!
//! Modules import only from lines below their own:
//!
//! - `run`: `bench`, `compat`, `demo`, `fuzz`, `sim` and `soak`
//! - `test`, `check`, `fix`
//! - `verify`, `dist`
//! - `docs`: the manual, its book and its reference, and the parser of `--help`
//! - `build`, and below it `ebpf` and `setup`
//! - `crates`, `phase`, `process`, `workspace`

#![expect(
    clippy::print_stdout,
    reason = "talking to the person who ran it is what xtask does"
)]

mod build;
mod check;
mod crates;
mod dist;
mod docs;
mod ebpf;
mod fix;
mod phase;
mod process;
mod run;
mod setup;
mod test;
mod verify;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Debug, Parser)]
#[command(
    name = "cargo xtask",
    about = "Set up, build, demonstrate, test, measure and package"
)]
struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Format, lint and unit-test what changed; needs no root and no set-up
    Check(check::Options),
    /// Install the missing tools for a build, or for the named needs
    Setup(setup::Options),
    /// Build the eBPF object, and print verified instructions and stack depth of each program
    Ebpf,
    /// Build the eBPF object, the agent, the manager and the web page
    Build(build::Options),
    /// Show a three-host swarm on this machine, command by command
    Demo(run::demo::Options),
    /// Run the main tests, or the named kinds; `full` is the release tier
    Test(test::Options),
    /// Simulate clusters with faults by seed
    Sim(run::sim::Options),
    /// Fuzz the parsers
    Fuzz(run::fuzz::Options),
    /// Measure ours beside its peers in the same run
    Bench(run::bench::Options),
    /// Run third-party tests of the Engine API beside one fresh host
    Compat(run::compat::Options),
    /// Run a swarm under mixed traffic, floods, changes and killed agents for a while
    Soak(run::soak::Options),
    /// Run the gate's lints; changes no source
    Verify,
    /// Format and apply the tools' automatic fixes
    Fix,
    /// Build the manual as an mdBook
    Book,
    /// Regenerate the reference of options and commands
    Reference,
    /// Lint the workspace for aarch64, and check its rustdoc
    Arm64,
    /// Make the .deb, the .rpm, the tarball and the agent's image
    Dist(dist::Options),
    /// Keep what this version writes to disk, for the tests of later ones
    ReleaseFiles,
}

#[expect(clippy::print_stderr, reason = "a backtrace would bury the advice")]
fn main() -> ExitCode {
    dispatch().unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn dispatch() -> anyhow::Result<ExitCode> {
    if let Some(words) = verify::rustc_wrapper::invocation() {
        return verify::rustc_wrapper::run(&words);
    }
    match Options::parse().command {
        Command::Check(options) => check::run(&options),
        Command::Setup(options) => setup::run(&options.needs),
        Command::Ebpf => ebpf::run(),
        Command::Build(options) => build::run(&options),
        Command::Demo(options) => run::demo::run(&options),
        Command::Test(options) => test::run(&options),
        Command::Sim(options) => run::sim::run(&options),
        Command::Fuzz(options) => run::fuzz::run(&options),
        Command::Bench(options) => run::bench::run(&options),
        Command::Compat(options) => run::compat::run(&options),
        Command::Soak(options) => run::soak::run(&options),
        Command::Verify => phase::with_summary(verify::run),
        Command::Fix => fix::run(),
        Command::Book => docs::book::run(),
        Command::Reference => docs::reference::run(),
        Command::Arm64 => verify::arm64(),
        Command::Dist(options) => dist::run(&options),
        Command::ReleaseFiles => dist::release_files::run(),
    }?;
    Ok(ExitCode::SUCCESS)
}
