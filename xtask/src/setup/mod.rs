//! Set-up: installs the tools that a job needs and the machine lacks, and no others. Where they
//! are all there, it needs neither root nor apt. It changes neither the machine's package sources
//! nor its policies, and enables no service.

pub(crate) mod apt;
mod bpf_linker;
mod bpftool;
mod buildkitd;
mod conda;
pub(crate) mod machine;
mod nextest;
mod npm;
mod packages;
pub(crate) mod page;
pub(crate) mod peer;
mod python;
mod rust_src;
mod stale_policy;
pub(crate) mod third_party;
pub(crate) mod toolchain;
mod unpacked;

use std::thread;

use clap::{Args, ValueEnum};

use crate::{phase::phase, process};

/// What tools are needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Need {
    /// Compiling, also with plain cargo and rust-analyzer; always included
    Build,
    /// Building, checking and unit-testing the web page
    Page,
    /// Making the packages
    Dist,
    /// Hosts in network namespaces, as in the demo
    Lab,
    /// The test runner
    Nextest,
    /// `cargo xtask test`, beside a lab and the runner
    Test,
    /// A recent Docker client with buildx and Compose
    NewClient,
    /// The tests with third-party programs, beside those of `test`
    ThirdParty,
    /// The tests of off-site backups: restic and an S3 server
    Backups,
    /// The tests of builds
    Buildkitd,
    /// The test of the web page in a browser
    Browser,
    /// `cargo xtask verify`
    Lint,
    /// `cargo xtask book`
    Book,
    /// `cargo xtask arm64`
    Arm64,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// What to install the tools for
    #[arg(value_enum)]
    pub(crate) needs: Vec<Need>,
}

/// Installs what is missing for a build and for these needs.
pub(crate) fn run(needs: &[Need]) -> anyhow::Result<()> {
    run_beside(needs, || Ok(()))
}

/// The same before an unoptimised build, whose libraries are compiled during the downloads.
pub(crate) fn run_and_start_building(needs: &[Need]) -> anyhow::Result<()> {
    run_beside(needs, || {
        process::run(process::cargo().args(["build", "--package", "workspace-hack"]))
    })
}

fn run_beside(needs: &[Need], build: fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let needs = &[needs, &[Need::Build]].concat();
    stale_policy::remove()?;
    packages::check(needs)?;
    conda::check(needs)?;
    phase("set-up", || {
        // Cargo's tools have C in them.
        packages::ensure(&[Need::Build])?;
        thread::scope(|scope| {
            let compiled = scope.spawn(|| bpf_linker::ensure().and_then(|()| build()));
            let downloaded = download(needs);
            if let Err(error) = &downloaded {
                println!("set-up has failed, and ends after the running build: {error:#}");
            }
            let compiled = process::joined(compiled);
            downloaded.and(compiled)
        })?;
        if needs.contains(&Need::Nextest) {
            nextest::ensure()?;
        }
        Ok(())
    })
}

fn download(needs: &[Need]) -> anyhow::Result<()> {
    packages::ensure(needs)?;
    conda::ensure(needs)?;
    for need in needs {
        match need {
            Need::Build => rust_src::ensure(toolchain::Toolchain::Own)?,
            Need::Page => page::ensure()?,
            Need::Lab => bpftool::ensure()?,
            Need::ThirdParty => {
                third_party::ensure()?;
                python::ensure()?;
                npm::ensure()?;
            }
            Need::Buildkitd => buildkitd::ensure()?,
            Need::Arm64 => rust_src::ensure_arm64()?,
            Need::Dist
            | Need::Nextest
            | Need::Test
            | Need::NewClient
            | Need::Backups
            | Need::Browser
            | Need::Book
            | Need::Lint => {}
        }
    }
    Ok(())
}
