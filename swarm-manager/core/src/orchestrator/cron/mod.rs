//! Cron jobs: when a run begins and when it is over. A run is one iteration of the job. Its instant
//! and the new iteration are one write, so a later leader neither repeats nor loses it.
//!
//! Of all instants that have passed, only the latest can run: if it has not been started, and its
//! deadline is not over.
//!
//! | module | subject |
//! |---|---|
//! | `requests` | what `create`, `update` and `rollback` do |
//! | `run` | the tasks of the runs |
//! | `started` | which instants have been started |
//! | `timers` | when the leader decides again |

mod requests;
mod run;
mod started;
mod timers;

use alloc::{format, string::String};
use core::time::Duration;

use swarm_go::duration;
use swarm_model::{
    id::ServiceId,
    labels::cron::{Overlap, Settings, show},
    store::Draft,
    time::Timestamp,
    types::{Controller, CronRun, CronStatus, Decision, JobStatus, RunState, Service, Version},
};

pub(crate) use requests::{on_create, on_update};
pub(super) use run::{Progress, clear_the_way, progress};
pub(crate) use timers::CronTimers;

/// How long a run of which no node has a task may delay the next one.
const PLACEMENT_TIMEOUT: Duration = Duration::from_mins(5);
/// When a schedule without a next instant is searched again.
const NEXT_SEARCH: Duration = Duration::from_hours(24);

/// Ends and begins the runs of a service, if it is a cron job. The orchestrator then sees to their
/// tasks.
pub(crate) fn drive(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    timers: &mut CronTimers,
    uptime: Duration,
) {
    let stored = draft.service(id).filter(|service| service.cron.is_some());
    let Some((stored, mut settings)) =
        stored.and_then(|it| Some((it, requests::settings(&it.spec)?)))
    else {
        timers.forget_run(id);
        return timers.set_alarm(id, None);
    };
    let is_recovered = draft.cluster().is_some_and(|it| it.recovery().is_some());
    settings.suspend |= is_recovered;
    let running = stored.cron.as_ref().and_then(CronStatus::running);
    let progress = running.map(|_| progress(draft, stored));
    let is_held =
        (stored.start_hold.is_some() || is_recovered) && progress != Some(Progress::Active);
    let is_timed_out =
        if let Some(job) = stored.job_status.filter(|_| running.is_some() && !is_held) {
            timers.measure(id, job.iteration, settings.timeout, uptime)
        } else {
            timers.forget_run(id);
            false
        };
    let mut turn = Turn {
        service: stored.clone(),
        settings: &settings,
        progress,
        now: draft.now(),
    };
    turn.end_run_if_over(is_timed_out);
    timers.set_alarm(id, turn.follow_schedule());
    if turn.service.cron != stored.cron || turn.service.decisions != stored.decisions {
        draft.put_service(turn.service);
    }
}

/// One decision about a cron job.
struct Turn<'s> {
    service: Service,
    settings: &'s Settings,
    /// `None` if no run was in progress.
    progress: Option<Progress>,
    now: Timestamp,
}

