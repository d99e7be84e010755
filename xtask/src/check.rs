//! `cargo xtask check [CRATE...]`: the quick check after an edit. Formatting, lints and unit tests
//! of the crates that changed, then the types of the crates that use them. The Rust toolchain is
//! enough: no root, no set-up, no eBPF object.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, bail};
use clap::Args;

use crate::{
    crates::{self, Package},
    phase::phase,
    process, workspace,
};

/// Crates whose integration tests need neither root nor set-up either.
const PURE: [&str; 4] = [
    "swarm-api",
    "swarm-manager-cli",
    "swarm-proto",
    "swarm-tests-packets",
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Crates to check, with or without `swarm-`; without a name, those that differ from `main`
    crates: Vec<String>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let all = crates::all()?;
    let chosen = if options.crates.is_empty() {
        changed(&all)?
    } else {
        named(&all, &options.crates)?
    };
    if chosen.is_empty() {
        println!("no crate differs from `main`; name one to check it all the same");
        return Ok(());
    }
    println!("checking {}", names(&chosen).join(" "));
    phase("formatting", || {
        process::run(&mut cargo(&["fmt", "--check"], &chosen)?)
    })?;
    let unbuildable = unbuildable()?;
    let chosen = buildable(chosen, &unbuildable);
    if chosen.is_empty() {
        return Ok(());
    }
    phase("lints", || lint(&chosen, &["--all-targets"]))?;
    phase("unit tests", || unit_tests(&chosen))?;
    let mut users = crates::users_of(&names(&chosen))?;
    // Nothing is built from the crates in `tests/`; `cargo xtask test` builds them.
    users.retain(|user| !chosen.contains(user) && !user.name.starts_with("swarm-tests-"));
    let users = buildable(users, &unbuildable);
    if users.is_empty() {
        return Ok(());
    }
    // Their own code is as it was, so only its types can be wrong now: half the time of their
    // lints.
    let title = format!("types of {}", names(&users).join(" "));
    phase(&title, || process::run(&mut cargo(&["check"], &users)?))
}

/// The crates that differ from the last commit which this branch has in common with `main`.
fn changed(all: &[Package]) -> anyhow::Result<Vec<Package>> {
    let base = ["origin/main", "main"]
        .iter()
        .find_map(|branch| git(&["merge-base", "HEAD", branch]).ok())
        .unwrap_or_else(|| "HEAD".to_owned());
    let edited = git(&["diff", "--name-only", base.trim()])
        .context("cannot get the changed files from git; name the crates to check")?;
    let new = git(&["ls-files", "--others", "--exclude-standard"])?;
    let files = edited.lines().chain(new.lines()).map(Path::new);
    let mut changed: Vec<_> = files
        .filter_map(|file| crates::owner(all, file))
        .cloned()
        .collect();
    changed.sort();
    changed.dedup();
    Ok(changed)
}

fn git(words: &[&str]) -> anyhow::Result<String> {
    process::output(process::command("git").args(words))
}

fn named(all: &[Package], wanted: &[String]) -> anyhow::Result<Vec<Package>> {
    let find = |name: &String| {
        let found = all.iter().find(|package| {
            package.name.trim_start_matches("swarm-") == name.trim_start_matches("swarm-")
        });
        match found {
            Some(package) => Ok(package.clone()),
            None => bail!("no crate {name}; there are {}", names(all).join(" ")),
        }
    };
    wanted.iter().map(find).collect()
}

fn names(packages: &[Package]) -> Vec<&str> {
    packages
        .iter()
        .map(|package| package.name.as_str())
        .collect()
}

/// The crates that the Rust toolchain alone cannot build here.
fn unbuildable() -> anyhow::Result<Vec<Package>> {
    if process::find("protoc").is_none() {
        crates::users_of(&["containerd-client"])
    } else {
        Ok(Vec::new())
    }
}

/// Without the crates that cannot be built here, which are named.
fn buildable(packages: Vec<Package>, unbuildable: &[Package]) -> Vec<Package> {
    let (left_out, kept): (Vec<_>, Vec<_>) = packages
        .into_iter()
        .partition(|package| unbuildable.contains(package));
    if !left_out.is_empty() {
        let names = names(&left_out).join(" ");
        println!("left to `cargo xtask verify`, which installs what they need: {names}");
    }
    kept
}

/// Cargo for some crates. An empty file stands for the eBPF object where none can be linked.
fn cargo(verb: &[&str], packages: &[Package]) -> anyhow::Result<Command> {
    let mut cargo = process::cargo();
    cargo.args(verb).env("CARGO_INCREMENTAL", "1");
    for package in packages {
        cargo.args(["--package", &package.name]);
    }
    if process::find("bpf-linker").is_none() {
        let placeholder = workspace::target().join("no-ebpf-object");
        if !placeholder.exists() {
            fs::write(&placeholder, "").with_context(|| placeholder.display().to_string())?;
        }
        cargo.env("SWARM_EBPF_OBJECT", placeholder);
    }
    Ok(cargo)
}

fn lint(packages: &[Package], targets: &[&str]) -> anyhow::Result<()> {
    let mut clippy = cargo(&["clippy"], packages)?;
    process::run(clippy.args(targets).args(["--", "-D", "warnings"]))
}

fn unit_tests(packages: &[Package]) -> anyhow::Result<()> {
    let (pure, others): (Vec<_>, Vec<_>) = packages
        .iter()
        .cloned()
        .partition(|package| PURE.contains(&package.name.as_str()));
    if !pure.is_empty() {
        process::run(cargo(&["test", "--tests"], &pure)?.args(QUIET))?;
    }
    if others.is_empty() {
        return Ok(());
    }
    let mut test = cargo(&["test", "--bins"], &others)?;
    // Cargo refuses `--lib` when no crate has a library.
    if others
        .iter()
        .any(|package| package.directory.join("src/lib.rs").exists())
    {
        test.arg("--lib");
    }
    process::run(test.args(QUIET))
}

/// One character a test, and the whole output of those that fail.
const QUIET: [&str; 2] = ["--", "--quiet"];
