//! `cargo xtask fix`: the only command that rewrites sources. Runs clippy's fixes, the formatter,
//! the generator of the reference, and each optional tool that is installed.

use crate::{docs::reference, process};

pub(crate) fn run() -> anyhow::Result<()> {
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
    for (tool, arguments) in [
        ("typos", &["--write-changes"][..]),
        ("taplo", &["format"][..]),
    ] {
        if process::find(tool).is_some() {
            process::run(process::command(tool).args(arguments))?;
        } else {
            println!("{tool} is not installed: skipped");
        }
    }
    Ok(())
}
