//! A cron job runs for the latest instant of its schedule, within the deadline and at most once, or
//! because it was forced. A deployment runs nothing, a suspended job does not run, and runs do not
//! overlap. The instants are the scenario's own numbers, not those of the product's parser.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use swarm_model::{
    labels::cron::{OVERLAP, SUSPEND},
    time::Timestamp,
    types::{Service, Task, TaskState, Version},
};

use super::{
    Count,
    commit::{Commit, decided_at},
};

/// A run that begins later than this after its instant has made up for an outage.
const LATE: Duration = Duration::from_secs(2);
/// A run waits at least this long for the end of a task that was stopped, by the leader's clock.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// When a job is to run, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Instants {
    /// At the multiples of this number.
    Every(u64),
    /// At this instant alone, within the hours that the scenario lasts.
    Once(u64),
}

impl Instants {
    fn latest(self, now: Timestamp) -> Option<Timestamp> {
        let now = now.since(Timestamp(0)).as_secs();
        match self {
            Self::Every(period) => Some(at(now - now % period)),
            Self::Once(instant) => (instant <= now).then(|| at(instant)),
        }
    }
}

/// The moment so many seconds after the Unix epoch.
pub(crate) fn at(seconds: u64) -> Timestamp {
    Timestamp(0) + Duration::from_secs(seconds)
}

#[derive(Debug)]
struct Job {
    instants: Instants,
    deadline: Duration,
    /// The instants that have run.
    ran: BTreeSet<Timestamp>,
    /// The iterations that are runs.
    iterations: BTreeSet<u64>,
    /// The highest `force_update` so far.
    forced: u64,
    /// The earliest time that a leader's clock has shown since the job was created or resumed.
    active_since: Timestamp,
}

/// The cron jobs, by name.
#[derive(Debug, Default)]
pub(crate) struct Runs(BTreeMap<String, Job>);

impl Runs {
    /// Announces a job before it is created.
    pub(crate) fn expect(&mut self, name: &str, instants: Instants, deadline: Duration) {
        let job = Job {
            instants,
            deadline,
            ran: BTreeSet::new(),
            iterations: BTreeSet::new(),
            forced: 0,
            active_since: Timestamp(0),
        };
        self.0.insert(name.to_owned(), job);
    }

    pub(super) fn check(&mut self, commit: Commit<'_>, count: Count<'_>) -> Result<(), String> {
        for job in self.0.values_mut() {
            job.active_since = job.active_since.min(commit.now);
        }
        for (old, new) in commit.services() {
            let name = &new.spec.annotations.name;
            if let Some(job) = self.0.get_mut(name) {
                let verdict = job.check(commit, old, new, count);
                verdict.map_err(|problem| format!("cron job {name} {problem}"))?;
            }
        }
        for task in commit.new_tasks() {
            let name = &task.service_annotations.name;
            if let Some(job) = self.0.get(name) {
                let verdict = job.check_task(commit, task);
                verdict.map_err(|problem| format!("cron job {name} {problem}"))?;
            }
        }
        Ok(())
    }

    /// Checks that a job has run for each of its instants after `from` and up to `to`.
    pub(crate) fn check_none_lost(
        &self,
        name: &str,
        from: Timestamp,
        to: Timestamp,
    ) -> Result<(), String> {
        let job = self.0.get(name).ok_or("no such job")?;
        let earlier = |instant: &Timestamp| job.instants.latest(Timestamp(instant.0 - 1));
        let instants = std::iter::successors(job.instants.latest(to), earlier);
        let mut instants = instants.take_while(|instant| *instant > from);
        match instants.find(|instant| !job.ran.contains(instant)) {
            Some(lost) => Err(format!("cron job {name} has lost the run of {lost}")),
            None => Ok(()),
        }
    }
}

fn is_suspended(service: &Service) -> bool {
    let value = service.spec.annotations.labels.get(SUSPEND);
    value.is_some_and(|value| value == "true")
}

fn iteration(service: &Service) -> u64 {
    service.job_status.map_or(0, |job| job.iteration.0)
}

/// Whether the task runs on a node that has never lost it.
fn runs(commit: Commit<'_>, task: &Task) -> bool {
    task.status.state == TaskState::Running && !commit.outages.since(&task.node, decided_at(task))
}

