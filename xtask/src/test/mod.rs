//! `cargo xtask test`: checks the machine, installs and builds what the chosen kinds of tests need,
//! and runs them. A kind that cannot run is a failure, not a skip.

mod arm64;
mod containerd;
mod gate;
pub(crate) mod kernels;
mod kind;
mod machines;
mod nextest;
mod report;

use std::{
    env,
    hash::{BuildHasher as _, RandomState},
    process::Command,
};

use anyhow::ensure;
use clap::Args;

use self::{kernels::Kernel, kind::Kind, nextest::Tests};
use crate::{
    build::{self, Compiler, release},
    dist,
    phase::{phase, with_summary},
    process,
    setup::{self, Need, machine, page},
    verify,
};

/// The size of the target directory after `gate`, and after `full`.
const BUILD_GIB: (u64, u64) = (8, 20);
/// Releases below the floor. Today's build must boot on their stopped swarms and refuse their
/// running nodes. The last one must also fail the comparison with netfilter.
const OLD_RELEASES: [&str; 2] = ["0.1.0", "0.5.0"];
/// The seed of `full-properties`, if that is not to be a new one.
const REPLAYED_SEED: &str = "SWARM_PROPERTY_SEED";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Kinds to run
    #[arg(value_enum, default_value = "main")]
    kinds: Vec<Kind>,
    /// Boot only these kernels (kernels)
    #[arg(long, value_enum, value_delimiter = ',')]
    kernel: Vec<Kernel>,
    /// Write the durations of the tests that pass to .config/gate/durations.txt (main, gate)
    #[arg(long)]
    record: bool,
    /// For `cargo nextest run`, such as a part of a test's name; `kernels` takes only such parts
    #[arg(last = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let booted = kernels::chosen(&options.kernel, &options.arguments)?;
    let mut kinds: Vec<Kind> = options.kinds.iter().flat_map(|it| it.parts()).collect();
    if options.kinds.contains(&Kind::Full) && !options.arguments.is_empty() {
        kinds.retain(|kind| !matches!(kind, Kind::FullLint | Kind::Arm64));
    }
    check_options(&kinds, options)?;
    with_summary(|| {
        prepare(&kinds)?;
        report::clear()?;
        let (mut failures, mut selected) = (Vec::new(), 0);
        for kind in &kinds {
            match run_kind(*kind, options, &booted) {
                Ok(count) => selected += count,
                Err(error) => failures.push(format!("{}: {error:#}", kind.name())),
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        ensure!(selected > 0, "no test matches these arguments");
        Ok(())
    })
}

fn check_options(kinds: &[Kind], options: &Options) -> anyhow::Result<()> {
    let is_own = |kind: &Kind| {
        matches!(
            kind,
            Kind::Lint | Kind::FullLint | Kind::Arm64 | Kind::Machines
        )
    };
    ensure!(
        options.arguments.is_empty() || !kinds.iter().any(is_own),
        "lint, full-lint, arm64 and machines take no arguments for nextest"
    );
    ensure!(
        options.kernel.is_empty() || kinds.contains(&Kind::Kernels),
        "only the kind `kernels` takes --kernel"
    );
    ensure!(
        !options.record || kinds.iter().all(|it| matches!(it, Kind::Main | Kind::Gate)),
        "only the kinds `main` and `gate` take --record"
    );
    Ok(())
}

/// First what fails within seconds, then the set-up.
fn prepare(kinds: &[Kind]) -> anyhow::Result<()> {
    let needs: Vec<Need> = kinds.iter().flat_map(|it| it.needs()).copied().collect();
    if kinds.iter().any(|kind| kind.has_old_releases()) {
        machine::check(BUILD_GIB.1)?;
        for version in OLD_RELEASES {
            release::locate(version)?;
        }
    } else if kinds == [Kind::Main] {
        machine::check(build::SIZE_GIB)?;
    } else if needs.contains(&Need::Lab) {
        machine::check(BUILD_GIB.0)?;
    }
    if kinds.iter().any(|kind| kind.has_upgrade()) {
        release::locate(&release::previous()?)?;
    }
    setup::run_and_start_building(&needs)
}

/// Returns the number of tests that have passed. A kind without nextest's report counts as one.
fn run_kind(kind: Kind, options: &Options, booted: &[Kernel]) -> anyhow::Result<usize> {
    // The file of durations is rewritten from the list of all tests of the gate.
    let built = if options.record { Kind::Gate } else { kind };
    let build = || Tests::build(|name| built.builds(name));
    if kind == Kind::Lint {
        verify::run()
    } else if kind == Kind::FullLint {
        verify::arm64()
    } else if kind == Kind::Arm64 {
        arm64::run()
    } else if kind == Kind::Machines {
        machines::run()
    } else if kind == Kind::Kernels {
        kernels::run(&build()?, booted, &options.arguments)
    } else if kind == Kind::Containerd {
        containerd::run(&mut build()?.command(&kind.filter()?, &options.arguments))
    } else {
        return run_nextest(kind, &build()?, options);
    }?;
    Ok(1)
}

fn run_nextest(kind: Kind, built: &Tests, options: &Options) -> anyhow::Result<usize> {
    if kind == Kind::Gate && options.arguments.is_empty() && !options.record {
        gate::check(built)?;
    }
    if matches!(kind, Kind::Gate | Kind::Unit) && options.arguments.is_empty() {
        phase("tests of the web page", || {
            process::output(&mut page::npm("test"))
        })?;
    }
    // A name may match the tests of only one of the chosen kinds.
    let arguments = [&["--no-tests=pass".to_owned()], &options.arguments[..]].concat();
    let mut tests = built.command(&kind.filter()?, &arguments);
    provide(kind, &mut tests)?;
    let run = report::run(&kind.name(), &mut tests)?;
    if options.record {
        gate::record(built, &run.outcomes)?;
    }
    ensure!(
        run.has_passed,
        "tests have failed; add `-- NAME` to this command to run one of them"
    );
    Ok(run.outcomes.len())
}

/// Builds what the tests of a kind run, and names it in their environment.
fn provide(kind: Kind, tests: &mut Command) -> anyhow::Result<()> {
    if kind == Kind::FullProperties {
        let new = |_| RandomState::new().hash_one(0).to_string();
        let seed = env::var(REPLAYED_SEED).unwrap_or_else(new);
        println!("{REPLAYED_SEED}={seed} repeats the cases of this run.");
        tests.env("PROPTEST_RNG_SEED", seed);
    }
    if kind.has_upgrade() {
        provide_release(&release::previous()?, "SWARM_PREVIOUS", tests)?;
    }
    if kind.has_old_releases() {
        for version in OLD_RELEASES {
            let prefix = format!("SWARM_TEST_{}", version.replace('.', "_"));
            provide_release(version, &prefix, tests)?;
        }
    }
    if !kind.has_binaries() {
        return Ok(());
    }
    let binaries = if kind.needs().contains(&Need::Page) {
        build::with_page(Compiler::Plain, &[])?
    } else {
        build::build(Compiler::Plain, &[])?
    };
    tests.env("SWARM_AGENT", &binaries.agent);
    tests.env("SWARM_MANAGER", &binaries.manager);
    if kind.has_packages() {
        phase("packages", || dist::for_tests(&binaries))?;
        tests.env("SWARM_PACKAGES", dist::of_tests());
    }
    Ok(())
}

/// Builds a release, and names its binaries in two variables that begin with `prefix`.
fn provide_release(version: &str, prefix: &str, tests: &mut Command) -> anyhow::Result<()> {
    let binaries = release::build(version)?;
    tests.env(format!("{prefix}_AGENT"), binaries.agent);
    tests.env(format!("{prefix}_MANAGER"), binaries.manager);
    Ok(())
}
