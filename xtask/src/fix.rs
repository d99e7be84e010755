//! `cargo xtask fix`: the only command that rewrites sources. Runs clippy's fixes, the formatter,
//! the generator of the reference, and the fixes of spelling, TOML and the web page.

use crate::{
    docs::reference,
    process,
    setup::{self, Need},
};

pub(crate) fn run() -> anyhow::Result<()> {
    setup::run(&[Need::Lint])?;
    let clippy = [
        "clippy",
        "--fix",
        "--allow-dirty",
        "--allow-staged",
        "--all-targets",
    ];
    process::run(process::cargo().args(clippy))?;
    process::run(process::cargo().args(["fmt", "--all"]))?;
    reference::run()?;
    process::run(process::command("typos").arg("--write-changes"))?;
    process::run(process::command("taplo").arg("format"))?;
    process::run(process::command("biome").args(["check", "--write"]))
}
