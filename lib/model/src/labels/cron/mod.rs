//! The labels `swarm.cron.*`, which make a job run on a schedule. `orchestrator::cron` acts on
//! them.

mod expression;
mod schedule;
#[cfg(test)]
mod tests;

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use jiff::tz::TimeZone;
use swarm_go::value::{boolean, given};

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
            expression::parse(text).map_err(|why| format!("is not a schedule: {why}"))
        })?;
        let own_zone = expression.as_ref().and_then(|it| it.zone.as_ref());
        let zone = read(labels, TIMEZONE, |text| match expression::zone(text) {
            None => Err("is not a time zone like Europe/Berlin".into()),
            Some(zone) if own_zone.is_none_or(|own| *own == zone) => Ok(zone),
            Some(_) => Err(format!("is not the time zone that {SCHEDULE} names")),
        })?;
        let overlap = read(labels, OVERLAP, |text| match text {
            "forbid" => Ok(Overlap::Forbid),
            "replace" => Ok(Overlap::Replace),
            _ => Err("is neither forbid nor replace".into()),
        })?;
        let deadline = read(labels, DEADLINE, duration)?.flatten();
        let timeout = read(labels, TIMEOUT, duration)?.flatten();
        let suspend = read(labels, SUSPEND, |text| {
            (given(text).map_or(Some(false), boolean))
                .ok_or_else(|| "is neither true nor false".into())
        })?;
        Ok(expression.map(|expression| Self {
            schedule: Schedule {
                times: expression.times,
                zone: expression.zone.or(zone).unwrap_or(TimeZone::UTC),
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

fn duration(text: &str) -> Result<Option<Duration>, String> {
    let read = |text| {
        (super::node_wait::duration(text).filter(|found| found.as_secs() > 0))
            .ok_or_else(|| "is not a duration of at least a second, like 90s or 1h30m".into())
    };
    given(text).map(read).transpose()
}

/// One of the labels of a cron job, if there is any.
fn any_label(labels: &Labels) -> Option<&str> {
    let mut names = [SCHEDULE, TIMEZONE, OVERLAP, DEADLINE, TIMEOUT, SUSPEND].into_iter();
    names.find(|name| labels.contains_key(*name))
}

/// Refuses the schedule of a job if it would start no run.
pub fn check(spec: &ServiceSpec, now: Timestamp) -> Result<(), InvalidCron> {
    let problem = match Settings::of(&spec.annotations.labels)? {
        Some(_) if has_no_tasks(spec.mode) => format!(
            "a job without replicas runs nothing: give it some, and pause it with {SUSPEND}"
        ),
        Some(settings) if settings.schedule.after(now).is_none() => {
            let years = schedule::SEARCH_YEARS;
            format!("it never fires: no time in the next {years} years matches it")
        }
        Some(_) | None => return Ok(()),
    };
    let label = SCHEDULE.into();
    Err(InvalidCron { label, problem })
}

/// The warning about labels without effect, or about a schedule that has two usual meanings.
pub fn warning(spec: &ServiceSpec, now: Timestamp) -> Option<String> {
    let labels = &spec.annotations.labels;
    let label = any_label(labels)?;
    let Some(Settings { schedule, .. }) = Settings::of(labels).ok()? else {
        return Some(format!("label {label} has no effect without {SCHEDULE}"));
    };
    if !spec.mode.is_job() {
        return Some(format!(
            "label {SCHEDULE} has no effect, because only a job has a schedule: use the mode replicated-job or global-job"
        ));
    }
    let is_ambiguous = expression::parse(labels.get(SCHEDULE)?).ok()?.is_ambiguous;
    is_ambiguous.then(|| {
        let runs = core::iter::successors(schedule.after(now), |at| schedule.after(*at));
        let runs = runs.take(3).map(show).collect::<Vec<_>>().join(", ");
        format!(
            "label {SCHEDULE}: Debian's cron and swarm-cronjob read this schedule differently. It runs when the day or the weekday matches, next at {runs}. Put + before the weekday to require both"
        )
    })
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
