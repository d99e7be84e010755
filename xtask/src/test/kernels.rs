//! Tests under other kernels than this machine's, each in a virtual machine that needs no hardware
//! support: whether their verifiers accept the eBPF programs, packets through them, sockets, and
//! WireGuard in the kernel. Everything is emulated, so only tests without tight deadlines run here.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use super::{
    binaries::{self, TestBinary},
    report::Count,
};
use crate::{
    phase::phase,
    process,
    setup::debian::{self, PrivateSource},
    workspace,
};

/// Debian's suites, each with a kernel: 6.1, the oldest that is supported, 6.12, and the newest
/// that Debian has for a release.
const SUITES: [&str; 3] = ["bookworm", "bookworm-backports", "trixie-backports"];
/// A suite whose kernel, 5.10, is not supported.
const TOO_OLD: &str = "bullseye";
/// A package that depends on the suite's newest kernel.
const NEWEST: &str = "linux-image-cloud-amd64";
/// Newer suites have the kernel and its modules in packages of their own.
const PARTS: [&str; 3] = ["linux-base-", "linux-binary-", "linux-modules-"];
/// (package, its binary)
const TOOLS: [(&str, &str); 3] = [
    ("busybox-static", "busybox"),
    ("cpio", "cpio"),
    ("kmod", "modprobe"),
];
/// The test binaries that run, by their names.
const TEST_BINARIES: [&str; 9] = [
    "load",
    "task_ingress",
    "underlay_ingress",
    "cgroup_programs",
    "host_sockets",
    "stale_flows",
    "spoofing",
    "policy",
    "tunnels",
];
/// Seconds after which a virtual machine is ended. Each test loads the eBPF programs that it uses,
/// which takes the emulated verifier up to a minute.
const TIMEOUT_S: &str = "7200";

pub(super) fn run(programs: &[TestBinary]) -> anyhow::Result<Count> {
    let executables: Vec<&Path> = binaries::named(programs, &TEST_BINARIES)?
        .into_iter()
        .map(TestBinary::executable)
        .collect();
    let mut total = refusal()?;
    for suite in SUITES {
        let client = workspace::target().join("debug").join("swarm-bpf-client");
        let mut machine = machine(suite)?;
        machine.env("HELPERS", client).args(&executables);
        total.add(results(&mut machine, executables.len())?);
    }
    Ok(total)
}

/// Whether an agent says why it does not start under a kernel that is too old.
fn refusal() -> anyhow::Result<Count> {
    let agent = workspace::target().join("debug").join("swarm-agent");
    let mut count = results(
        machine(TOO_OLD)?
            .env("HELPERS", &agent)
            .env("COMMAND", &agent),
        0,
    )?;
    if count.text.lines().any(|line| {
        ["ERROR", "5.10", "needs 6.1"]
            .iter()
            .all(|word| line.contains(word))
    }) {
        count.passed += 1;
    } else {
        count.failed += 1;
    }
    Ok(count)
}

/// The command that starts a virtual machine with a suite's kernel. `tests/bpf/vm.sh` says what
/// else it takes.
pub(crate) fn machine(suite: &str) -> anyhow::Result<Command> {
    debian::ensure_qemu()?;
    for (package, program) in TOOLS {
        debian::ensure(package, program)?;
    }
    let mut machine = process::command("timeout");
    machine
        .args([TIMEOUT_S, "tests/bpf/vm.sh"])
        .arg(phase(suite, || kernel(suite))?);
    Ok(machine)
}

/// The directory with a suite's newest kernel.
fn kernel(suite: &str) -> anyhow::Result<PathBuf> {
    let directory = workspace::target().join("kernels").join(suite);
    if directory.exists() {
        return Ok(directory);
    }
    let source = PrivateSource::open(suite)?;
    let is_image = |name: &String| name.starts_with("linux-image-");
    let image = source.dependencies(NEWEST)?.into_iter().find(is_image);
    let image = image.context("the suite has no kernel")?;
    let mut packages = source.dependencies(&image)?;
    packages.retain(|name| PARTS.iter().any(|part| name.starts_with(part)));
    packages.push(image);
    let unfinished = directory.with_extension("new");
    fs::create_dir_all(&unfinished)?;
    for package in packages {
        let versions = source.versions(&package)?;
        let version = versions.first().context(package.clone())?;
        source.unpack(&package, version, &unfinished)?;
    }
    // Newer suites have the modules below /usr.
    if !unfinished.join("lib").exists() {
        fs::rename(unfinished.join("usr/lib"), unfinished.join("lib"))?;
    }
    fs::rename(&unfinished, &directory)?;
    Ok(directory)
}

/// Runs a machine and counts what its test binaries say. One without a result has failed.
fn results(machine: &mut Command, programs: usize) -> anyhow::Result<Count> {
    let output = machine.output().context("cannot start a virtual machine")?;
    let text = String::from_utf8_lossy(&output.stdout).replace('\r', "");
    let mut count = Count::default();
    text.lines().for_each(|line| count.read(line));
    let ended = text
        .lines()
        .filter(|line| line.starts_with("test result: "));
    let missing = programs.saturating_sub(ended.count());
    count.failed += u64::try_from(missing)?;
    count.text = text;
    count
        .text
        .push_str(&String::from_utf8_lossy(&output.stderr));
    Ok(count)
}
