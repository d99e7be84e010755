//! Python packages that tests use. They are kept below `target/`, not installed on the machine.

use std::fs;

use crate::{
    process::{self, command},
    workspace,
};

const REQUIREMENTS: [&str; 2] = ["testcontainers==4.15.0", "docker==7.1.0"];
/// Runs Python with these packages. It is on the tests' `PATH`.
const LAUNCHER: &str = "python-with-testcontainers";
const SCRIPT: &str = "#!/bin/sh\nPYTHONPATH=${0%/*}/../python exec python3 \"$@\"\n";

pub(super) fn ensure() -> anyhow::Result<()> {
    let launcher = workspace::tool(LAUNCHER)?;
    if launcher.exists() {
        return Ok(());
    }
    println!("fetching Testcontainers for Python (for tests; kept under target/tools)");
    let mut pip = command("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--upgrade", "--target"]);
    process::output(
        pip.arg(workspace::tools().join("python"))
            .args(REQUIREMENTS),
    )?;
    fs::write(&launcher, SCRIPT)?;
    process::output(command("chmod").arg("+x").arg(launcher)).map(drop)
}
