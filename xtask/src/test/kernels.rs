//! Tests under other kernels than this machine's, each in a virtual machine that needs no hardware
//! support: whether their verifiers accept the eBPF programs, packets through them, sockets, and
//! WireGuard in the kernel. Everything is emulated, so only tests without tight deadlines run here.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, ensure};
use clap::ValueEnum;

use super::nextest::Tests;
use crate::{
    build::{self, Compiler},
    phase::phase,
    process,
    setup::apt::{self, PrivateSource},
    workspace,
};

/// A package that depends on the suite's newest kernel.
const NEWEST: &str = "linux-image-cloud-amd64";
/// Newer suites have the kernel and its modules in packages of their own.
const PARTS: [&str; 3] = ["linux-base-", "linux-binary-", "linux-modules-"];
/// (package, its binary)
pub(super) const TOOLS: [(&str, &str); 3] = [
    ("busybox-static", "busybox"),
    ("cpio", "cpio"),
    ("kmod", "modprobe"),
];
/// The modules of `tests/bpf` that run without a filter.
const MODULES: [&str; 9] = [
    "load::",
    "task_ingress::",
    "underlay_ingress::",
    "cgroup_programs::",
    "host_sockets::",
    "stale_flows::",
    "spoofing::",
    "policy::",
    "pushes::",
];
/// Seconds after which a virtual machine is ended. Each test loads the eBPF programs that it uses,
/// which takes the emulated verifier up to a minute.
pub(super) const TIMEOUT_S: &str = "7200";
/// What a machine prints if no test has failed.
pub(super) const PASSED: &str = "every test has passed";

/// The kernels of Debian's suites.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kernel {
    /// Not supported: the agent must refuse it, and no other test runs
    #[value(name = "5.10")]
    TooOld,
    /// The oldest that is supported
    #[value(name = "6.1")]
    Oldest,
    /// That of Debian 13
    #[value(name = "6.12")]
    Stable,
    /// The newest that Debian has for a release
    Newest,
}

impl Kernel {
    const fn suite(self) -> &'static str {
        match self {
            Self::TooOld => "bullseye",
            Self::Oldest => "bookworm",
            Self::Stable => "bookworm-backports",
            Self::Newest => "trixie-backports",
        }
    }
}

/// The kernels to boot, oldest first. Without a choice that is all on which a test would run.
pub(super) fn chosen(named: &[Kernel], filters: &[String]) -> anyhow::Result<Vec<Kernel>> {
    let mut kernels = Kernel::value_variants().to_vec();
    if named.is_empty() {
        kernels.retain(|kernel| filters.is_empty() || *kernel != Kernel::TooOld);
    } else {
        kernels.retain(|kernel| named.contains(kernel));
    }
    ensure!(
        filters.is_empty() || kernels != [Kernel::TooOld],
        "no test runs under Linux 5.10: name another kernel, or no test"
    );
    Ok(kernels)
}

/// The tests to run, each as its binary and its name. `binaries` are those of `tests/bpf` and of
/// encryption, each with its output of `--list`. `filters` are parts of tests' names.
fn selected(binaries: &[(String, String); 2], filters: &[String]) -> anyhow::Result<Vec<String>> {
    let [programs, tunnels] = binaries.each_ref().map(|(binary, listed)| {
        let names = (listed.lines()).filter_map(|line| line.strip_suffix(": test"));
        names.map(|name| (binary, name)).collect::<Vec<_>>()
    });
    let (mut tests, unfiltered, parts) = if filters.is_empty() {
        (programs, tunnels, MODULES.to_vec())
    } else {
        let parts = filters.iter().map(String::as_str).collect();
        ([programs, tunnels].concat(), Vec::new(), parts)
    };
    for part in &parts {
        ensure!(
            tests.iter().any(|(_, name)| name.contains(part)),
            "no test of tests/bpf or of encryption has `{part}` in its name"
        );
    }
    tests.retain(|(_, name)| parts.iter().any(|part| name.contains(part)));
    let all = tests.into_iter().chain(unfiltered);
    Ok(all
        .map(|(binary, name)| format!("{binary} {name}"))
        .collect())
}

