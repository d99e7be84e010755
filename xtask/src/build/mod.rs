//! `cargo xtask build`: the eBPF object, then the two binaries a user copies to a host.

pub(crate) mod commit;
pub(crate) mod previous_release;
pub(crate) mod rustc_wrapper;

use std::path::{Path, PathBuf};

use clap::Args;

use crate::{ebpf, phase::phase, process, setup, workspace};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Build optimised binaries
    #[arg(long)]
    release: bool,
    /// Build those of the release before this one, for the tests of upgrades
    #[arg(long, conflicts_with = "release")]
    previous: bool,
}

/// The binaries of the product, in one profile.
#[derive(Debug)]
pub(crate) struct Binaries {
    pub(crate) agent: PathBuf,
    pub(crate) manager: PathBuf,
}

impl Binaries {
    pub(crate) fn in_directory(directory: &Path) -> Self {
        Self {
            agent: directory.join("swarm-agent"),
            manager: directory.join("swarm-manager"),
        }
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::run()?;
    let by = if options.release {
        Compiler::Optimising
    } else {
        Compiler::Plain
    };
    let binaries = if options.previous {
        previous_release::build()?
    } else {
        build(by, &[])?
    };
    println!(
        "{}\n{}",
        binaries.agent.display(),
        binaries.manager.display()
    );
    Ok(())
}

/// Who compiles the binaries, and how fast they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compiler {
    Plain,
    Optimising,
    /// See [`rustc_wrapper`].
    OfTests,
}

impl Compiler {
    /// The directory of its binaries below a target directory.
    const fn profile(self) -> &'static str {
        match self {
            Self::Optimising => "release",
            Self::Plain | Self::OfTests => "debug",
        }
    }
}

/// Builds the product and more crates beside it; everything needed must be installed.
pub(crate) fn build(by: Compiler, more: &[&str]) -> anyhow::Result<Binaries> {
    phase("eBPF object", ebpf::build)?;
    binaries(by, more)
}

/// The same with the eBPF object that is there.
pub(crate) fn binaries(by: Compiler, more: &[&str]) -> anyhow::Result<Binaries> {
    let mut cargo = match by {
        Compiler::OfTests => rustc_wrapper::cargo()?,
        Compiler::Plain | Compiler::Optimising => process::cargo(),
    };
    cargo.arg("build");
    for package in ["swarm-agent", "swarm-manager"].iter().chain(more) {
        cargo.args(["--package", package]);
    }
    if by == Compiler::Optimising {
        cargo.arg("--release");
    }
    phase("programs", || process::run(&mut cargo))?;
    let directory = by.profile();
    Ok(Binaries::in_directory(&workspace::target().join(directory)))
}
