//! A run of nextest and what is kept of it: the slowest tests are printed, and the JUnit report and
//! the logs of failed tests stay in `target/test-results`.

use std::{cmp::Reverse, fs, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context as _, ensure};

use super::nextest::TestId;
use crate::{phase::phase, process, workspace};

/// Where nextest writes its report, as `.config/nextest.toml` asks.
const JUNIT: &str = "target/nextest/default/junit.xml";
const SLOWEST: usize = 10;

/// The result of one test.
#[derive(Debug, PartialEq)]
pub(super) struct Outcome {
    pub(super) test: TestId,
    pub(super) duration: Duration,
    pub(super) has_passed: bool,
}

#[derive(Debug)]
pub(super) struct Run {
    /// The slowest first.
    pub(super) outcomes: Vec<Outcome>,
    pub(super) has_passed: bool,
}

fn directory() -> PathBuf {
    workspace::target().join("test-results")
}

/// Removes the results of the last command.
pub(super) fn clear() -> anyhow::Result<()> {
    if directory().exists() {
        fs::remove_dir_all(directory())?;
    }
    Ok(())
}

pub(super) fn run(kind: &str, nextest: &mut Command) -> anyhow::Result<Run> {
    let (junit, kept) = (workspace::root().join(JUNIT), directory().join(kind));
    fs::create_dir_all(&kept)?;
    if junit.exists() {
        fs::remove_file(&junit)?;
    }
    // Every lab saves its logs there when it is taken down, because it cannot know the verdict.
    nextest.env("SWARM_TEST_LOGS", &kept);
    let status = phase(&format!("tests of {kind}"), || {
        let status = process::status(nextest)?;
        ensure!(status.success(), "nextest has ended with {status}");
        Ok(())
    });
    let text = match fs::read_to_string(&junit) {
        Ok(text) => text,
        Err(error) => return Err(status.err().unwrap_or_else(|| error.into())),
    };
    fs::write(kept.join("junit.xml"), &text)?;
    let mut outcomes = parse(&text).context("cannot read nextest's JUnit report")?;
    outcomes.sort_by_key(|it| Reverse(it.duration));
    if !outcomes.is_empty() {
        println!("The slowest tests of {kind}:");
    }
    for Outcome { test, duration, .. } in outcomes.iter().take(SLOWEST) {
        println!("  {:>6.1} s  {test}", duration.as_secs_f64());
    }
    for outcome in &outcomes {
        let logs = kept.join(&outcome.test.name);
        if logs.exists() && outcome.has_passed {
            fs::remove_dir_all(&logs)?;
        } else if logs.exists() {
            println!("Logs and drop counters of a failure: {}", logs.display());
        }
    }
    Ok(Run {
        outcomes,
        has_passed: status.is_ok(),
    })
}

/// The output of tests is escaped in the report, so every `<` begins a tag.
fn parse(junit: &str) -> Option<Vec<Outcome>> {
    let outcome = |case: &str| {
        let (tag, content) = case.split_once('>')?;
        let attribute = |name: &str| tag.split_once(&format!(" {name}=\""))?.1.split('"').next();
        let test = TestId {
            binary: attribute("classname")?.to_owned(),
            name: attribute("name")?.to_owned(),
        };
        Some(Outcome {
            test,
            duration: Duration::try_from_secs_f64(attribute("time")?.parse().ok()?).ok()?,
            has_passed: !content.contains("<failure") && !content.contains("<error"),
        })
    };
    junit.split("<testcase").skip(1).map(outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_gives_each_tests_duration_and_verdict() {
        let junit = r#"<testsuites name="nextest-run" time="9.0"><testsuite name="a::b" errors="0">
            <testcase name="m::passes" classname="a::b" timestamp="2026" time="1.500">
            </testcase>
            <testcase name="fails" classname="a" time="0.250">
                <failure type="test failure">&lt;testcase name="quoted"&gt;</failure>
            </testcase></testsuite></testsuites>"#;
        let line = |it: &Outcome| format!("{} {:?} {}", it.test, it.duration, it.has_passed);
        let lines: Vec<_> = parse(junit).unwrap().iter().map(line).collect();
        assert_eq!(lines, ["a::b m::passes 1.5s true", "a fails 250ms false"]);
        assert_eq!(parse(r#"<testcase name="no time">"#), None);
    }
}
