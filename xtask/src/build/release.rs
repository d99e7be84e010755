//! The binaries of an earlier release, for the tests of upgrades: built once from its source, with
//! its lock file and its toolchain, and kept.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use crate::{
    build::{Binaries, commit},
    ebpf,
    phase::phase,
    process,
    setup::{machine, toolchain},
    workspace,
};

/// Root runs the tests. Its cache is not in its home, which is private: before 0.4.0, the manager's
/// user has to be able to reach the binary.
fn cache() -> PathBuf {
    if machine::is_root() {
        "/var/cache/swarm-xtask/releases".into()
    } else {
        workspace::target().join("releases")
    }
}

/// The target directory of all releases, which share most of their dependencies.
fn target() -> PathBuf {
    workspace::target().join("releases/build")
}

/// The newest version in `tests/releases`.
pub(crate) fn previous() -> anyhow::Result<String> {
    let all = fs::read_dir(workspace::root().join("tests/releases"))?.flatten();
    let versions = all.filter_map(|entry| entry.file_name().into_string().ok());
    let numbers =
        |it: &String| -> Vec<Option<u32>> { it.split('.').map(|part| part.parse().ok()).collect() };
    versions
        .max_by_key(numbers)
        .context("there are no files of any release")
}

/// The git tree of a release, which stays the same when commits are rebased, and the directory for
/// its binaries. Fails if neither is there.
pub(crate) fn locate(version: &str) -> anyhow::Result<(String, PathBuf)> {
    let tree =
        fs::read_to_string(workspace::root().join(format!("tests/releases/{version}/source")))?;
    let tree = tree.trim();
    let kept = cache().join(format!("{version}-{tree}"));
    if !kept.exists() {
        commit::tree_of(tree).with_context(|| {
            format!("the tests of upgrades need the source of {version}: git fetch --unshallow")
        })?;
    }
    Ok((tree.to_owned(), kept))
}

/// Builds them, or finds them built.
pub(crate) fn build(version: &str) -> anyhow::Result<Binaries> {
    let (tree, kept) = locate(version)?;
    if !kept.exists() {
        // Below the checkout wherever the target directory is, for our `.cargo/config.toml`.
        let source = workspace::root().join("target/releases").join(version);
        commit::unpack(&tree, &source)?;
        phase(&format!("release {version}"), || compile(&source))?;
        Binaries::in_directory(&target().join("debug")).copy_to(&kept)?;
        let mut chmod = process::command("chmod");
        chmod.arg("a+rx").args(kept.ancestors().take(3));
        let binaries = Binaries::in_directory(&kept);
        process::run(chmod.args([binaries.agent, binaries.manager]))?;
        fs::remove_dir_all(&source)?;
    }
    Ok(Binaries::in_directory(&kept))
}

fn compile(source: &Path) -> anyhow::Result<()> {
    let cargo = toolchain::for_release(source)?;
    let mut binaries = cargo();
    binaries.env("CARGO_TARGET_DIR", target());
    binaries.args([
        "build",
        "--locked",
        "--package=swarm-manager",
        "--package=swarm-agent",
    ]);
    // A release with this script builds its own eBPF object. Without the script's flags, a program
    // of 0.4.0 has 65 maps, one more than Debian's kernels load.
    if !source.join("swarm-agent/datapath/build/main.rs").exists() {
        let directory = target().join("ebpf");
        process::run(ebpf::for_bpf(cargo(), "build", &directory).arg("--locked"))?;
        let object = directory
            .join(workspace::EBPF_TARGET)
            .join("ebpf/swarm-ebpf");
        binaries.env("SWARM_EBPF_OBJECT", object);
    }
    process::run(&mut binaries)
}
