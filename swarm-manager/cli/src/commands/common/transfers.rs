//! Waits for the work on volumes' data, and shows the progress of backups and restores.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde::de::DeserializeOwned;
use swarm_api::swarm::extensions::off_site::{Backups, Job, PATH};

use crate::{
    app::App,
    error::CliError,
    flags::Matches,
    format::{escape, human},
    values::since,
};

const POLL: Duration = Duration::from_millis(200);
/// How many polls in a row may fail, as they do while the managers elect a leader.
const MAX_FAILED_POLLS: u32 = 150;
/// The least time between two lines about one step.
const LINE_INTERVAL: Duration = Duration::from_secs(3);

/// Returns the first state that `is_over` accepts. Meanwhile it prints the jobs of restores, or else
/// those of runs.
pub(crate) async fn watch(
    app: &mut App,
    of_restores: bool,
    is_over: impl Fn(&Backups) -> bool,
) -> Result<Backups, CliError> {
    let mut shown: BTreeMap<(String, String), (String, Instant)> = BTreeMap::new();
    loop {
        let backups: Backups = poll(app, PATH).await?;
        if is_over(&backups) {
            return Ok(backups);
        }
        for job in backups
            .jobs
            .iter()
            .filter(|it| it.restore == of_restores && !it.step.is_empty())
        {
            let (step, line) = ((job.node.clone(), job.step.clone()), line(job));
            let is_news =
                |last: &(String, Instant)| last.0 != line && last.1.elapsed() >= LINE_INTERVAL;
            if shown.get(&step).is_none_or(is_news) {
                app.say(escape::line(&line))?;
                shown.insert(step, (line, Instant::now()));
            }
        }
    }
}

pub(crate) fn line(job: &Job) -> String {
    let Job {
        node,
        step,
        warning,
        ..
    } = job;
    let (done, total) = (
        size(job.done_bytes.min(job.total_bytes)),
        size(job.total_bytes),
    );
    if !warning.is_empty() {
        format!("{node}: {step}: {warning}")
    } else if job.total_bytes > 0 {
        format!("{node}: {step}, {done} of {total}")
    } else {
        format!("{node}: {step}")
    }
}

/// A time in the user's zone, as `--at` takes it. It is rounded up, so that it selects its snapshot.
pub(crate) fn when(app: &App, stamp: Option<&str>) -> String {
    let at = stamp.and_then(|it| it.parse::<jiff::Timestamp>().ok());
    let at = at.and_then(|it| jiff::Timestamp::from_second(it.as_second() + 1).ok());
    let zoned = at.map(|it| it.to_zoned_datetime(app.terminal.zone.clone()));
    zoned.map_or_else(String::new, |it| {
        it.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()
    })
}

/// The value of `--at`, as the API takes it. Empty without the flag.
pub(crate) fn restore_time(app: &App, matches: &Matches) -> Result<String, CliError> {
    let Some(given) = matches.given_text("at") else {
        return Ok(String::new());
    };
    if given.is_empty() {
        return Err(CliError::refused("--at is empty"));
    }

    // A short number is an age without its unit, not a Unix time.
    let is_short_number = given.len() < 9 && given.bytes().all(|byte| byte.is_ascii_digit());
    let at = since::parse(given, app.now(), &app.terminal.zone);
    at.filter(|_| !is_short_number).ok_or_else(|| {
        CliError::refused(format!(
            "--at: {given:?} is neither a time like 2027-01-02T13:00 nor an age like 24h"
        ))
    })
}

pub(crate) fn size(bytes: u64) -> String {
    human::decimal_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// The object at a route after a short pause.
pub(crate) async fn poll<T: DeserializeOwned>(app: &App, route: &str) -> Result<T, CliError> {
    let mut failures = 0;
    loop {
        tokio::time::sleep(POLL).await;
        match app.client.get(route, &[]).await {
            Err(CliError::Daemon { status: 500.., .. }) if failures < MAX_FAILED_POLLS => {
                failures += 1;
            }
            result => return result,
        }
    }
}
