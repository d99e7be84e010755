//! The programs and the package on arm64: cross-compiled, and booted in QEMU with Debian's kernel.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::kernels::{self, PASSED, TIMEOUT_S};
use crate::{
    build::{self, Binaries, Compiler},
    dist,
    phase::phase,
    process,
    setup::apt::{self, PrivateSource},
    workspace,
};

/// The suite has Linux 6.1, so the node also shows what differs before 6.7.
const SUITE: &str = "bookworm";
const PACKAGES: [&str; 7] = [
    "linux-image-arm64",
    "busybox-static",
    "containerd",
    "ethtool",
    "iproute2",
    "kmod",
    "util-linux",
];
/// The tests of `tests/bpf` that run, by parts of their names.
const TESTS: [&str; 4] = [
    "load::every_program_loads",
    "task_ingress::",
    "underlay_ingress::",
    "flow_cache::",
];

pub(super) fn run() -> anyhow::Result<()> {
    apt::ensure_emulator("qemu-system-arm", "qemu-system-aarch64")?;
    for (package, program) in kernels::TOOLS {
        apt::ensure(package, program)?;
    }
    let root = phase("the root for arm64", root)?;
    let (binaries, tests) = phase("build for arm64", cross_compile)?;
    let native = build::with_page(Compiler::Plain, &["swarm-tests-machines"])?;
    let mut node = process::command(native.agent.with_file_name("swarm-arm64"));
    node.arg(&root).arg(dist::arm64_deb(&native, &binaries)?);
    node.env("SWARM_AGENT", native.agent)
        .env("SWARM_MANAGER", native.manager);
    let as_node = phase("a node on arm64", || process::run(&mut node));
    phase("packets on arm64", || packet_tests(&root, &tests)).and(as_node)
}

/// The directory with [`PACKAGES`], unpacked. No script of theirs runs, so no binfmt_misc is needed.
fn root() -> anyhow::Result<PathBuf> {
    let directory = workspace::target()
        .join("kernels")
        .join(format!("{SUITE}-arm64"));
    if !directory.exists() {
        let (source, unfinished) = (
            PrivateSource::of_architecture(SUITE, "arm64")?,
            directory.with_extension("new"),
        );
        fs::create_dir_all(&unfinished)?;
        source.unpack_all(
            source.needed_for(&[&["install"][..], &PACKAGES].concat())?,
            &unfinished,
        )?;
        fs::rename(unfinished, &directory)?;
    }
    Ok(directory)
}

/// The product, and the binary of `tests/bpf`.
fn cross_compile() -> anyhow::Result<(Binaries, PathBuf)> {
    let mut cargo = process::cargo_for_arm64("build");
    for package in ["swarm-agent", "swarm-manager"] {
        cargo.args(["--package", package, "--bin", package]);
    }
    cargo.args([
        "--package=swarm-tests-bpf",
        "--test=programs",
        "--message-format=json-render-diagnostics",
    ]);
    let messages = process::output_with_progress(cargo.env("CARGO_INCREMENTAL", "0"))?;
    let mut messages = messages.lines().flat_map(serde_json::from_str::<Value>);
    let artifact = messages.find(|it| it["target"]["name"] == "programs");
    let tests = artifact.as_ref().and_then(|it| it["executable"].as_str());
    let directory = workspace::target()
        .join(workspace::ARM64_TARGET)
        .join("debug");
    Ok((
        Binaries::in_directory(&directory),
        tests.context("cargo names no test binary")?.into(),
    ))
}

fn packet_tests(root: &Path, tests: &Path) -> anyhow::Result<()> {
    let (binary, filters) = (tests.display(), TESTS.join(" "));
    let run = kernels::run_listed(&format!(
        "{binary} --list {filters} | sed -n 's|\\(.*\\): test$|{binary} \\1|p'"
    ));
    let mut machine = process::command("timeout");
    machine
        .args([TIMEOUT_S, "tests/bpf/vm.sh"])
        .arg(root)
        .env("ARCH", "aarch64")
        .env("HELPERS", tests);
    machine.env(
        "COMMAND",
        format!("grep -qx 1 /proc/sys/net/core/bpf_jit_enable && {run}"),
    );
    let text = process::output(&mut machine)?;
    println!("{text}");
    let has_run = TESTS.iter().all(|it| text.contains(&format!("ok {it}")));
    ensure!(
        has_run && text.contains(PASSED),
        "packet tests have failed under the arm64 JIT"
    );
    Ok(())
}
