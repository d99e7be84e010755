//! cargo-nextest, which runs the tests. The machine's own is used if `.config/nextest.toml` accepts
//! its version.

use super::conda;
use crate::{process, workspace};

const VERSION: &str = "0.9.132";

pub(super) fn ensure() -> anyhow::Result<()> {
    let check = ["nextest", "show-config", "version"];
    if process::output(process::cargo().args(check)).is_ok() {
        return Ok(());
    }
    if conda::is_available() {
        return conda::fetch(conda::plain("cargo-nextest", VERSION));
    }
    println!("compiling cargo-nextest {VERSION} into target/tools: 3 more minutes on two cores");
    let mut cargo = process::cargo();
    cargo.args(["install", "--locked", "--debug", "--no-default-features"]);
    cargo.args([
        "--features",
        "default-no-update",
        "cargo-nextest",
        "--version",
        VERSION,
    ]);
    cargo.env("CARGO_PROFILE_DEV_DEBUG", "none");
    process::run(cargo.arg("--root").arg(workspace::tools()))
}
