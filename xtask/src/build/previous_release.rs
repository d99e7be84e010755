//! The binaries of the release before this one, for the tests of upgrades: built once from its
//! source and kept in the target directory. Dependencies that did not change since are shared with
//! the ordinary build.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::Context as _;

use crate::{
    build::{Binaries, commit},
    ebpf,
    phase::phase,
    process, workspace,
};

/// The directory of the last release in `releases`, and where its binaries are once they are built.
pub(crate) fn locate() -> anyhow::Result<(PathBuf, Binaries)> {
    let release = last_release()?;
    let version = release.file_name().context("a release has a name")?;
    let directory = workspace::target().join("releases").join(version);
    Ok((release, Binaries::in_directory(&directory)))
}

/// Builds them, or finds them built.
pub(crate) fn build() -> anyhow::Result<Binaries> {
    let (release, binaries) = locate()?;
    if !binaries.agent.exists() || !binaries.manager.exists() {
        phase("last release", || build_in(&release, &binaries))?;
    }
    Ok(binaries)
}

/// Builds a release from its source, which is there only meanwhile.
fn build_in(release: &Path, binaries: &Binaries) -> anyhow::Result<()> {
    let source = binaries.agent.with_file_name("source");
    check_out(release, &source)?;
    let target = workspace::target();
    let there = |cargo: &mut Command| {
        cargo
            .current_dir(&source)
            .env("CARGO_TARGET_DIR", &target)
            .env("SWARM_EBPF_OBJECT", workspace::ebpf_object());
        process::run(cargo)
    };
    // With today's patch, or openraft would be compiled twice.
    let histogram = workspace::root().join("swarm-manager/histogram");
    let patch = format!(
        "patch.crates-io.base2histogram.path='{}'",
        histogram.display()
    );
    let program =
        |name| there(process::cargo().args(["build", "--package", name, "--config", &patch]));
    // Only the agent contains the eBPF object, whose build leaves a CPU idle.
    thread::scope(|scope| {
        let manager = scope.spawn(|| program("swarm-manager"));
        there(ebpf::cargo("build").arg("--release")).and_then(|()| process::joined(manager))
    })?;
    program("swarm-agent")?;
    // Where the ordinary build puts its own right after this.
    for binary in [&binaries.agent, &binaries.manager] {
        let name = binary.file_name().context("a binary has a name")?;
        fs::copy(target.join("debug").join(name), binary)?;
    }
    fs::remove_dir_all(&source)?;
    // Otherwise a later `cargo build` would put the last release's object into today's agent.
    ebpf::build()
}

/// The newest directory in `releases`.
fn last_release() -> anyhow::Result<PathBuf> {
    let all = fs::read_dir(workspace::root().join("releases"))?;
    let directories = all.filter_map(|entry| Some(entry.ok()?.path()));
    let versions = directories.filter(|path| path.is_dir());
    versions.max().context("there are no files of any release")
}

/// Unpacks the source that a release was built from: a git tree, which stays the same when commits
/// are rebased.
fn check_out(release: &Path, source: &Path) -> anyhow::Result<()> {
    let tree = fs::read_to_string(release.join("source"))?;
    let tree = commit::tree_of(tree.trim()).with_context(|| {
        let release = release.display();
        format!("the source of {release} is not in this clone: git fetch --unshallow")
    })?;
    commit::unpack(&tree, source)?;
    // Dependencies are compiled once for both releases if both enable the same features.
    let features = "workspace-hack/Cargo.toml";
    fs::copy(workspace::root().join(features), source.join(features))?;
    Ok(())
}
