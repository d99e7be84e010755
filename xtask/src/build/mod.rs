//! `cargo xtask build`: the two binaries and the web page that a user copies to a host.

pub(crate) mod commit;
mod page;
pub(crate) mod release;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::Args;

use crate::{
    phase::phase,
    process,
    setup::{self, Need},
    workspace,
};

/// The size of the target directory after a build and the tests of `main`.
pub(crate) const SIZE_GIB: u64 = 4;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Build optimised binaries
    #[arg(long)]
    release: bool,
    /// Build optimised binaries without LTO, which are quick to rebuild after an edit
    #[arg(long, conflicts_with = "release")]
    incremental: bool,
    /// Build those of the release before this one, for the tests of upgrades
    #[arg(long, conflicts_with_all = ["release", "incremental"])]
    previous: bool,
}

/// The binaries of the product, in one profile.
#[derive(Debug)]
pub(crate) struct Binaries {
    pub(crate) agent: PathBuf,
    pub(crate) manager: PathBuf,
    /// Where that agent looks for the web page, which [`with_page`] puts there.
    pub(crate) page: PathBuf,
}

impl Binaries {
    pub(crate) fn in_directory(directory: &Path) -> Self {
        Self {
            agent: directory.join("swarm-agent"),
            manager: directory.join("swarm-manager"),
            page: directory.join("swarm-ui"),
        }
    }

    /// Makes a directory with copies, which exists only once they are complete.
    fn copy_to(&self, directory: &Path) -> io::Result<()> {
        let unfinished = directory.with_added_extension("new");
        fs::create_dir_all(&unfinished)?;
        let copies = Self::in_directory(&unfinished);
        fs::copy(&self.agent, copies.agent)?;
        fs::copy(&self.manager, copies.manager)?;
        fs::rename(unfinished, directory)
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let by = if options.release {
        Compiler::Optimising
    } else if options.incremental {
        Compiler::Incremental
    } else {
        Compiler::Plain
    };
    let binaries = if options.previous {
        setup::run(&[])?;
        release::build(&release::previous()?)?
    } else {
        setup::run(&[Need::Page])?;
        with_page(by, &[])?
    };
    println!(
        "{}\n{}",
        binaries.agent.display(),
        binaries.manager.display()
    );
    Ok(())
}

/// How the binaries are compiled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compiler {
    Plain,
    /// Optimised for experiments: no LTO, and only what has changed is compiled again.
    Incremental,
    Optimising,
}

impl Compiler {
    /// The directory of its binaries below a target directory.
    const fn profile(self) -> &'static str {
        match self {
            Self::Optimising => "release",
            Self::Incremental => "experiment",
            Self::Plain => "debug",
        }
    }

    /// The flag of `cargo xtask build` that selects it.
    const fn flag(self) -> Option<&'static str> {
        match self {
            Self::Optimising => Some("--release"),
            Self::Incremental => Some("--incremental"),
            Self::Plain => None,
        }
    }
}

/// The same as [`build`], and the web page, which needs [`Need::Page`].
pub(crate) fn with_page(by: Compiler, more: &[&str]) -> anyhow::Result<Binaries> {
    let binaries = build(by, more)?;
    page::build(&binaries)?;
    Ok(binaries)
}

/// Builds the product and more crates beside it; everything needed must be installed.
pub(crate) fn build(by: Compiler, more: &[&str]) -> anyhow::Result<Binaries> {
    let mut cargo = process::cargo();
    cargo.arg("build");
    for package in ["swarm-agent", "swarm-manager"].iter().chain(more) {
        cargo.args(["--package", package]);
    }
    if by != Compiler::Plain {
        cargo.args(["--profile", by.profile()]);
    }
    phase("build", || process::run(&mut cargo))?;
    let directory = by.profile();
    Ok(Binaries::in_directory(&workspace::target().join(directory)))
}
