//! Tests under other kernels than this machine's, each in a virtual machine that needs no hardware
//! support: whether their verifiers accept the eBPF programs, packets through them, sockets, and
//! WireGuard in the kernel. Everything is emulated, so only tests without tight deadlines run here.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, ensure};

use super::nextest::Tests;
use crate::{
    build::{self, Compiler},
    phase::phase,
    process,
    setup::apt::{self, PrivateSource},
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
/// The modules of `tests/bpf` that run.
const MODULES: [&str; 8] = [
    "load::",
    "task_ingress::",
    "underlay_ingress::",
    "cgroup_programs::",
    "host_sockets::",
    "stale_flows::",
    "spoofing::",
    "policy::",
];
/// Seconds after which a virtual machine is ended. Each test loads the eBPF programs that it uses,
/// which takes the emulated verifier up to a minute.
const TIMEOUT_S: &str = "7200";

pub(super) fn run(tests: &Tests) -> anyhow::Result<()> {
    let programs = tests.executable("swarm-tests-bpf::programs")?;
    let tunnels = tests.executable("swarm-agent-encryption::tunnels")?;
    let listed = process::output(process::command(&programs).arg("--list"))?;
    for module in MODULES {
        ensure!(
            listed.contains(module),
            "tests/bpf has no tests in {module}"
        );
    }
    refusal()?;
    let client = workspace::target().join("debug/swarm-bpf-client");
    let [programs, tunnels, client] = [&programs, &tunnels, &client].map(|path| path.display());
    let modules = MODULES.join(" ");
    let script = format!("{programs} --test-threads=1 {modules}; {tunnels} --test-threads=1");
    for suite in SUITES {
        let text = console(suite, &format!("{programs} {tunnels} {client}"), &script)?;
        let passed = text.matches("test result: ok.").count();
        ensure!(passed == 2, "tests have failed under the kernel of {suite}");
    }
    Ok(())
}

/// Fails unless an agent says why it does not start under a kernel that is too old.
fn refusal() -> anyhow::Result<()> {
    let agent = build::build(Compiler::Plain, &[])?
        .agent
        .display()
        .to_string();
    let is_reason = |line: &str| {
        ["ERROR", "5.10", "needs 6.1"]
            .iter()
            .all(|word| line.contains(word))
    };
    let text = console(TOO_OLD, &agent, &agent)?;
    ensure!(
        text.lines().any(is_reason),
        "the agent does not refuse Linux 5.10"
    );
    Ok(())
}

/// Runs a script in a machine that has these binaries. Shows and gives what it printed.
fn console(suite: &str, binaries: &str, script: &str) -> anyhow::Result<String> {
    let mut machine = machine(suite)?;
    machine.env("HELPERS", binaries).env("COMMAND", script);
    let text = phase(&format!("the kernel of {suite}"), || {
        process::output(&mut machine)
    })?;
    println!("{text}");
    Ok(text)
}

/// The command that starts a virtual machine with a suite's kernel. `tests/bpf/vm.sh` says what
/// else it takes.
pub(crate) fn machine(suite: &str) -> anyhow::Result<Command> {
    apt::ensure_qemu()?;
    for (package, program) in TOOLS {
        apt::ensure(package, program)?;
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
