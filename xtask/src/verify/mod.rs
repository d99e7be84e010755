//! `cargo xtask verify`: the read-only gate. Formatting, lints for the host and for the BPF target,
//! import cycles and documentation; spelling, TOML and dependency rules where their tools are
//! installed. A tool that is missing is named, never silently left out.

pub(crate) mod arm64;
mod import_cycles;
mod markdown;
mod shared_builds;

use std::process::Command;

use anyhow::bail;

use crate::{build::rustc_wrapper, docs::reference, ebpf, process, setup, workspace};

/// What a check came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    Failed,
    /// The tool is not on this machine.
    NotInstalled,
}

impl Outcome {
    const fn of(passed: bool) -> Self {
        if passed { Self::Passed } else { Self::Failed }
    }
}

pub(crate) fn run() -> anyhow::Result<()> {
    setup::run()?;
    ebpf::build()?;
    let outcomes = checks()?;
    if outcomes
        .iter()
        .any(|(_, outcome)| *outcome == Outcome::Failed)
    {
        bail!("verify failed; `cargo xtask fix` applies the automatic fixes");
    }
    Ok(())
}

/// Runs every check and says how each went. The eBPF object must be built.
pub(crate) fn checks() -> anyhow::Result<Vec<(&'static str, Outcome)>> {
    let mut outcomes = required_checks()?;
    let optional: [(&str, &str, &[&str]); 3] = [
        ("spelling", "typos", &[]),
        ("TOML formatting", "taplo", &["format", "--check"]),
        (
            "dependency rules",
            "cargo-deny",
            &["check", "bans", "licenses", "sources"],
        ),
    ];
    for (name, tool, arguments) in optional {
        outcomes.push((name, check_if_installed(tool, arguments)?));
    }
    for (name, outcome) in &outcomes {
        let word = match outcome {
            Outcome::Passed => "ok",
            Outcome::Failed => "FAILED",
            Outcome::NotInstalled => "not checked: its tool is not installed",
        };
        println!("  {name:<20} {word}");
    }
    Ok(outcomes)
}

/// The checks whose tools come with the toolchain or with set-up.
fn required_checks() -> anyhow::Result<Vec<(&'static str, Outcome)>> {
    let deny_warnings = ["--", "-D", "warnings"];
    let agent = workspace::target().join("debug/swarm-agent");
    Ok(vec![
        (
            "formatting",
            check(process::cargo().args(["fmt", "--all", "--check"]))?,
        ),
        (
            "lints for BPF",
            check(ebpf::cargo("clippy").arg("--release").args(deny_warnings))?,
        ),
        (
            "lints, documentation",
            Outcome::of(rustc_wrapper::is_clean()?),
        ),
        ("shared builds", Outcome::of(shared_builds::check()?)),
        ("import cycles", Outcome::of(import_cycles::check()?)),
        ("Markdown pages", Outcome::of(markdown::check()?)),
        (
            "shell scripts",
            check(process::command("shellcheck").args(shell_scripts()?))?,
        ),
        // The lints have built the agent.
        ("reference", Outcome::of(reference::is_current(&agent)?)),
        ("types for arm64", Outcome::of(arm64::type_checks()?)),
    ])
}

/// The files of the checkout whose first line names a shell.
fn shell_scripts() -> anyhow::Result<Vec<String>> {
    let mut grep = process::command("git");
    grep.args(["grep", "--untracked", "-I", "-n", "-E", "^#!.*[/ ](ba)?sh$"]);
    let found = process::output(&mut grep)?;
    let files = found.lines().filter_map(|line| line.split_once(":1:#!"));
    Ok(files.map(|(file, _)| file.to_owned()).collect())
}

fn check(command: &mut Command) -> anyhow::Result<Outcome> {
    process::status(command).map(|status| Outcome::of(status.success()))
}

fn check_if_installed(tool: &str, arguments: &[&str]) -> anyhow::Result<Outcome> {
    if process::find(tool).is_none() {
        return Ok(Outcome::NotInstalled);
    }
    check(process::command(tool).args(arguments))
}
