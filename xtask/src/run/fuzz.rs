//! `cargo xtask fuzz`: runs each target of `tests/fuzz` for a while. The corpora grow below
//! `target/fuzz`, where an input that fails is kept as well.

use std::{fs, process::Command};

use anyhow::ensure;
use clap::Args;

use crate::{process, workspace};

const DIRECTORY: &str = "tests/fuzz";
const CARGO_FUZZ: &str = "cargo-fuzz@0.13.1";
/// An input that takes longer or needs more is a finding.
const LIMITS: [&str; 3] = ["-timeout=10", "-malloc_limit_mb=200", "-max_len=16384"];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Targets to run; all when none is named
    targets: Vec<String>,
    /// How long each one runs
    #[arg(long, value_name = "N", default_value_t = 300)]
    seconds: u64,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    if process::find("cargo-fuzz").is_none() {
        println!("installing {CARGO_FUZZ}");
        let install = ["install", "--quiet", "--locked", "--debug", CARGO_FUZZ];
        process::run(process::cargo().args(install))?;
    }
    let mut targets = options.targets.clone();
    if targets.is_empty() {
        let all = process::output(&mut cargo_fuzz("list"))?;
        targets.extend(all.lines().map(str::to_owned));
    }
    let mut failed = Vec::new();
    for target in targets {
        if let Err(error) = fuzz(&target, options.seconds) {
            println!("{error:#}");
            failed.push(target);
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

fn fuzz(target: &str, seconds: u64) -> anyhow::Result<()> {
    let directory = workspace::target().join("fuzz");
    let corpus = directory.join("corpus").join(target);
    fs::create_dir_all(&corpus)?;
    let mut run = cargo_fuzz("run");
    run.env("CARGO_PROFILE_RELEASE_LTO", "false")
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1")
        // Sanitizers need a nightly compiler, and the parsers have no unsafe code.
        .args(["--sanitizer=none", "--features=libfuzzer", "--target-dir"])
        .arg(&directory)
        .arg(target)
        .arg(corpus)
        .args([&format!("{DIRECTORY}/seeds/{target}"), "--"])
        .arg(format!("-max_total_time={seconds}"))
        .arg(format!(
            "-artifact_prefix={}/{target}-",
            directory.display()
        ))
        .args(["-verbosity=0", "-print_final_stats=1"])
        .args(LIMITS);
    process::run(&mut run)
}

fn cargo_fuzz(verb: &str) -> Command {
    let mut cargo = process::cargo();
    cargo.args(["fuzz", verb, "--fuzz-dir", DIRECTORY]);
    cargo
}
