//! The Rust toolchain of this checkout, or that of an earlier one. An eBPF program that passes the
//! verifier with one compiler can fail with the next, so each source is built with its own.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use super::{bpf_linker, rust_src};
use crate::process;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Toolchain<'a> {
    Own,
    /// The one that `rust-toolchain.toml` names in this directory.
    Of(&'a Path),
}

impl Toolchain<'_> {
    /// `cargo`, `rustc` or `rustup` in the toolchain's directory.
    pub(crate) fn command(self, program: &str) -> Command {
        let mut command = match program {
            "cargo" => process::cargo(),
            other => process::command(other),
        };
        if let Self::Of(source) = self {
            // rustup and cargo have set these for xtask.
            for variable in ["CARGO", "LD_LIBRARY_PATH", "RUSTUP_TOOLCHAIN"] {
                command.env_remove(variable);
            }
            command.current_dir(source);
        }
        command
    }

    pub(super) fn sysroot(self) -> anyhow::Result<PathBuf> {
        let printed = process::output(self.command("rustc").args(["--print", "sysroot"]))?;
        Ok(printed.trim().into())
    }

    pub(super) fn version(self) -> anyhow::Result<String> {
        let printed = process::output(self.command("rustc").arg("--version"))?;
        let version = printed.split_whitespace().nth(1);
        Ok(version.context("rustc names no version")?.to_owned())
    }
}

/// Installs what the source of a release is built with, and returns a maker of its cargo commands.
pub(crate) fn for_release(source: &Path) -> anyhow::Result<impl Fn() -> Command> {
    let toolchain = Toolchain::Of(source);
    if toolchain.version().is_err() {
        let install = ["toolchain", "install", "--profile=minimal"];
        process::run(toolchain.command("rustup").args(install))?;
    }
    rust_src::ensure(toolchain)?;

    let mut directories: Vec<PathBuf> = env::split_paths(&process::search_path()).collect();
    if toolchain.version()? != Toolchain::Own.version()? {
        directories.insert(0, bpf_linker::ensure_earlier(toolchain)?);
    }
    let path = env::join_paths(directories)?;

    Ok(move || {
        let mut cargo = toolchain.command("cargo");
        cargo.env("PATH", &path);
        cargo
    })
}
