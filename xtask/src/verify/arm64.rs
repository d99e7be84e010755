//! `cargo xtask arm64`: type-checks the workspace for aarch64, where `c_char` is unsigned and
//! system calls differ. Build scripts run, so ring's C and the containers' init are really
//! compiled.

use std::{env::consts::ARCH, path::Path};

use crate::{process, setup};

const TARGET: &str = "aarch64-unknown-linux-gnu";
const COMPILER: &str = "aarch64-linux-gnu-gcc";

pub(crate) fn run() -> anyhow::Result<()> {
    anyhow::ensure!(
        type_checks()?,
        "the workspace does not compile for {TARGET}"
    );
    Ok(())
}

/// Whether the workspace compiles for aarch64. The eBPF object must be built.
pub(crate) fn type_checks() -> anyhow::Result<bool> {
    let mut cargo = process::cargo();
    cargo.args(["check", "--quiet", "--workspace"]);
    if ARCH != "aarch64" {
        install()?;
        cargo
            .args(["--target", TARGET])
            .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", COMPILER)
            // Nothing runs this code.
            .env("CFLAGS_aarch64_unknown_linux_gnu", "-O0");
    }
    Ok(process::status(&mut cargo)?.success())
}

/// Installs Debian's cross compiler and Rust's standard library for the target.
pub(crate) fn install() -> anyhow::Result<()> {
    if ARCH == "aarch64" {
        return Ok(());
    }
    if process::find(COMPILER).is_none() {
        println!("installing {COMPILER} (to check the code for arm64)");
        setup::debian::install_plain("libc6-dev-arm64-cross")?;
        setup::debian::install_plain("gcc-aarch64-linux-gnu")?;
    }
    let sysroot = process::output(process::command("rustc").args(["--print", "sysroot"]))?;
    let rustlib = Path::new(sysroot.trim()).join("lib/rustlib");
    if rustlib.join(TARGET).join("lib").exists() {
        return Ok(());
    }
    println!("installing Rust's standard library for {TARGET}");
    process::output(process::command("rustup").args(["target", "add", TARGET])).map(drop)
}
