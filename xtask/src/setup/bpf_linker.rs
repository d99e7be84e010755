//! bpf-linker links the eBPF object. It must use the LLVM version of the compiler, 23 for Rust
//! 1.100, so it is linked with the compiler's own LLVM library.

use std::{fs, path::PathBuf, process::Command};

use anyhow::Context as _;

use super::toolchain::Toolchain;
use crate::{process, workspace};

const VERSION: &str = "0.13.0";
/// The linker of the releases up to 0.6.0. It finds the LLVM library of the compiler that calls it.
const EARLIER_VERSION: &str = "0.10.3";

pub(super) fn ensure() -> anyhow::Result<()> {
    let printed = process::output(process::command("bpf-linker").arg("--version"));
    if printed.is_ok_and(|text| is_wanted(&text)) {
        return Ok(());
    }
    let mut cargo = install(Toolchain::Own, VERSION);
    cargo.env("CARGO_ENCODED_RUSTFLAGS", llvm_flags()?.join("\x1f"));
    cargo.arg("--features=no-llvm-linking");
    if let Some(other) = process::find("bpf-linker") {
        // Another project may need that one. `target/tools` comes first on our search path.
        println!("{} is another version, and stays", other.display());
        cargo.arg("--force").arg("--root").arg(workspace::tools());
    }
    process::run(&mut cargo)
}

/// Installs the linker of an earlier release beside ours, and returns the directory that has it.
pub(super) fn ensure_earlier(toolchain: Toolchain<'_>) -> anyhow::Result<PathBuf> {
    let root = workspace::tools().join(format!("bpf-linker-{EARLIER_VERSION}"));
    if !root.join("bin/bpf-linker").exists() {
        process::run(install(toolchain, EARLIER_VERSION).arg("--root").arg(&root))?;
    }
    Ok(root.join("bin"))
}

fn install(toolchain: Toolchain<'_>, version: &str) -> Command {
    println!("installing bpf-linker {version} (links the eBPF object)");
    let mut cargo = toolchain.command("cargo");
    // Optimised, the linker takes twice as long to build and saves 1.6 s of each link.
    cargo.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0");
    cargo.args(["install", "--locked", "bpf-linker", "--version", version]);
    cargo
}

/// The flags that link a program with the compiler's LLVM library, and let it find that at its start.
fn llvm_flags() -> anyhow::Result<[String; 2]> {
    let directory = Toolchain::Own.sysroot()?.join("lib");
    let is_llvm = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default();
        name.as_encoded_bytes().starts_with(b"libLLVM.so")
    };
    let mut files = fs::read_dir(&directory)?
        .flatten()
        .map(|entry| entry.path());
    let library = files.find(is_llvm).with_context(|| {
        format!(
            "{} has no LLVM library: use a compiler from rustup, or install bpf-linker {VERSION}",
            directory.display()
        )
    })?;

    Ok([
        format!("-Clink-arg={}", library.display()),
        format!("-Clink-arg=-Wl,-rpath,{}", directory.display()),
    ])
}

fn is_wanted(printed: &str) -> bool {
    printed.split_whitespace().nth(1) == Some(VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pinned_version_of_the_linker_is_accepted() {
        assert!(is_wanted(&format!("bpf-linker {VERSION}\n")));
        for printed in ["bpf-linker 0.10.3", &format!("bpf-linker {VERSION}1"), ""] {
            assert!(!is_wanted(printed), "{printed}");
        }
    }
}
