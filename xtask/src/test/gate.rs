//! The gate's list of tests on whole hosts, and the budget for all its tests. The check adds up
//! recorded durations, so a slow machine cannot fail it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
};

use anyhow::{Context as _, ensure};

use super::{
    nextest::{TestId, Tests},
    report::Outcome,
};
use crate::workspace;

const HOSTS: &str = ".config/gate/hosts.txt";
const DURATIONS: &str = ".config/gate/durations.txt";
const HOSTS_BINARY: &str = "swarm-tests-netns::hosts";

/// The limit of the sum. Up to four tests run at a time on two cores.
const BUDGET_SECONDS: f64 = 3000.0;
/// The cost of a unit test without a record.
const UNIT_TEST_SECONDS: f64 = 0.05;
/// A unit test gets a record from this duration on.
const SLOW_UNIT_TEST_SECONDS: f64 = 0.5;

/// Seconds, by test.
type Durations = BTreeMap<TestId, f64>;

fn read(file: &str) -> anyhow::Result<String> {
    fs::read_to_string(workspace::root().join(file)).context(file.to_owned())
}

fn entries(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn listed(text: &str) -> BTreeSet<TestId> {
    let test = |name: &str| TestId {
        binary: HOSTS_BINARY.to_owned(),
        name: name.to_owned(),
    };
    entries(text).map(test).collect()
}

/// nextest's filterset of the list.
pub(super) fn filter() -> anyhow::Result<String> {
    let names = listed(&read(HOSTS)?).into_iter();
    let names: Vec<_> = names.map(|it| format!("test(={})", it.name)).collect();
    let names = names.join(" | ");
    Ok(format!("binary_id(={HOSTS_BINARY}) & ({names})"))
}

/// The tests of nextest's default filter and of the list.
fn tests_of_gate(built: &Tests) -> anyhow::Result<BTreeSet<TestId>> {
    let (main, others) = (built.matching("default()")?, built.matching(&filter()?)?);
    join(main, &others, &listed(&read(HOSTS)?))
}

fn join(
    mut main: BTreeSet<TestId>,
    existing: &BTreeSet<TestId>,
    listed: &BTreeSet<TestId>,
) -> anyhow::Result<BTreeSet<TestId>> {
    for test in listed {
        let name = &test.name;
        ensure!(existing.contains(test), "{HOSTS}: there is no test {name}");
        ensure!(
            main.insert(test.clone()),
            "{HOSTS}: {name} is in the default filter"
        );
    }
    Ok(main)
}

fn parse(text: &str) -> anyhow::Result<Durations> {
    let entry = |line: &str| {
        let mut words = line.split_whitespace();
        let seconds = words.next()?.parse().ok().filter(|it: &f64| *it >= 0.0)?;
        let (binary, name) = (words.next()?.to_owned(), words.next()?.to_owned());
        Some((TestId { binary, name }, seconds))
    };
    let invalid = |line| format!("{DURATIONS}: {line:?} is not SECONDS BINARY TEST");
    let all = entries(text).map(|line| entry(line).with_context(|| invalid(line)));
    all.collect()
}

/// Whether a test is inside a library or a binary. Those that start processes are mostly not.
fn is_unit_test(test: &TestId) -> bool {
    !test.binary.contains("::") || test.binary.contains("::bin/")
}

/// Fails if a test has no record, or if the sum passes the budget.
pub(super) fn check(built: &Tests) -> anyhow::Result<()> {
    let tests = tests_of_gate(built)?;
    let sum = within(BUDGET_SECONDS, &tests, &parse(&read(DURATIONS)?)?)?;
    let count = tests.len();
    println!("The gate's {count} tests are recorded with {sum:.0} of {BUDGET_SECONDS} s.");
    Ok(())
}

fn within(budget: f64, tests: &BTreeSet<TestId>, recorded: &Durations) -> anyhow::Result<f64> {
    let (mut sum, mut missing) = (0.0, String::new());
    for test in tests {
        match recorded.get(test) {
            Some(seconds) => sum += seconds,
            None if is_unit_test(test) => sum += UNIT_TEST_SECONDS,
            None => write!(missing, " {}", test.name)?,
        }
    }
    ensure!(
        missing.is_empty(),
        "tests of the gate have no recorded duration: cargo xtask test main gate --record --{missing}"
    );
    ensure!(
        sum <= budget,
        "the gate's tests take {sum:.0} s by {DURATIONS}, and its budget is {budget} s: move a test to the release tier, in {HOSTS} or .config/nextest.toml"
    );
    Ok(sum)
}

/// Replaces the records of the tests that have passed, and drops those of tests outside the gate.
pub(super) fn record(built: &Tests, outcomes: &[Outcome]) -> anyhow::Result<()> {
    let recorded = updated(parse(&read(DURATIONS)?)?, outcomes, &tests_of_gate(built)?);
    let mut text = String::from(
        "# Seconds on two cores. `cargo xtask test main gate --record` writes this file.\n",
    );
    for (test, seconds) in recorded {
        writeln!(text, "{seconds:.1} {test}")?;
    }
    Ok(fs::write(workspace::root().join(DURATIONS), text)?)
}

fn updated(mut recorded: Durations, outcomes: &[Outcome], tests: &BTreeSet<TestId>) -> Durations {
    let passed = outcomes.iter().filter(|it| it.has_passed);
    recorded.extend(passed.map(|it| (it.test.clone(), it.duration.as_secs_f64())));
    recorded.retain(|test, seconds| {
        tests.contains(test) && (!is_unit_test(test) || *seconds >= SLOW_UNIT_TEST_SECONDS)
    });
    recorded
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn tests(lines: &str) -> BTreeSet<TestId> {
        parse(lines).unwrap().into_keys().collect()
    }

    #[test]
    fn a_new_test_needs_a_record_and_room_in_the_budget() {
        let recorded = parse("# a comment\n6 a::hosts old\n2 a slow\n90 a::hosts gone").unwrap();
        let verdict = |budget, lines| match within(budget, &tests(lines), &recorded) {
            Ok(sum) => format!("{sum:.2}"),
            Err(error) => error.to_string(),
        };
        let gate = "0 a::hosts old\n0 a slow\n0 a quick\n0 a::bin/a quick";
        assert_eq!(verdict(9.0, gate), "8.10");
        assert!(verdict(8.0, gate).contains("move a test to the release tier"));
        assert!(verdict(9.0, "0 a::hosts new").ends_with("--record -- new"));
    }

    #[test]
    fn a_listed_test_must_exist_and_be_outside_the_default_filter() {
        let (one, none) = (listed("# data\none"), BTreeSet::new());
        let error = |main, existing| join(main, existing, &one).unwrap_err().to_string();
        assert!(error(none.clone(), &none).ends_with("there is no test one"));
        assert!(error(one.clone(), &one).ends_with("one is in the default filter"));
        assert_eq!(join(none.clone(), &one, &one).unwrap(), one);
    }

    #[test]
    fn recording_changes_only_what_has_passed_and_drops_what_has_left() {
        let before = parse("1 a::t failed\n2 a::t other\n3 a::t gone\n4 a faster").unwrap();
        let outcome = |line, millis, has_passed| Outcome {
            test: tests(line).pop_first().unwrap(),
            duration: Duration::from_millis(millis),
            has_passed,
        };
        let outcomes = [
            outcome("0 a::t failed", 9000, false),
            outcome("0 a::t new", 250, true),
            outcome("0 a faster", 250, true),
        ];
        let gate = tests("0 a::t failed\n0 a::t other\n0 a::t new\n0 a faster");
        let after = parse("1 a::t failed\n2 a::t other\n0.25 a::t new").unwrap();
        assert_eq!(updated(before, &outcomes, &gate), after);
    }

    #[test]
    fn a_damaged_record_is_named() {
        for line in ["fast a::t one", "-1 a::t one", "NaN a::t one", "1 one"] {
            assert!(parse(line).unwrap_err().to_string().contains(line));
        }
    }
}
