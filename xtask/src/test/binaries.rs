//! Test binaries: built by cargo, run here. Cargo runs one after the other, although most tests
//! wait for other processes most of their time.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
    thread,
};

use anyhow::{Context as _, bail};

use super::report::Count;
use crate::{
    build::{Binaries, previous_release, rustc_wrapper},
    dist, process, workspace,
};

/// A test binary that cargo has built.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TestBinary {
    executable: PathBuf,
    /// The file with its `main` or its tests.
    source: PathBuf,
    /// Tests run in the directory of their crate.
    directory: PathBuf,
}

impl TestBinary {
    /// Cargo's name for it: that of its source file, or of the directory of its `main.rs`.
    pub(super) fn name(&self) -> &str {
        let directory = self
            .source
            .parent()
            .filter(|_| self.source.ends_with("main.rs"));
        let stem = directory.unwrap_or(&self.source).file_stem();
        stem.and_then(|stem| stem.to_str()).unwrap_or_default()
    }

    pub(super) fn executable(&self) -> &Path {
        &self.executable
    }

    fn title(&self) -> String {
        let source = self.source.strip_prefix(workspace::root());
        source.unwrap_or(&self.source).display().to_string()
    }
}

/// The test binaries with these names. A name without one is an error, so that renaming a test
/// file cannot silently take it out of a run.
pub(super) fn named<'a>(
    all: &'a [TestBinary],
    names: &[&str],
) -> anyhow::Result<Vec<&'a TestBinary>> {
    if let Some(name) = names
        .iter()
        .find(|name| all.iter().all(|binary| binary.name() != **name))
    {
        bail!("there is no test binary {name}");
    }
    Ok(all
        .iter()
        .filter(|binary| names.contains(&binary.name()))
        .collect())
}

/// How test binaries run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Concurrency {
    /// Binaries side by side.
    pub(super) programs: usize,
    /// Tests side by side in each.
    pub(super) tests: usize,
    /// While others run, whom they must not disturb.
    pub(super) in_background: bool,
}

/// Builds the test binaries of some crates. If the whole workspace `is_built`, they are there: a
/// crate that cargo builds once more for some of them costs every run its time.
pub(super) fn build(selection: &[&str], is_built: bool) -> anyhow::Result<Vec<TestBinary>> {
    let mut cargo = rustc_wrapper::cargo()?;
    cargo
        .args(["test", "--no-run", "--tests", "--quiet"])
        .arg("--message-format=json-render-diagnostics")
        .args(selection)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit());
    let built = cargo.output().context("cannot start cargo")?;
    if !built.status.success() {
        bail!("{} ({})", process::shown(&cargo), built.status);
    }
    let messages = String::from_utf8(built.stdout)?;
    let again: BTreeSet<_> = messages.lines().filter_map(compiled).collect();
    if is_built && !again.is_empty() {
        bail!(
            "built twice, because other features of a dependency are chosen without the rest of the workspace: {again:?}; \
             name the features in workspace-hack/Cargo.toml"
        );
    }
    Ok(messages.lines().filter_map(program).collect())
}

/// The crate that cargo had to compile, if the message is about one.
fn compiled(message: &str) -> Option<&str> {
    if !message.ends_with("\"fresh\":false}") {
        return None;
    }
    let (_, package) = message.split_once("\"package_id\":\"")?;
    package.split('"').next()
}

/// Reads cargo's message about a built test binary; `None` for any other message.
fn program(message: &str) -> Option<TestBinary> {
    let text = |field: &str| {
        let (_, value) = message.split_once(&format!("\"{field}\":\""))?;
        value.split('"').next()
    };
    // The target says the same of every binary that has tests, also when it was built without them.
    let (_, profile) = message.split_once("\"profile\":{")?;
    if !profile.split('}').next()?.contains("\"test\":true") {
        return None;
    }
    Some(TestBinary {
        executable: text("executable")?.into(),
        source: text("src_path")?.into(),
        directory: Path::new(text("manifest_path")?).parent()?.to_owned(),
    })
}

/// Runs binaries to their end.
pub(super) fn run(
    programs: &[TestBinary],
    concurrency: &Concurrency,
    binaries: &Binaries,
) -> anyhow::Result<Count> {
    let libraries = process::output(process::command("rustc").args(["--print", "target-libdir"]))?;
    let queue = Mutex::new(programs.iter());
    let work = || {
        let mut count = Count::default();
        loop {
            let next = queue.lock().unwrap_or_else(PoisonError::into_inner).next();
            let Some(program) = next else {
                return anyhow::Ok(count);
            };
            let mut test = command(program, concurrency, binaries);
            // Tests of a procedural macro are linked with Rust's shared libraries.
            test.env("LD_LIBRARY_PATH", libraries.trim());
            count.add(counted(&mut test, &program.title(), concurrency)?);
        }
    };
    let mut total = Count::default();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..concurrency.programs)
            .map(|_| scope.spawn(work))
            .collect();
        for worker in workers {
            total.add(process::joined(worker)?);
        }
        Ok(total)
    })
}

