//! The npm packages that tests use, as their lock file pins them. They are kept below `target/`.

use std::fs;

use super::conda;
use crate::{process, workspace};

const SOURCE: &str = "tests/netns/tests/clients/node";
/// Runs Node.js with these packages. It is on the tests' `PATH`.
const LAUNCHER: &str = "node-with-dockerode";
const SCRIPT: &str =
    "#!/bin/sh\nNODE_PATH=${0%/*}/../npm/node_modules exec \"${0%/*}/node\" \"$@\"\n";
const LOCK: &str = "package-lock.json";

pub(super) fn ensure() -> anyhow::Result<()> {
    let (source, kept) = (
        workspace::root().join(SOURCE),
        workspace::tools().join("npm"),
    );
    let launcher = workspace::tool(LAUNCHER)?;
    if launcher.exists() {
        if fs::read(kept.join(LOCK)).ok() == Some(fs::read(source.join(LOCK))?) {
            return Ok(());
        }
        fs::remove_file(&launcher)?;
    }
    println!("fetching the tests' npm packages into target/tools");
    fs::create_dir_all(&kept)?;
    for file in ["package.json", LOCK] {
        fs::copy(source.join(file), kept.join(file))?;
    }
    let mut npm = process::command(conda::npm());
    npm.args("ci --ignore-scripts --omit=optional --no-audit --no-fund".split(' '));
    process::output(npm.current_dir(kept))?;
    fs::write(&launcher, SCRIPT)?;
    process::output(process::command("chmod").arg("+x").arg(launcher)).map(drop)
}
