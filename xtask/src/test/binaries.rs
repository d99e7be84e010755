//! Test programs: built by cargo, run here. Cargo runs one after the other, although most tests wait for other processes most of
//! their time.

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

/// A test program that cargo has built.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Program {
    executable: PathBuf,
    /// The file with its `main` or its tests.
    source: PathBuf,
    /// Tests run in the folder of their crate.
    folder: PathBuf,
}

impl Program {
    /// The name of its source file.
    pub(super) fn name(&self) -> &str {
        let stem = self.source.file_stem().and_then(|stem| stem.to_str());
        stem.unwrap_or_default()
    }

    pub(super) fn executable(&self) -> &Path {
        &self.executable
    }

    fn title(&self) -> String {
        let source = self.source.strip_prefix(workspace::root());
        source.unwrap_or(&self.source).display().to_string()
    }
}

/// How programs run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Way {
    /// Programs side by side.
    pub(super) programs: usize,
    /// Tests side by side in each.
    pub(super) tests: usize,
    /// While others run, whom they must not disturb.
    pub(super) aside: bool,
}

/// Builds the test programs of some crates. If the whole workspace `is_built`, they are there: a crate that cargo builds once more for some of
/// them costs every run its time.
pub(super) fn build(selection: &[&str], is_built: bool) -> anyhow::Result<Vec<Program>> {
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

/// Reads cargo's message about a built test program; `None` for any other message.
fn program(message: &str) -> Option<Program> {
    let text = |field: &str| {
        let (_, value) = message.split_once(&format!("\"{field}\":\""))?;
        value.split('"').next()
    };
    // The target says the same of every program that has tests, also when it was built without them.
    let (_, profile) = message.split_once("\"profile\":{")?;
    if !profile.split('}').next()?.contains("\"test\":true") {
        return None;
    }
    Some(Program {
        executable: text("executable")?.into(),
        source: text("src_path")?.into(),
        folder: Path::new(text("manifest_path")?).parent()?.to_owned(),
    })
}

/// Runs programs to their end.
pub(super) fn run(programs: &[Program], way: &Way, binaries: &Binaries) -> anyhow::Result<Count> {
    let libraries = process::output(process::command("rustc").args(["--print", "target-libdir"]))?;
    let queue = Mutex::new(programs.iter());
    let work = || {
        let mut count = Count::default();
        loop {
            let next = queue.lock().unwrap_or_else(PoisonError::into_inner).next();
            let Some(program) = next else {
                return anyhow::Ok(count);
            };
            let mut test = command(program, way, binaries);
            // Tests of a procedural macro are linked with Rust's shared libraries.
            test.env("LD_LIBRARY_PATH", libraries.trim());
            count.add(counted(&mut test, &program.title(), way)?);
        }
    };
    let mut total = Count::default();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..way.programs).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            total.add(process::joined(worker)?);
        }
        Ok(total)
    })
}

pub(super) fn command(program: &Program, way: &Way, binaries: &Binaries) -> Command {
    let start = if way.aside {
        process::patient
    } else {
        process::command
    };
    let mut test = start(&program.executable);
    test.current_dir(&program.folder)
        .arg(format!("--test-threads={}", way.tests))
        // Test programs of a stable compiler report times only when they take it for an unstable one.
        .args(["-Zunstable-options", "--report-time"])
        .env("RUSTC_BOOTSTRAP", "1")
        .env("RUST_LIB_BACKTRACE", "0")
        .env("CARGO_MANIFEST_DIR", &program.folder)
        .env("SWARM_PACKAGES", dist::of_tests())
        .env("SWARM_AGENT", &binaries.agent)
        .env("SWARM_MANAGER", &binaries.manager);
    if let Ok((_release, previous)) = previous_release::programs() {
        test.env("SWARM_PREVIOUS_AGENT", previous.agent)
            .env("SWARM_PREVIOUS_MANAGER", previous.manager);
    }
    test
}

/// Runs a test program to its end, shows its output and counts its tests. Lines are shown as they come only while no other program runs
/// that would mix them with its own. A run that fails without a failed test (it crashed) counts as one failure.
pub(super) fn counted(command: &mut Command, title: &str, way: &Way) -> anyhow::Result<Count> {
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
        if way.programs == 1 && !way.aside {
            print!("{text}");
            text.clear();
        }
    }
    if way.aside {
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
    fn only_messages_about_test_programs_name_one() {
        let test = r#"{"reason":"compiler-artifact","package_id":"path+file:///w/a#0.1.0","manifest_path":"/w/a/Cargo.toml","target":{"kind":["test"],"name":"t","src_path":"/w/a/tests/t.rs","test":true},"profile":{"opt_level":"0","test":true},"features":[],"filenames":["/t/t-1"],"executable":"/t/t-1","fresh":true}"#;
        let expected = Program {
            executable: "/t/t-1".into(),
            source: "/w/a/tests/t.rs".into(),
            folder: "/w/a".into(),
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
