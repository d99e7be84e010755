//! Prints each step with its time, and collects the failures for the end of the run.

use std::{cell::RefCell, process::ExitCode, time::Instant};

/// A step has failed that the rest of its scenario needs. The report has the reason.
#[derive(Debug)]
pub(crate) struct Aborted;

#[derive(Debug)]
pub(crate) struct Report {
    start: Instant,
    failures: RefCell<Vec<String>>,
    /// Each scenario that has ended: its name, whether it passed, and its seconds.
    results: RefCell<Vec<(String, bool, f64)>>,
}

impl Report {
    pub(crate) fn new() -> Self {
        Self {
            start: Instant::now(),
            failures: RefCell::default(),
            results: RefCell::default(),
        }
    }

    /// Runs a scenario; whether all of its steps and checks passed.
    pub(crate) fn scenario(&self, name: &str, work: impl FnOnce() -> Result<(), Aborted>) -> bool {
        println!("\n== {name}");
        let (start, earlier) = (Instant::now(), self.failures.borrow().len());
        if work().is_err() {
            println!("the rest of `{name}` is not run");
        }
        let mut failures = self.failures.borrow_mut();
        for failure in &mut failures[earlier..] {
            *failure = format!("{name}: {failure}");
        }
        let passed = failures.len() == earlier;
        let result = (name.to_owned(), passed, start.elapsed().as_secs_f64());
        self.results.borrow_mut().push(result);
        passed
    }

    /// Does something without which the scenario cannot go on.
    pub(crate) fn step<T>(
        &self,
        name: &str,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> Result<T, Aborted> {
        self.timed(name, work).ok_or(Aborted)
    }

    /// Checks something; the scenario goes on after a failure.
    pub(crate) fn check(&self, name: &str, work: impl FnOnce() -> anyhow::Result<()>) {
        self.timed(name, work);
    }

    fn timed<T>(&self, name: &str, work: impl FnOnce() -> anyhow::Result<T>) -> Option<T> {
        let start = Instant::now();
        let result = work();
        let (at, took) = (self.start.elapsed().as_secs(), start.elapsed());
        let verdict = if result.is_ok() { "ok" } else { "FAILED" };
        let (minutes, seconds, took) = (at / 60, at % 60, took.as_secs_f64());
        println!("{minutes:>2}:{seconds:02} {took:>6.1} s  {verdict:<6} {name}");
        if let Err(error) = &result {
            let reason = format!("{error:#}");
            note(&reason);
            let failure = format!("{name}\n{}", indented(&reason));
            self.failures.borrow_mut().push(failure);
        }
        result.ok()
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.borrow().is_empty()
    }

    /// Lists the failures, and the scenarios as a test binary would: xtask reads these lines.
    pub(crate) fn close(self) -> ExitCode {
        let (failures, results) = (self.failures.into_inner(), self.results.into_inner());
        println!();
        for failure in &failures {
            println!("FAILED {failure}\n");
        }
        let verdict = |passed| if passed { "ok" } else { "FAILED" };
        for (name, passed, seconds) in &results {
            println!("test {name} ... {} <{seconds:.1}s>", verdict(*passed));
        }
        let passed = results.iter().filter(|result| result.1).count();
        let (failed, verdict) = (results.len() - passed, verdict(failures.is_empty()));
        let seconds = self.start.elapsed().as_secs();
        println!("test result: {verdict}. {passed} passed; {failed} failed; took {seconds} s");
        ExitCode::from(u8::from(!failures.is_empty()))
    }
}

/// Prints a measurement or a command's output between the steps.
pub(crate) fn note(text: &str) {
    println!("{}", indented(text));
}

fn indented(text: &str) -> String {
    let lines: Vec<_> = text.lines().map(|line| format!("      | {line}")).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn a_failed_check_fails_its_scenario_and_a_failed_step_ends_it() {
        let report = Report::new();
        let passed = report.scenario("one", || {
            report.check("check", || bail!("no"));
            report.step::<()>("step", || bail!("no"))?;
            report.step("not run", || bail!("no"))
        });
        assert!(!passed);
        assert!(report.scenario("two", || report.step("step", || Ok(()))));
        let expected = ["one: check\n      | no", "one: step\n      | no"];
        assert_eq!(*report.failures.borrow(), expected);
        assert_eq!(report.close(), ExitCode::FAILURE);
    }
}