pub(super) fn command(
    program: &TestBinary,
    concurrency: &Concurrency,
    binaries: &Binaries,
) -> Command {
    let start = if concurrency.in_background {
        process::low_priority
    } else {
        process::command
    };
    let mut test = start(&program.executable);
    test.current_dir(&program.directory)
        .arg(format!("--test-threads={}", concurrency.tests))
        // Test binaries of a stable compiler report times only when they take it for an unstable
        // one.
        .args(["-Zunstable-options", "--report-time"])
        .env("RUSTC_BOOTSTRAP", "1")
        .env("RUST_LIB_BACKTRACE", "0")
        .env("CARGO_MANIFEST_DIR", &program.directory)
        .env("SWARM_PACKAGES", dist::of_tests())
        .env("SWARM_AGENT", &binaries.agent)
        .env("SWARM_MANAGER", &binaries.manager);
    if let Ok((_release, previous)) = previous_release::locate() {
        test.env("SWARM_PREVIOUS_AGENT", previous.agent)
            .env("SWARM_PREVIOUS_MANAGER", previous.manager);
    }
    test
}

/// Runs a test binary to its end, shows its output and counts its tests. Lines are shown as they
/// come only while no other binary runs that would mix them with its own. A run that fails without
/// a failed test (it crashed) counts as one failure.
pub(super) fn counted(
    command: &mut Command,
    title: &str,
    concurrency: &Concurrency,
) -> anyhow::Result<Count> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {}", process::shown(command)))?;
    let output = child.stdout.take().context("the output was asked for")?;
    let mut count = Count::default();
    let mut text = format!("     Running {title}\n");
    for line in BufReader::new(output).lines() {
        let line = line?;
        count.read(&line);
        text.push_str(&line);
        text.push('\n');
        if concurrency.programs == 1 && !concurrency.in_background {
            print!("{text}");
            text.clear();
        }
    }
    if concurrency.in_background {
        count.text = text;
    } else {
        print!("{text}");
    }
    if !child.wait()?.success() && count.failed == 0 {
        count.failed = 1;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_binaries_are_selected_by_name_and_an_unknown_name_is_an_error() {
        let all = ["tests/a.rs", "tests/b/main.rs", "tests/c.rs"].map(|source| TestBinary {
            executable: PathBuf::new(),
            source: source.into(),
            directory: PathBuf::new(),
        });
        assert_eq!(named(&all, &["b", "a"]).unwrap(), [&all[0], &all[1]]);
        let error = named(&all, &["a", "main"]).unwrap_err();
        assert_eq!(error.to_string(), "there is no test binary main");
    }

    #[test]
    fn a_crate_that_was_compiled_is_named_and_one_that_was_found_is_not() {
        let message =
            r#"{"reason":"compiler-artifact","package_id":"path+file:///w/a#0.1.0","fresh":false}"#;
        assert_eq!(compiled(message), Some("path+file:///w/a#0.1.0"));
        assert_eq!(compiled(&message.replace("false", "true")), None);
        assert_eq!(
            compiled(r#"{"reason":"build-finished","success":true}"#),
            None
        );
    }

    #[test]
    fn only_messages_about_test_binaries_name_one() {
        let test = r#"{"reason":"compiler-artifact","package_id":"path+file:///w/a#0.1.0","manifest_path":"/w/a/Cargo.toml","target":{"kind":["test"],"name":"t","src_path":"/w/a/tests/t.rs","test":true},"profile":{"opt_level":"0","test":true},"features":[],"filenames":["/t/t-1"],"executable":"/t/t-1","fresh":true}"#;
        let expected = TestBinary {
            executable: "/t/t-1".into(),
            source: "/w/a/tests/t.rs".into(),
            directory: "/w/a".into(),
        };
        assert_eq!(program(test), Some(expected));
        assert_eq!(
            program(&test.replace("\"0\",\"test\":true", "\"0\",\"test\":false")),
            None
        );
        assert_eq!(
            program(&test.replace("\"/t/t-1\",\"fresh", "null,\"fresh")),
            None
        );
        assert_eq!(
            program(r#"{"reason":"build-finished","success":true}"#),
            None
        );
    }
}