/// Checks a service as it was before its schedule began a run.
fn check_overlap(commit: Commit<'_>, service: &Service, count: Count<'_>) -> Result<(), String> {
    let tasks = commit.store.tasks_of_service(&service.id);
    let mut tasks = tasks.filter_map(|task| commit.before(task));
    let current = Some(Version(iteration(service)));
    if !tasks.any(|task| task.job_iteration == current && runs(commit, task)) {
        return Ok(());
    }
    if !service.spec.annotations.labels.contains_key(OVERLAP) {
        return Err("replaces a run although it forbids overlap".to_owned());
    }
    count("replaced runs");
    Ok(())
}

impl Job {
    fn check(
        &mut self,
        commit: Commit<'_>,
        old: Option<&Service>,
        new: &Service,
        count: Count<'_>,
    ) -> Result<(), String> {
        if old.is_none_or(is_suspended) {
            self.active_since = commit.now;
        }
        let Some(old) = old else {
            return Ok(());
        };
        let is_forced = new.spec.task.force_update > self.forced;
        self.forced = self.forced.max(new.spec.task.force_update);
        let is_update = old.spec_version != new.spec_version;
        match (iteration(old) != iteration(new), is_forced, is_update) {
            (true, true, _) => count("forced runs"),
            (true, false, false) => {
                self.check_scheduled(new, commit.now, count)?;
                check_overlap(commit, old, count)?;
            }
            (true, false, true) => return Err("runs because it is deployed".to_owned()),
            (false, true, _) => return Err("does not run although it is forced".to_owned()),
            (false, false, true) => {
                count("deployments without a run");
                return Ok(());
            }
            (false, false, false) => return Ok(()),
        }
        if self.iterations.insert(iteration(new)) {
            Ok(())
        } else {
            Err(format!("has iteration {} twice", iteration(new)))
        }
    }

    fn check_scheduled(
        &mut self,
        service: &Service,
        now: Timestamp,
        count: Count<'_>,
    ) -> Result<(), String> {
        if is_suspended(service) {
            return Err("runs while it is suspended".to_owned());
        }
        let is_due = |it: &Timestamp| *it >= self.active_since && now.since(*it) <= self.deadline;
        let due = self.instants.latest(now).filter(is_due);
        let due = due.ok_or_else(|| format!("runs at {now}, when no run is due"))?;
        if self.ran.last().is_some_and(|last| *last > due) {
            count("runs after a clock went back");
        }
        if !self.ran.insert(due) {
            return Err(format!("runs twice for {due}"));
        }
        count("scheduled runs");
        if now.since(due) > LATE {
            count("late runs");
        }
        let last = service.cron.as_ref().and_then(|it| it.last_run.as_ref());
        match last.and_then(|run| run.scheduled_at) {
            Some(shown) if shown == due => Ok(()),
            shown => Err(format!("shows {shown:?} for the run of {due}")),
        }
    }

    /// Checks a task that was just made.
    fn check_task(&self, commit: Commit<'_>, task: &Task) -> Result<(), String> {
        let iteration = task.job_iteration.map(|iteration| iteration.0);
        if !iteration.is_some_and(|iteration| self.iterations.contains(&iteration)) {
            return Err(format!("has task {}, which belongs to no run", task.id));
        }
        let service = commit.store.service(&task.service);
        let is_per_node = service.is_some_and(|service| service.spec.mode.is_per_node());
        for other in commit.store.tasks_of_service(&task.service) {
            let is_same_slot = other.slot == task.slot && (!is_per_node || other.node == task.node);
            let is_same_run = other.job_iteration == task.job_iteration;
            if is_same_run && is_same_slot && other.status.state == TaskState::Complete {
                return Err(format!("repeats task {}, which has succeeded", other.id));
            }
            let is_overdue = commit.now.since(other.meta.updated_at) >= STOP_TIMEOUT;
            if !is_same_run && runs(commit, other) && (other.is_wanted() || !is_overdue) {
                return Err(format!("overlaps: task {} still runs", other.id));
            }
        }
        Ok(())
    }
}