/// Runs the tests, each a binary and a name, that a command prints. One runs on each of the machine's
/// two CPUs, and the output of those that fail is shown.
pub(super) fn run_listed(list: &str) -> String {
    let one = r#"said=$("$0" --exact "$1" 2>&1) && echo "ok $1" || { echo "$said"; exit 1; }"#;
    format!("{list} | xargs -P 2 -n 2 sh -c '{one}' && echo {PASSED}")
}

fn script(tests: &[String]) -> String {
    run_listed(&format!("echo {}", tests.join(" ")))
}

pub(super) fn run(tests: &Tests, kernels: &[Kernel], filters: &[String]) -> anyhow::Result<()> {
    let list = |id| -> anyhow::Result<_> {
        let binary = tests.executable(id)?;
        let listed = process::output(process::command(&binary).arg("--list"))?;
        Ok((binary.display().to_string(), listed))
    };
    let binaries = [
        list("swarm-tests-bpf::programs")?,
        list("swarm-agent-encryption::tunnels")?,
    ];
    let script = script(&selected(&binaries, filters)?);
    let client = workspace::target().join("debug/swarm-bpf-client");
    let helpers = format!("{} {} {}", binaries[0].0, binaries[1].0, client.display());
    for kernel in kernels {
        if *kernel == Kernel::TooOld {
            refusal()?;
            continue;
        }
        let suite = kernel.suite();
        ensure!(
            console(suite, &helpers, &script)?.contains(PASSED),
            "tests have failed under the kernel of {suite}"
        );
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
        ["ERROR", "5.10", "bpf_ktime_get_coarse_ns", "HWE"]
            .iter()
            .all(|word| line.contains(word))
    };
    let text = console(Kernel::TooOld.suite(), &agent, &agent)?;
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

#[cfg(test)]
mod tests {
    use super::{
        Kernel::{Newest, Oldest, Stable, TooOld},
        *,
    };

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn only_the_kernels_that_are_named_or_have_a_test_are_booted() {
        let booted = |named: &str, filters| {
            let parse = |name| Kernel::from_str(name, false).unwrap();
            let named: Vec<_> = named.split_whitespace().map(parse).collect();
            chosen(&named, &words(filters)).ok()
        };
        assert_eq!(booted("", ""), Some(vec![TooOld, Oldest, Stable, Newest]));
        assert_eq!(booted("", "load::"), Some(vec![Oldest, Stable, Newest]));
        assert_eq!(booted("6.12 6.1 6.12", ""), Some(vec![Oldest, Stable]));
        assert_eq!(booted("newest 5.10", "load::"), Some(vec![TooOld, Newest]));
        assert_eq!(booted("5.10", "load::"), None);
    }

    #[test]
    fn a_filter_selects_tests_of_both_binaries_and_must_match_one() {
        let modules = MODULES
            .map(|module| module.to_owned() + "one: test\n")
            .concat();
        let binaries = [
            ("bpf".to_owned(), modules + "xdp::two: test\n\n9 tests"),
            ("wg".to_owned(), "keys: test\n".to_owned()),
        ];
        let script = |filters| match selected(&binaries, &words(filters)) {
            Ok(tests) => tests.join("; "),
            Err(error) => error.to_string(),
        };
        let all = MODULES.map(|module| format!("bpf {module}one; ")).concat();
        assert_eq!(script(""), all + "wg keys");
        assert_eq!(script("xdp::"), "bpf xdp::two");
        assert_eq!(script("load:: keys"), "bpf load::one; wg keys");
        assert_eq!(
            script("xdp:: test"),
            "no test of tests/bpf or of encryption has `test` in its name"
        );
    }

    #[test]
    fn the_script_passes_only_if_every_test_does() {
        let passes = |tests: [&str; 3]| {
            let script = script(&tests.map(str::to_owned));
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            String::from_utf8(output.stdout).unwrap().contains(PASSED)
        };
        assert!(passes(["true a", "true b", "true c"]));
        assert!(!passes(["true a", "false b", "true c"]));
    }
}
