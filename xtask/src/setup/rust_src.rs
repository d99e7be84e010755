//! The source of Rust's `core` library, which is compiled for the BPF target and must have the
//! compiler's version. It comes from rustup, from Debian's `rust-src` of the same version
//! (unpacked, not installed), or from a copy beside the checkout, which a CI machine has.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};

use super::{apt::PrivateSource, toolchain::Toolchain};
use crate::{process, workspace};

/// A file that is there when the source is.
const MARKER: &str = "library/core/src/lib.rs";

/// Suites that carry recent `rust-src` packages.
const SUITES: &[&str] = &["trixie-backports", "sid"];

pub(super) fn ensure(toolchain: Toolchain<'_>) -> anyhow::Result<()> {
    let directory = toolchain.sysroot()?.join("lib/rustlib/src/rust");
    if directory.join(MARKER).exists() {
        return Ok(());
    }
    let version = toolchain.version()?;
    println!("installing the source of Rust's core library {version} (for the eBPF target)");
    let mut refused = Vec::new();
    for (name, fetch) in SOURCES {
        match fetch(toolchain, &directory) {
            Ok(()) if directory.join(MARKER).exists() => {
                println!("  from {name}");
                return Ok(());
            }
            Ok(()) => refused.push(format!("{name}: succeeded, but the source is not there")),
            Err(reason) => refused.push(format!("{name}: {reason:#}")),
        }
    }
    bail!(
        "the source of Rust's core library {version} was found nowhere:\n{}",
        refused.join("\n")
    )
}

/// Adds the standard library for arm64, against which the lints check the code.
pub(super) fn ensure_arm64() -> anyhow::Result<()> {
    let print = [
        "--print",
        "target-libdir",
        "--target",
        workspace::ARM64_TARGET,
    ];
    if Path::new(process::output(process::command("rustc").args(print))?.trim()).exists() {
        return Ok(());
    }
    println!("installing Rust's standard library for arm64");
    let add = ["target", "add", workspace::ARM64_TARGET];
    process::output(process::command("rustup").args(add)).map(drop)
}

/// Puts the source of a toolchain into a directory.
type Source = fn(Toolchain<'_>, &Path) -> anyhow::Result<()>;

const SOURCES: &[(&str, Source)] = &[
    ("rustup", from_rustup),
    ("Debian", from_debian),
    ("the copy beside", from_copy_beside),
];

fn from_rustup(toolchain: Toolchain<'_>, _directory: &Path) -> anyhow::Result<()> {
    process::output(
        toolchain
            .command("rustup")
            .args(["component", "add", "rust-src"]),
    )
    .map(drop)
}

fn from_debian(toolchain: Toolchain<'_>, directory: &Path) -> anyhow::Result<()> {
    let version = toolchain.version()?;
    let temporary = Temporary::new()?;
    for suite in SUITES {
        let source = PrivateSource::open(suite)?;
        let offered = source.versions("rust-src")?;
        let Some(found) = offered.iter().find(|offer| is_version(offer, &version)) else {
            continue;
        };
        source.unpack("rust-src", found, &temporary.0)?;
        let library = temporary.0.join(format!("usr/src/rustc-{version}/library"));
        return copy_library(&library, directory);
    }
    bail!("no rust-src {version} in {}", SUITES.join(", "))
}

fn from_copy_beside(toolchain: Toolchain<'_>, directory: &Path) -> anyhow::Result<()> {
    let version = toolchain.version()?;
    let beside = workspace::root()
        .parent()
        .context("the checkout has no parent directory")?;
    let archive = beside.join(format!("shared/toolchain/rust-library-{version}.tar.xz"));
    if !archive.exists() {
        bail!("no {}", archive.display());
    }
    fs::create_dir_all(directory)?;
    let mut tar = process::command("tar");
    process::output(tar.arg("-xJf").arg(&archive).arg("-C").arg(directory)).map(drop)
}

/// Copies `library` without its tests into the sysroot.
fn copy_library(library: &Path, directory: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    let mut copy = process::command("cp");
    process::output(
        copy.args(["-a", "--no-preserve=ownership"])
            .arg(library)
            .arg(directory),
    )
    .map(drop)
}

/// Whether a Debian version is a packaging of this upstream version.
fn is_version(debian: &str, upstream: &str) -> bool {
    debian
        .strip_prefix(upstream)
        .is_some_and(|rest| rest.starts_with(['+', '-', '~']))
}

#[derive(Debug)]
struct Temporary(PathBuf);

impl Temporary {
    fn new() -> anyhow::Result<Self> {
        let path = std::env::temp_dir().join(format!("swarm-rust-src-{}", std::process::id()));
        fs::create_dir_all(&path)?;
        Ok(Self(path))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            println!("could not remove {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_version;

    #[test]
    fn only_packagings_of_the_same_upstream_version_match() {
        assert!(is_version("1.95.0+dfsg1-2~bpo13+1", "1.95.0"));
        assert!(is_version("1.95.0-1", "1.95.0"));
        assert!(!is_version("1.95.01-1", "1.95.0"));
        assert!(!is_version("1.96.1+dfsg1-2", "1.95.0"));
    }
}
