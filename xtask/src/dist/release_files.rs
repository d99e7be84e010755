//! `cargo xtask release-files`: what this version writes to disk, kept in `tests/releases/` for the
//! tests of all later ones.

use std::fs;

use crate::{process, setup, workspace};

/// The crates that have such files. Each writes its own in the test that reads those of every
/// release.
const PACKAGES: [&str; 10] = [
    "--package",
    "swarm-agent-engine-api",
    "--package",
    "swarm-agent-volumes",
    "--package",
    "swarm-manager-replica",
    "--package",
    "swarm-manager",
    "--package",
    "swarm-agent",
];

pub(crate) fn run() -> anyhow::Result<()> {
    setup::run(&[])?;
    let tree = process::output(process::command("git").args(["rev-parse", "HEAD^{tree}"]))?;
    let directory = workspace::root()
        .join("tests/releases")
        .join(env!("CARGO_PKG_VERSION"));
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("source"), tree)?;
    let mut tests = process::cargo();
    tests.arg("test").args(PACKAGES).arg("every_release");
    process::run(tests.env("SWARM_WRITE_RELEASE_FILES", "yes"))
}
