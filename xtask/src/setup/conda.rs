//! Tools that Debian 12 has no package of, in pinned versions from conda-forge. They are kept below
//! `target/tools`. Neither the demo nor the README's tests depend on this.

use std::{fs, path::PathBuf};

use anyhow::ensure;

use super::Need;
use crate::{process, workspace};

/// A package, its version, its binary, and the name under which that is on the search path.
pub(super) type Package = [&'static str; 4];

pub(super) const NODE: Package = ["nodejs", "26.10.0", "node", "node"];

#[rustfmt::skip]
const TOOLS: &[(Need, Package)] = &[
    (Need::NewClient, ["docker-cli", "28.3.1", "docker", "docker-new"]),
    (Need::NewClient, ["docker-buildx", "0.29.1", "docker-buildx", "buildx-new"]),
    (Need::NewClient, ["docker-compose", "2.40.1", "docker-compose", "compose-new"]),
    (Need::ThirdParty, plain("traefik", "3.7.1")),
    (Need::ThirdParty, NODE),
    (Need::Backups, ["restic", "0.18.1", "restic", "restic-new"]),
    (Need::Backups, ["seaweedfs", "4.18", "weed", "weed"]),
    (Need::Browser, NODE),
    (Need::Book, plain("mdbook", "0.5.2")),
    (Need::Book, plain("mdbook-mermaid", "0.17.0")),
    (Need::Lint, plain("actionlint", "1.7.12")),
    (Need::Lint, plain("biome", "2.4.10")),
    (Need::Lint, plain("cargo-deny", "0.19.0")),
    (Need::Lint, plain("cargo-machete", "0.9.1")),
    (Need::Lint, plain("ruff", "0.16.9")),
    (Need::Lint, plain("taplo", "0.10.0")),
    (Need::Lint, plain("typos", "1.47.0")),
];

/// A package with a binary of its own name.
pub(super) const fn plain(name: &'static str, version: &'static str) -> Package {
    [name, version, name, name]
}

fn prefix(name: &str, version: &str) -> PathBuf {
    workspace::tools().join(format!("{name}-{version}"))
}

/// It comes with Node.js.
pub(super) fn npm() -> PathBuf {
    prefix(NODE[0], NODE[1]).join("bin/npm")
}

fn missing(needs: &[Need]) -> Vec<Package> {
    let is_kept = |[name, version, _, link]: &Package| {
        let binary = process::find(link).and_then(|link| fs::read_link(link).ok());
        binary.is_some_and(|binary| binary.starts_with(prefix(name, version)))
    };
    let needed = TOOLS.iter().filter(|(need, _)| needs.contains(need));
    let mut packages: Vec<_> = needed.map(|(_, package)| *package).collect();
    packages.retain(|it| !is_kept(it));
    packages.dedup();
    packages
}

pub(super) fn is_available() -> bool {
    process::find("micromamba").is_some()
}

/// Fails if tools are missing that cannot be fetched.
pub(super) fn check(needs: &[Need]) -> anyhow::Result<()> {
    let names: Vec<_> = missing(needs).iter().map(|[name, ..]| *name).collect();
    ensure!(
        names.is_empty() || is_available(),
        "install micromamba, with which set-up fetches {}",
        names.join(", ")
    );
    Ok(())
}

pub(super) fn ensure(needs: &[Need]) -> anyhow::Result<()> {
    missing(needs).into_iter().try_for_each(fetch)
}

pub(super) fn fetch([name, version, binary, link]: Package) -> anyhow::Result<()> {
    println!("fetching {name} {version} into target/tools");
    let prefix = prefix(name, version);
    if prefix.exists() {
        fs::remove_dir_all(&prefix)?;
    }
    let mut create = process::command("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels"]);
    create
        .args(["--channel", "conda-forge", "--prefix"])
        .arg(&prefix);
    process::output(create.arg(format!("{name}=={version}")))?;
    let mut find = process::command("find");
    find.arg(&prefix).args([
        "-type",
        "f",
        "-executable",
        "-name",
        binary,
        "-print",
        "-quit",
    ]);
    let found = process::output(&mut find)?;
    ensure!(
        !found.is_empty(),
        "the package {name} has no binary {binary}"
    );
    let link = [found.trim_end().into(), workspace::tool(link)?];
    process::run(process::command("ln").arg("-sf").args(link))
}
