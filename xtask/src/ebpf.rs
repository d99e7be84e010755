//! `cargo xtask ebpf`: prints the verifier's statistics for each program. The object is built by
//! `swarm-agent/datapath/build/main.rs`, as in every build.

use std::process::Command;

use crate::{process, setup, workspace};

/// Runs a binary of `tests/bpf`, because a loader would make xtask slow to compile.
pub(crate) fn run() -> anyhow::Result<()> {
    setup::run(&[])?;
    let stats = ["run", "--package=swarm-tests-bpf", "--bin=swarm-bpf-stats"];
    process::run(process::cargo().args(stats))
}

/// `cargo VERB` for the eBPF crate, with that script's profile and target directory, but not its
/// linker flag.
pub(crate) fn cargo(verb: &str) -> Command {
    let mut cargo = process::cargo();
    cargo
        .env("RUSTC_BOOTSTRAP", "1")
        .args([verb, "--profile=ebpf", "--package=swarm-ebpf"])
        .args(["--target", workspace::EBPF_TARGET, "-Zbuild-std=core"])
        .arg("--target-dir")
        .arg(workspace::ebpf_directory());
    cargo
}
