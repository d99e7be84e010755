//! The summary of a test run: passed and failed tests and the time of each kind, and the tests that
//! took longest.

use std::{mem, time::Duration};

use anyhow::bail;

use crate::phase::timed;

/// How many of the slowest tests are named.
const SLOWEST: usize = 10;

/// The result of running tests.
#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct Count {
    pub(super) passed: u64,
    pub(super) failed: u64,
    pub(super) ignored: u64,
    /// Seconds and name of each test.
    pub(super) times: Vec<(f64, String)>,
    /// What is still to be shown.
    pub(super) text: String,
}

impl Count {
    pub(super) fn add(&mut self, more: Self) {
        self.passed += more.passed;
        self.failed += more.failed;
        self.ignored += more.ignored;
        self.times.extend(more.times);
        self.text.push_str(&more.text);
    }

    /// Reads a line that a test binary prints.
    pub(super) fn read(&mut self, line: &str) {
        if let Some(time) = test_time(line) {
            self.times.push(time);
        } else if let Some(counts) = line.strip_prefix("test result: ") {
            for part in counts.split(['.', ';']) {
                let Some((number, what)) = part.trim().split_once(' ') else {
                    continue;
                };
                let number = number.parse().unwrap_or(0);
                match what {
                    "passed" => self.passed += number,
                    "failed" => self.failed += number,
                    "ignored" => self.ignored += number,
                    _ => {}
                }
            }
        }
    }
}

/// Reads `test some::name ... ok <1.234s>`.
fn test_time(line: &str) -> Option<(f64, String)> {
    let (name, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let (_, time) = outcome.strip_suffix("s>")?.rsplit_once('<')?;
    Some((time.parse().ok()?, name.to_owned()))
}

/// The rows of the closing table.
#[derive(Debug, Default)]
pub(super) struct Report {
    rows: Vec<(&'static str, Option<Count>, Duration)>,
}

impl Report {
    /// Does what comes before the tests.
    pub(super) fn phase<T>(
        &mut self,
        name: &'static str,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let (done, time) = timed(name, work)?;
        self.rows.push((name, None, time));
        Ok(done)
    }

    /// Runs the tests of one kind.
    pub(super) fn kind(
        &mut self,
        name: &'static str,
        tests: impl FnOnce() -> anyhow::Result<Count>,
    ) -> anyhow::Result<()> {
        println!("\n== {name} ==");
        let (mut count, time) = timed(name, tests)?;
        print!("{}", mem::take(&mut count.text));
        self.rows.push((name, Some(count), time));
        Ok(())
    }

    /// Prints everything; fails if a test did.
    pub(super) fn close(self) -> anyhow::Result<()> {
        println!("\nkind    passed  failed  seconds");
        let mut total = Count::default();
        for (name, count, time) in self.rows {
            println!("{}", row(name, count.as_ref(), time));
            total.add(count.unwrap_or_default());
        }
        total.times.sort_by(|one, other| other.0.total_cmp(&one.0));
        println!("\nslowest tests, in seconds");
        for (time, name) in total.times.iter().take(SLOWEST) {
            println!("{time:>7.1}  {name}");
        }
        println!("\n{} passed, {} failed", total.passed, total.failed);
        if total.failed > 0 || total.ignored > 0 {
            bail!("{} failed, {} not run", total.failed, total.ignored);
        }
        Ok(())
    }
}

fn row(name: &str, count: Option<&Count>, time: Duration) -> String {
    let seconds = time.as_secs_f64();
    match count {
        None => format!("{name:<7} {:>6}  {:>6}  {seconds:>7.1}", "", ""),
        Some(Count { passed, failed, .. }) => {
            let again = if *failed > 0 {
                format!("  again: cargo xtask test {name}")
            } else {
                String::new()
            };
            format!("{name:<7} {passed:>6}  {failed:>6}  {seconds:>7.1}{again}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> Count {
        let mut count = Count::default();
        for line in lines {
            count.read(line);
        }
        count
    }

    #[test]
    fn closing_lines_of_test_binaries_are_counted_and_others_are_not() {
        let lines = [
            "running 3 tests",
            "test result_is_kept ... ok",
            "test result: FAILED. 12 passed; 3 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s",
            "test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s",
        ];
        let expected = Count {
            passed: 14,
            failed: 3,
            ignored: 1,
            ..Count::default()
        };
        assert_eq!(read(&lines), expected);
    }

    #[test]
    fn times_of_tests_are_kept_whatever_their_outcome() {
        let lines = ["test a::b ... ok <1.500s>", "test c ... FAILED <0.250s>"];
        let expected = [(1.5, "a::b".to_owned()), (0.25, "c".to_owned())];
        assert_eq!(read(&lines).times, expected);
    }
}