impl Turn<'_> {
    fn status(&mut self) -> &mut CronStatus {
        self.service.cron.get_or_insert_default()
    }

    fn end_run_if_over(&mut self, is_timed_out: bool) {
        let (now, by) = (self.now, Controller::Cron);
        let Some((run, progress)) = self.status().running().zip(self.progress.as_ref()) else {
            return;
        };
        let name = name(run.scheduled_at);
        let (state, decision) = match progress {
            Progress::Succeeded => {
                let message = format!("{name} has succeeded");
                (RunState::Succeeded, Decision::done(by, "succeed", message))
            }
            Progress::Failed(task) => {
                let decision = Decision::failed(by, "fail", format!("{name} has failed"));
                let task = task.clone();
                (RunState::Failed, Decision { task, ..decision })
            }
            Progress::Active | Progress::Unplaced(_) if is_timed_out => {
                let timeout = go(self.settings.timeout.unwrap_or_default());
                let message = format!("stopped {name} at its timeout of {timeout}");
                (RunState::TimedOut, Decision::failed(by, "timeout", message))
            }
            Progress::Active | Progress::Unplaced(_) => return,
        };
        let status = self.status();
        status.last_run = Some(CronRun {
            ended_at: Some(now),
            state,
            ..run
        });
        if state == RunState::Succeeded {
            status.last_success = Some(now);
        }
        self.service.decide(now, decision);
    }

    /// Begins the run that is due, if it may. Returns when to decide again.
    fn follow_schedule(&mut self) -> Option<Timestamp> {
        let (now, settings) = (self.now, self.settings);
        let status = self.status();
        // The clock was ahead when the schedule was set.
        status.since = status.since.min(now);
        let was_delayed = core::mem::take(&mut status.delayed);
        let mut alarm = None;
        match self.due() {
            Some(at) if now.since(at) > settings.deadline => self.miss(at),
            Some(at) => alarm = self.begin_or_delay(at, was_delayed),
            None if was_delayed => {
                let message = "the delayed run is no longer due";
                let decision = Decision::done(Controller::Cron, "skip", message);
                self.service.settle(now, decision);
            }
            None => {}
        }
        let status = self.status();
        if settings.suspend {
            status.next_run = None;
            return None;
        }
        let next = started::next(&status.started, &settings.schedule, now);
        if !status.delayed {
            status.next_run = next;
        }
        let next = next.unwrap_or_else(|| now + NEXT_SEARCH);
        Some(alarm.map_or(next, |alarm| alarm.min(next)))
    }

    /// The latest instant, unless it has been dealt with.
    fn due(&self) -> Option<Timestamp> {
        let status = self.service.cron.as_ref()?;
        let at = self.settings.schedule.latest(self.now)?;
        let is_new = at > status.since && started::range_of(&status.started, at).is_none();
        // What a fast clock has missed can still run when the clock is corrected.
        let is_missed = status.missed == Some(at) && self.now.since(at) > self.settings.deadline;
        (is_new && !is_missed && !self.settings.suspend).then_some(at)
    }

    fn miss(&mut self, at: Timestamp) {
        self.status().missed = Some(at);
        let (name, deadline) = (name(Some(at)), go(self.settings.deadline));
        let message = format!("missed {name}: it could not start within {deadline}");
        let decision = Decision::done(Controller::Cron, "miss", message);
        self.service.decide(self.now, decision);
    }

    /// Returns when a delay ends at the latest.
    fn begin_or_delay(&mut self, at: Timestamp, was_delayed: bool) -> Option<Timestamp> {
        let (now, settings) = (self.now, self.settings);
        let obstacle = self.obstacle();
        let status = self.status();
        let Some((reason, end)) = obstacle else {
            let skipped = status.next_run.filter(|next| *next < at);
            started::add(&mut status.started, &settings.schedule, at);
            if let Some(first) = skipped {
                let (first, name) = (show(first), name(Some(at)));
                let message = format!("skipped the runs from {first} on: {name} takes their place");
                let decision = Decision::done(Controller::Cron, "skip", message);
                self.service.decide(now, decision);
            }
            begin_run(&mut self.service, Some(at), now);
            return None;
        };
        status.delayed = true;
        if !was_delayed {
            status.next_run = Some(at);
        }
        let decision = Decision::waiting(Controller::Cron, "delay", reason);
        self.service.decide(now, decision);
        let missed_at = at + settings.deadline + Duration::from_nanos(1);
        Some(end.map_or(missed_at, |end| end.min(missed_at)))
    }

    /// Why no run can begin, and when that ends by itself.
    fn obstacle(&self) -> Option<(String, Option<Timestamp>)> {
        if self.service.start_hold.is_some() {
            return Some(("the next run waits for the start order".into(), None));
        }
        let run = self.service.cron.as_ref()?.running()?;
        let end = match (self.settings.overlap, self.progress.as_ref()) {
            (Overlap::Replace, _) => return None,
            (Overlap::Forbid, Some(Progress::Unplaced(since))) => {
                let since = since.unwrap_or(run.started_at);
                Some(self.now.end_of_pause(since, PLACEMENT_TIMEOUT)?)
            }
            (Overlap::Forbid, _) => None,
        };
        let reason = format!("the next run waits for {} to end", name(run.scheduled_at));
        Some((reason, end))
    }
}

/// Begins a run, which takes the place of one in progress.
fn begin_run(service: &mut Service, scheduled_at: Option<Timestamp>, now: Timestamp) {
    let status = service.cron.get_or_insert_default();
    let replaced = status.running();
    status.previous_run = status.last_run;
    status.last_run = Some(CronRun {
        scheduled_at,
        started_at: now,
        spec_version: service.spec_version,
        ..CronRun::default()
    });
    service.job_status = service.job_status.map(|job| JobStatus {
        iteration: Version(job.iteration.0.saturating_add(1)),
        last_execution: now,
        is_rollback: false,
    });
    if let Some(run) = replaced {
        let message = format!("stopped {}: a new run replaces it", name(run.scheduled_at));
        service.decide(now, Decision::done(Controller::Cron, "replace", message));
    }
    let message = format!("started {}", name(scheduled_at));
    service.decide(now, Decision::done(Controller::Cron, "run", message));
}

/// A run in messages.
fn name(scheduled_at: Option<Timestamp>) -> String {
    let of_schedule = |at| format!("the run of {}", show(at));
    scheduled_at.map_or_else(|| "the manual run".into(), of_schedule)
}

fn go(duration: Duration) -> String {
    duration::format(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}
