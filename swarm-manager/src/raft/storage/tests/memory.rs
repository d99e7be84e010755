//! How much memory a manager needs for its state on disk. Such a test runs in a process of its own,
//! because other tests need memory, too.

use std::{env, fs, process::Command};

use super::fixture::fill;
use crate::raft::storage::StateDb;

/// Runs one test of this binary alone, with a variable that signals this to it. Returns what it
/// printed.
pub(crate) fn alone(test: &str, variable: &str, value: &str) -> String {
    let run = Command::new(env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(variable, value)
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&run.stderr).into_owned();
    let result = String::from_utf8_lossy(&run.stdout);
    assert!(result.contains("1 passed"), "{result}{printed}");
    printed
}

/// Peak memory use of this process since its start, or since 5 was written to `clear_refs`.
///
/// The pages of the executable are left out. The kernel maps as many around a page fault as the
/// page cache happens to have, so their number differs by megabytes from run to run.
pub(crate) fn peak_kilobytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let field = |name: &str| -> u64 {
        let line = status.lines().find(|line| line.starts_with(name));
        let digits: String = line.unwrap().chars().filter(char::is_ascii_digit).collect();
        digits.parse().unwrap()
    };
    field("VmHWM") - field("RssFile")
}

const ALONE: &str = "SWARM_MEASURES_DATABASE";

#[test]
fn a_large_database_does_not_stay_in_memory() {
    alone("raft::storage::tests::memory::measured", ALONE, "1");
}

#[test]
fn measured() {
    if env::var_os(ALONE).is_none() {
        return; // only runs as a child process of the test above
    }
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path());
    let database = StateDb::open(dir.path()).unwrap();
    let value = "x".repeat(512 << 10);
    let before = peak_kilobytes();
    for number in 0..128 {
        database.put_meta(&format!("{number}"), &value).unwrap();
    }
    let grown = peak_kilobytes().saturating_sub(before);
    assert!(
        grown < 32 << 10,
        "64 MiB on disk need {grown} KiB of memory"
    );
}
