//! The labels `swarm.cron.*`, which make a job run on a schedule. `orchestrator::cron` acts on
//! them.

mod schedule;
#[cfg(test)]
mod tests;

use alloc::{format, string::String};
use core::time::Duration;

use jiff::tz::TimeZone;
use swarm_go::duration;

use crate::{
    time::Timestamp,
    types::{Labels, ServiceMode, ServiceSpec},
};
pub use schedule::{Schedule, show};

/// The start of every label of a cron job. The labels `swarm.cronjob.*` are another tool's.
pub const PREFIX: &str = "swarm.cron.";
/// The cron expression.
pub const SCHEDULE: &str = "swarm.cron.schedule";
/// The time zone of the expression.
pub const TIMEZONE: &str = "swarm.cron.timezone";
/// See [`Overlap`].
pub const OVERLAP: &str = "swarm.cron.overlap";
/// How late a run may start.
pub const DEADLINE: &str = "swarm.cron.deadline";
/// How long a run may take.
pub const TIMEOUT: &str = "swarm.cron.timeout";
/// Whether the schedule starts no runs.
pub const SUSPEND: &str = "swarm.cron.suspend";

const DEFAULT_DEADLINE: Duration = Duration::from_hours(1);

/// A label of a cron job is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("label {label}: {problem}")]
pub struct InvalidCron {
    label: String,
    problem: String,
}

/// What happens if a run is due while the last one is in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overlap {
    /// It waits, until its deadline at most.
    #[default]
    Forbid,
    /// The last one is stopped.
    Replace,
}

/// What the labels of a cron job say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// When it runs.
    pub schedule: Schedule,
    /// What happens if the last run is in progress.
    pub overlap: Overlap,
    /// How late a run may start.
    pub deadline: Duration,
    /// How long a run may take.
    pub timeout: Option<Duration>,
    /// Whether the schedule starts no runs.
    pub suspend: bool,
}

impl Settings {
    /// Reads every label that is there. `None` without a schedule.
    pub fn of(labels: &Labels) -> Result<Option<Self>, InvalidCron> {
        let expression = read(labels, SCHEDULE, |text| {
            schedule::expression(text).map_err(|why| format!("is not a schedule: {why}"))
        })?;
        let zone = read(labels, TIMEZONE, |text| {
            schedule::zone(text).ok_or_else(|| "is not a time zone like Europe/Berlin".into())
        })?;
        let overlap = read(labels, OVERLAP, |text| match text {
            "forbid" => Ok(Overlap::Forbid),
            "replace" => Ok(Overlap::Replace),
            _ => Err("is neither forbid nor replace".into()),
        })?;
        let deadline = read(labels, DEADLINE, duration)?;
        let timeout = read(labels, TIMEOUT, duration)?;
        let suspend = read(labels, SUSPEND, |text| match text {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err("is neither true nor false".into()),
        })?;
        Ok(expression.map(|expression| Self {
            schedule: Schedule {
                expression,
                zone: zone.unwrap_or(TimeZone::UTC),
            },
            overlap: overlap.unwrap_or_default(),
            deadline: deadline.unwrap_or(DEFAULT_DEADLINE),
            timeout,
            suspend: suspend.unwrap_or_default(),
        }))
    }
}

fn read<T>(
    labels: &Labels,
    label: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, InvalidCron> {
    let Some(text) = labels.get(label) else {
        return Ok(None);
    };
    let value = parse(text).map_err(|problem| InvalidCron {
        label: label.into(),
        problem: format!("{text:?} {problem}"),
    })?;
    Ok(Some(value))
}

fn duration(text: &str) -> Result<Duration, String> {
    let nanos = duration::parse(text).ok();
    let nanos = nanos.and_then(|nanos| u64::try_from(nanos).ok());
    let found = nanos.map(Duration::from_nanos);
    (found.filter(|found| found.as_secs() > 0))
        .ok_or_else(|| "is not a duration of at least a second, like 90s or 1h30m".into())
}

/// One of the labels of a cron job, if there is any.
pub fn any_label(labels: &Labels) -> Option<&str> {
    let mut names = labels.keys().map(String::as_str);
    names.find(|name| name.starts_with(PREFIX))
}

/// Refuses labels that would start no run.
pub fn check(spec: &ServiceSpec, now: Timestamp) -> Result<(), InvalidCron> {
    let labels = &spec.annotations.labels;
    let Some(label) = any_label(labels) else {
        return Ok(());
    };
    let (label, problem) = match Settings::of(labels)? {
        None => (label, format!("it has no effect without {SCHEDULE}")),
        Some(_) if !spec.mode.is_job() => (
            SCHEDULE,
            "only a job has a schedule: use the mode replicated-job or global-job".into(),
        ),
        Some(_) if has_no_tasks(spec.mode) => (
            SCHEDULE,
            format!(
                "a job without replicas runs nothing: give it some, and pause it with {SUSPEND}"
            ),
        ),
        Some(settings) if settings.schedule.after(now).is_none() => {
            let years = schedule::SEARCH_YEARS;
            let problem = format!("it never fires: no time in the next {years} years matches it");
            (SCHEDULE, problem)
        }
        Some(_) => return Ok(()),
    };
    let label = label.into();
    Err(InvalidCron { label, problem })
}

const fn has_no_tasks(mode: ServiceMode) -> bool {
    matches!(
        mode,
        ServiceMode::ReplicatedJob {
            max_concurrent: 0,
            ..
        } | ServiceMode::ReplicatedJob {
            total_completions: 0,
            ..
        }
    )
}
