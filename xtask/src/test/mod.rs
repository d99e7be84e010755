//! `cargo xtask test`: checks the machine, installs and builds what the chosen kinds of tests need,
//! and runs them. A kind that cannot run is a failure, not a skip.

mod containerd;
pub(crate) mod kernels;
mod kind;
mod machines;
mod nextest;

use std::{env, process::Command, thread, time::Instant};

use anyhow::ensure;
use clap::Args;

use self::{kernels::Kernel, kind::Kind, nextest::Tests};
use crate::{
    build::{self, Compiler, release},
    dist,
    phase::{phase, since},
    process,
    setup::{self, Need, machine, page},
    verify,
};

/// The size of the target directory after `main`, and after `full`.
const BUILD_GIB: (u64, u64) = (8, 14);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Kinds to run
    #[arg(value_enum, default_value = "main")]
    kinds: Vec<Kind>,
    /// Boot only these kernels (kernels)
    #[arg(long, value_enum, value_delimiter = ',')]
    kernel: Vec<Kernel>,
    /// For `cargo nextest run`, such as a part of a test's name; `kernels` takes only such parts
    #[arg(last = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let start = Instant::now();
    let booted = kernels::chosen(&options.kernel, &options.arguments)?;
    prepare(options)?;
    for kind in &options.kinds {
        match kind {
            Kind::Lint => verify::run(),
            Kind::Machines => machines::run(),
            Kind::Kernels => kernels::run(
                &Tests::build(|name| kind.builds(name))?,
                &booted,
                &options.arguments,
            ),
            Kind::Containerd => containerd::run(&mut command(*kind, options)?),
            Kind::Full if options.arguments.is_empty() => beside_lints(command(*kind, options)?),
            Kind::Main | Kind::Unit if options.arguments.is_empty() => {
                phase("tests of the web page", || {
                    process::output(&mut page::npm("test"))
                })?;
                passes(command(*kind, options)?)
            }
            Kind::Main | Kind::Full | Kind::Unit | Kind::Netns | Kind::Bpf | Kind::Sim => {
                passes(command(*kind, options)?)
            }
        }?;
    }
    println!("\nAll passed, in {}.", since(start));
    if options.kinds == [Kind::Main] {
        println!("`cargo xtask test full` runs the rest of CI, with the tests that were skipped.");
    }
    Ok(())
}

/// First what fails within seconds, then the set-up.
fn prepare(
    Options {
        kinds,
        kernel,
        arguments,
    }: &Options,
) -> anyhow::Result<()> {
    let is_own = |kind: &Kind| matches!(kind, Kind::Lint | Kind::Machines);
    ensure!(
        arguments.is_empty() || !kinds.iter().any(is_own),
        "lint and machines take no arguments for nextest"
    );
    ensure!(
        kernel.is_empty() || kinds.contains(&Kind::Kernels),
        "only the kind `kernels` takes --kernel"
    );
    let needs: Vec<Need> = kinds
        .iter()
        .flat_map(|kind| kind.needs())
        .copied()
        .collect();
    if kinds.iter().any(|kind| kind.has_releases()) {
        machine::check(BUILD_GIB.1)?;
        release::locate(&release::previous()?)?;
    } else if needs.contains(&Need::Lab) {
        machine::check(BUILD_GIB.0)?;
    }
    if kinds.contains(&Kind::Main) && arguments.is_empty() {
        println!("On two cores the tests take about 22 minutes, and fewer after the demo.");
    }
    if kinds.contains(&Kind::Full) && arguments.is_empty() {
        println!("On two cores `full` takes about 35 minutes after `cargo xtask test`.");
    }
    setup::run_and_start_building(&needs)
}

/// Builds the tests of a kind and what they run. Gives the command that runs them.
fn command(kind: Kind, options: &Options) -> anyhow::Result<Command> {
    let previous = kind
        .has_releases()
        .then(|| release::build(&release::previous()?));
    let previous = previous.transpose()?;
    let built = Tests::build(|name| kind.builds(name))?;
    let mut tests = built.command(&kind.filter(), &options.arguments);
    if !kind.builds("swarm-tests-netns") {
        return Ok(tests);
    }
    let binaries = build::with_page(Compiler::Plain, &[])?;
    tests
        .env("SWARM_AGENT", &binaries.agent)
        .env("SWARM_MANAGER", &binaries.manager);
    if let Some(previous) = previous {
        phase("packages", || dist::for_tests(&binaries))?;
        tests
            .env("SWARM_PACKAGES", dist::of_tests())
            .env("SWARM_PREVIOUS_AGENT", previous.agent)
            .env("SWARM_PREVIOUS_MANAGER", previous.manager);
    }
    Ok(tests)
}

fn passes(mut tests: Command) -> anyhow::Result<()> {
    ensure!(
        process::status(&mut tests)?.success(),
        "tests have failed; add `-- NAME` to this command to run one of them"
    );
    Ok(())
}

/// The lints use the CPUs while the tests wait.
fn beside_lints(tests: Command) -> anyhow::Result<()> {
    let mut verify = process::low_priority(env::current_exe()?);
    thread::scope(|scope| {
        let lints = scope.spawn(|| process::output(verify.arg("verify")));
        let tested = passes(tests);
        let report = phase("lints", || process::joined(lints))?;
        for line in report.lines().filter(|line| !line.starts_with("-- ")) {
            println!("{line}");
        }
        tested
    })
}
