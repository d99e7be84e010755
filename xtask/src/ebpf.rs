//! `cargo xtask ebpf`: prints the verifier's statistics for each program. The object is built by
//! `swarm-agent/datapath/build/main.rs`, as in every build.

use std::{path::Path, process::Command};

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
    for_bpf(process::cargo(), verb, &workspace::ebpf_directory())
}

/// The same with another cargo and target directory.
pub(crate) fn for_bpf(mut cargo: Command, verb: &str, directory: &Path) -> Command {
    cargo
        .env("RUSTC_BOOTSTRAP", "1")
        .args([verb, "--profile=ebpf", "--package=swarm-ebpf"])
        .args(["--target", workspace::EBPF_TARGET, "-Zbuild-std=core"])
        .arg("--target-dir")
        .arg(directory);
    cargo
}
