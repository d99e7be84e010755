//! Test binaries: built by cargo and run by cargo-nextest, with the limits and groups of
//! `.config/nextest.toml`.

use std::{collections::BTreeSet, fmt, fs, path::PathBuf, process::Command, thread};

use anyhow::Context as _;
use serde_json::Value;

use crate::{crates, phase::phase, process, workspace};

/// Most tests wait for other processes much of their time.
const TESTS_PER_CPU: usize = 2;

/// The name of a test, which is unique with that of its binary.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TestId {
    /// nextest's binary ID: `CRATE` for a library, `CRATE::bin/NAME`, or `CRATE::TARGET`.
    pub(super) binary: String,
    pub(super) name: String,
}

impl fmt::Display for TestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.binary, self.name)
    }
}

/// Test binaries that are built. Running them compiles nothing.
#[derive(Debug)]
pub(super) struct Tests {
    /// nextest's description of the binaries.
    list: PathBuf,
}

impl Tests {
    /// Builds all tests of the chosen crates.
    pub(super) fn build(is_chosen: impl Fn(&str) -> bool) -> anyhow::Result<Self> {
        let mut cargo = process::cargo();
        cargo.args([
            "nextest",
            "list",
            "--list-type=binaries-only",
            "--message-format=json",
        ]);
        cargo.args(selection(&crates::metadata(&["--no-deps"])?, is_chosen));
        let listed = phase("test binaries", || {
            process::output_with_progress(&mut cargo)
        })?;
        let list = workspace::target().join("test-binaries.json");
        fs::write(&list, listed)?;
        Ok(Self { list })
    }

    /// The command that runs the tests of a filterset, with the user's arguments.
    pub(super) fn command(&self, filter: &str, arguments: &[String]) -> Command {
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let mut cargo = self.nextest("run");
        cargo
            .arg(format!("--test-threads={}", TESTS_PER_CPU * cpus))
            .args(narrowed(filter, arguments))
            .env("RUST_LIB_BACKTRACE", "0");
        cargo
    }

    /// The tests of a filterset.
    pub(super) fn matching(&self, filter: &str) -> anyhow::Result<BTreeSet<TestId>> {
        let mut cargo = self.nextest("list");
        cargo.args(["--message-format=json", "--filterset", filter]);
        let listed: Value = serde_json::from_str(&process::output(&mut cargo)?)?;
        let mut tests = BTreeSet::new();
        for (binary, suite) in listed["rust-suites"].as_object().into_iter().flatten() {
            let cases = suite["testcases"].as_object().into_iter().flatten();
            let matching = cases.filter(|(_, case)| case["filter-match"]["status"] == "matches");
            tests.extend(matching.map(|(name, _)| TestId {
                binary: binary.clone(),
                name: name.clone(),
            }));
        }
        Ok(tests)
    }

    fn nextest(&self, verb: &str) -> Command {
        let mut cargo = process::cargo();
        cargo
            .args(["nextest", verb, "--binaries-metadata"])
            .arg(&self.list)
            // A test is marked as ignored only because it needs root or a tool.
            .args(["--run-ignored=all", "--ignore-default-filter"]);
        cargo
    }

    /// The file of the binary `CRATE::TARGET`.
    pub(super) fn executable(&self, id: &str) -> anyhow::Result<PathBuf> {
        let list: Value = serde_json::from_slice(&fs::read(&self.list)?)?;
        let path = list["rust-binaries"][id]["binary-path"].as_str();
        Ok(path
            .with_context(|| format!("there is no test binary {id}"))?
            .into())
    }
}

/// The arguments with our filterset. nextest runs the union of several, so the user's own become
/// part of ours.
fn narrowed(filter: &str, arguments: &[String]) -> Vec<String> {
    let (mut own, mut others) = (Vec::new(), Vec::new());
    let mut words = arguments.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let given = match word {
            "-E" | "--filterset" => words.next(),
            _ => word
                .strip_prefix("--filterset=")
                .or_else(|| word.strip_prefix("-E")),
        };
        match given {
            Some(given) => own.push(format!("({given})")),
            None => others.push(word.to_owned()),
        }
    }
    let filterset = if own.is_empty() {
        format!("--filterset={filter}")
    } else {
        format!("--filterset=({filter}) & ({})", own.join(" | "))
    };
    [vec![filterset], others].concat()
}

/// Cargo's arguments for the targets with tests. `--tests` would leave out the integration tests
/// that need root, which have `test = false`.
fn selection(metadata: &Value, is_chosen: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let mut arguments = BTreeSet::new();
    for package in crates::items(&metadata["packages"]) {
        let name = crates::text(&package["name"]);
        for target in crates::items(&package["targets"]).filter(|_| is_chosen(name)) {
            let is_tested = target["test"] == true && target["required-features"].is_null();
            let argument = match crates::text(&target["kind"][0]) {
                "test" => format!("--test={}", crates::text(&target["name"])),
                "bin" if is_tested => format!("--bin={}", crates::text(&target["name"])),
                "lib" | "proc-macro" if is_tested => "--lib".to_owned(),
                _ => continue,
            };
            arguments.extend([format!("--package={name}"), argument]);
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_users_filterset_narrows_that_of_the_kind() {
        let given = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            narrowed("all()", &words).join(" ")
        };
        assert_eq!(given("dns"), "--filterset=all() dns");
        assert_eq!(
            given("-E test(a) dns --filterset=test(b)"),
            "--filterset=(all()) & ((test(a)) | (test(b))) dns"
        );
    }

    #[test]
    fn integration_tests_are_always_built_and_other_targets_if_they_have_tests() {
        let target = |kind, name, test| json!({"kind": [kind], "name": name, "test": test});
        let metadata = json!({"packages": [
            {"name": "a", "targets": [target("bin", "a", true), target("bin", "shim", false)]},
            {"name": "b", "targets": [target("test", "root", false)]},
            {"name": "c", "targets": [target("lib", "c", false)]},
            {"name": "d", "targets": [target("lib", "d", true)]},
        ]});
        let chosen = Vec::from_iter(selection(&metadata, |name| name != "d"));
        assert_eq!(
            chosen,
            ["--bin=a", "--package=a", "--package=b", "--test=root"]
        );
    }
}
