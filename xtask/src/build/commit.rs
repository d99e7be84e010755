//! The binaries of another commit, as the baseline of a benchmark. They are built once, by that
//! commit's own `cargo xtask build`, and kept in `target/commits`.

use std::{fs, path::Path};

use anyhow::Context as _;

use super::{Binaries, Compiler};
use crate::{phase::phase, process, setup::toolchain::Toolchain, workspace};

/// Builds the binaries of a git revision, unless they are built.
pub(crate) fn build(revision: &str, by: Compiler) -> anyhow::Result<Binaries> {
    let tree = tree_of(revision)?;
    let directory = workspace::target().join("commits");
    let kept = directory.join(format!("{tree}-{}", by.profile()));
    if !kept.exists() {
        phase(revision, || build_tree(&tree, by, &directory, &kept))?;
    }
    Ok(Binaries::in_directory(&kept))
}

fn build_tree(tree: &str, by: Compiler, directory: &Path, kept: &Path) -> anyhow::Result<()> {
    // Not our target directory: cargo tells crates apart by version and by path in the workspace,
    // so it would take this commit's artifacts for ours, and the benchmark would compare equals.
    let (source, target) = (directory.join("source"), directory.join("target"));
    unpack(tree, &source)?;
    let mut cargo = Toolchain::Of(&source).command("cargo");
    cargo.args(["xtask", "build"]);
    cargo.args(by.flag());
    cargo.env("CARGO_TARGET_DIR", &target);
    process::run(cargo.env_remove("SWARM_EBPF_OBJECT"))?;
    Binaries::in_directory(&target.join(by.profile())).copy_to(kept)?;
    Ok(fs::remove_dir_all(source)?)
}

/// The id of a revision's git tree.
pub(super) fn tree_of(revision: &str) -> anyhow::Result<String> {
    let mut git = process::command("git");
    git.args(["rev-parse", "--verify", "--quiet", "--end-of-options"]);
    let tree = process::output(git.arg(format!("{revision}^{{tree}}")))
        .with_context(|| format!("cannot find the git revision {revision}"))?;
    Ok(tree.trim().to_owned())
}

/// Replaces `source` by the files of a git tree. They get the current time, so cargo rebuilds them.
pub(crate) fn unpack(tree: &str, source: &Path) -> anyhow::Result<()> {
    if source.exists() {
        fs::remove_dir_all(source)?;
    }
    fs::create_dir_all(source)?;
    let archive = source.with_extension("tar");
    let mut git = process::command("git");
    process::run(git.args(["archive", "--output"]).arg(&archive).arg(tree))?;
    let mut tar = process::command("tar");
    process::run(tar.arg("-xf").arg(&archive).arg("-C").arg(source))?;
    fs::remove_file(archive)?;
    // Below this workspace, cargo reads our configuration too. A second copy would double the
    // rustflags, and `core` would be compiled again.
    if source.starts_with(workspace::root()) {
        fs::remove_dir_all(source.join(".cargo"))?;
    }
    Ok(())
}
