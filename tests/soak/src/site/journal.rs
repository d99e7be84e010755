//! The run's output and its failures. A failure does not end the run, so that one hour shows all.

use std::{
    fmt::Display,
    sync::{Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

static FAILURES: Mutex<Vec<String>> = Mutex::new(Vec::new());

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The time of day in UTC, as the daemons' logs have it.
fn clock() -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let [hour, minute, second] = [3600, 60, 1].map(|unit| now.as_secs() / unit);
    format!("{:02}:{:02}:{:02}", hour % 24, minute % 60, second % 60)
}

pub(super) fn note(text: impl Display) {
    println!("{} {text}", clock());
}

pub(super) fn fail(text: impl Display) {
    note(format_args!("FAILED: {text:#}"));
    lock(&FAILURES).push(format!("{} {text:#}", clock()));
}

/// Records an error as a failure.
pub(super) fn check<T>(result: anyhow::Result<T>) {
    if let Err(error) = result {
        fail(error);
    }
}

pub(super) fn verdict() -> anyhow::Result<()> {
    let failures = lock(&FAILURES);
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
