//! `cargo xtask verify`: the gate's lints, which change no source. Set-up provides the tool of
//! every check, so none is left out.

mod import_cycles;
mod layers;
mod markdown;
pub(crate) mod rustc_wrapper;
mod shared_builds;

use std::process::Command;

use anyhow::ensure;

use crate::{
    build::{self, Compiler},
    crates,
    docs::{book, manual, reference},
    ebpf,
    phase::phase,
    process,
    setup::{self, Need, page},
};

pub(crate) fn run() -> anyhow::Result<()> {
    setup::run(&[Need::Lint, Need::Book, Need::Page])?;
    phase("lints without a compiler", check_sources)?;
    phase("clippy", || {
        let for_bpf = passes(ebpf::cargo("clippy").args(["--", "-D", "warnings"]))?;
        report(&[("clippy for BPF", for_bpf), ("clippy", clippy_passes()?)])
    })?;
    let binaries = build::build(Compiler::Plain, &[])?;
    report(&[("reference", reference::is_current(&binaries)?)])
}

/// The checks that take seconds, so that a typo fails before anything is compiled.
fn check_sources() -> anyhow::Result<()> {
    report(&[
        ("formatting", tool("cargo fmt --all --check")?),
        ("TOML formatting", tool("taplo format --check")?),
        ("spelling", tool("typos")?),
        (
            "dependency rules",
            tool("cargo-deny --log-level error check bans licenses sources")?,
        ),
        ("unused dependencies", has_no_unused_dependency()?),
        ("workflows", tool("actionlint")?),
        (
            "shell scripts",
            passes(process::command("shellcheck").args(shell_scripts()?))?,
        ),
        (
            "JavaScript, TypeScript",
            tool("biome ci --error-on-warnings")?,
        ),
        (
            "types of the web page",
            passes(&mut page::npm("run --silent check"))?,
        ),
        ("Python", tool("ruff check --no-cache")?),
        ("Python formatting", tool("ruff format --check --no-cache")?),
        ("shared builds", shared_builds::check()?),
        ("import cycles", import_cycles::check()?),
        ("layers", layers::check()?),
        ("Markdown pages", markdown::check()?),
        ("manual", manual::check()?),
        ("book", book::build()?.exists()),
    ])
}

fn clippy_passes() -> anyhow::Result<bool> {
    // `--all-targets` leaves out the integration tests that have `test = false`.
    for targets in ["--all-targets", "--test=*"] {
        let mut clippy = process::cargo();
        clippy.args(["clippy", "--workspace", "--keep-going", targets]);
        if !passes(clippy.args(["--", "-D", "warnings"]))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn report(outcomes: &[(&str, bool)]) -> anyhow::Result<()> {
    for (name, passed) in outcomes {
        println!("  {name:<24} {}", if *passed { "ok" } else { "FAILED" });
    }
    ensure!(
        outcomes.iter().all(|(_, passed)| *passed),
        "verify failed; `cargo xtask fix` applies the automatic fixes"
    );
    Ok(())
}

/// `cargo xtask arm64`, a part of the release tier.
pub(crate) fn arm64() -> anyhow::Result<()> {
    setup::run(&[Need::Arm64])?;
    phase("rustdoc and arm64", || {
        ensure!(
            rustc_wrapper::is_clean()?,
            "the workspace has errors or warnings in its rustdoc or for arm64"
        );
        Ok(())
    })
}

/// The files of the checkout whose first line names a shell.
fn shell_scripts() -> anyhow::Result<Vec<String>> {
    let mut grep = process::command("git");
    grep.args(["grep", "--untracked", "-I", "-n", "-E", "^#!.*[/ ](ba)?sh$"]);
    let found = process::output(&mut grep)?;
    let files = found.lines().filter_map(|line| line.split_once(":1:#!"));
    Ok(files.map(|(file, _)| file.to_owned()).collect())
}

/// `workspace-hack` uses none of its dependencies.
fn has_no_unused_dependency() -> anyhow::Result<bool> {
    let checked = crates::all()?
        .into_iter()
        .filter(|it| it.name != "workspace-hack");
    let manifests = checked.map(|it| it.directory.join("Cargo.toml"));
    let found = process::output(process::cargo().arg("machete").args(manifests));
    Ok(found.inspect_err(|report| println!("{report}")).is_ok())
}

fn tool(line: &str) -> anyhow::Result<bool> {
    let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
    passes(process::command(program).args(arguments.split_whitespace()))
}

fn passes(command: &mut Command) -> anyhow::Result<bool> {
    Ok(process::status(command)?.success())
}
