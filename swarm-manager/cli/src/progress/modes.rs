//! One display per service mode: which tasks count, and the lines they make.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::swarm::service::Service;

use super::{COMPLETE, Line, ProgressError, RUNNING, SHUTDOWN, TaskView, View, failed};
use crate::format::text::short_id;

/// With more tasks than this, only the overall line is shown.
const MAX_BARS: u64 = 20;
/// The width of the longest state's name.
const STATE_WIDTH: usize = 9;

/// The display of a service's mode, with what it remembers between polls.
#[derive(Debug)]
pub(super) enum Mode {
    Replicated(Replicated),
    Global(Global),
    ReplicatedJob(ReplicatedJob),
    GlobalJob(GlobalJob),
}

impl Mode {
    /// The display for the mode of a service.
    pub(super) fn of(service: &Service) -> Result<Self, ProgressError> {
        let mode = &service.spec.mode;
        if replicas(service).is_ok() {
            Ok(Self::Replicated(Replicated::default()))
        } else if mode.global.is_some() {
            Ok(Self::Global(Global::default()))
        } else if mode.replicated_job.is_some() {
            ReplicatedJob::of(service).map(Self::ReplicatedJob)
        } else if mode.global_job.is_some() {
            Ok(Self::GlobalJob(GlobalJob::default()))
        } else {
            Err(ProgressError::Mode)
        }
    }

    /// Adds the lines of a poll and returns whether the service has converged.
    pub(super) fn update(
        &mut self,
        view: &View<'_>,
        lines: &mut Vec<Line>,
    ) -> Result<bool, ProgressError> {
        match self {
            Self::Replicated(mode) => mode.update(view, lines),
            Self::Global(mode) => Ok(mode.update(view, lines)),
            Self::ReplicatedJob(mode) => mode.update(view, lines),
            Self::GlobalJob(mode) => mode.update(view, lines),
        }
    }
}

fn replicas(service: &Service) -> Result<u64, ProgressError> {
    let mode = service.spec.mode.replicated;
    mode.and_then(|mode| mode.replicas)
        .ok_or(ProgressError::Replicas)
}

/// The number of the job's run.
pub(super) fn iteration(service: &Service) -> Option<u64> {
    let status = service.job_status.as_ref()?;
    Some(status.job_iteration.index)
}

fn overall(done: u64, of: u64, rollback: bool) -> Line {
    let prefix = if rollback {
        "rolling back update: "
    } else {
        ""
    };
    Line::new(
        "overall progress",
        format!("{prefix}{done} out of {of} tasks"),
    )
}

/// The line of one task: its error, else its state with a bar of `total` steps.
fn task_line(id: String, task: &TaskView, total: u32) -> Line {
    if !task.error.is_empty() {
        return Line::new(id, truncate_error(&task.error));
    }
    let text = format!("{:<STATE_WIDTH$}", task.state_name);
    Line {
        bar: Some((task.state, total)),
        ..Line::new(id, text)
    }
}

/// An error on one line, at most 75 bytes long.
fn truncate_error(error: &str) -> String {
    const WIDTH: usize = 75;
    let flat = error.replace('\n', " ");
    if flat.len() <= WIDTH {
        return flat;
    }
    let end = (0..WIDTH)
        .rev()
        .find(|at| flat.is_char_boundary(*at))
        .unwrap_or(0);
    format!("{}…", &flat[..end])
}

/// For each place, a slot or a node, the task that has the most states ahead: the first of those
/// with the lowest `rank`.
fn least_advanced<'a, K: Ord, R: Ord>(
    tasks: impl Iterator<Item = &'a TaskView>,
    place: impl Fn(&'a TaskView) -> K,
    rank: impl Fn(&TaskView) -> R,
) -> BTreeMap<K, &'a TaskView> {
    let mut least = BTreeMap::new();
    for task in tasks {
        let known = least.entry(place(task)).or_insert(task);
        if rank(known) > rank(task) {
            *known = task;
        }
    }
    least
}

/// A line for each expected task, to be replaced when the task is seen.
fn expected(total: u64, lines: &mut Vec<Line>) {
    if total <= MAX_BARS {
        lines.extend((1..=total).map(|row| Line::new(format!("{row}/{total}"), " ")));
    }
}

/// Shows the tasks of a service that is no job, each with the label of its place, until all `total`
/// tasks run. Returns whether they do.
fn running<K>(
    done: &mut bool,
    tasks: &BTreeMap<K, &TaskView>,
    total: u64,
    mut label: impl FnMut(&K) -> Option<String>,
    view: &View<'_>,
    lines: &mut Vec<Line>,
) -> bool {
    if tasks.values().any(|task| task.state != RUNNING) {
        *done = false;
    }
    let mut running = 0;
    for (place, task) in tasks.iter().filter(|(_, task)| view.is_live(task)) {
        running += u64::from(task.is_running());
        let label = label(place).filter(|_| !*done && total <= MAX_BARS);
        if let Some(label) = label
            && (!task.error.is_empty() || task.is_alive())
        {
            lines.push(task_line(label, task, RUNNING));
        }
    }
    if !*done {
        lines.push(overall(running, total, view.rollback));
        *done = running == total;
    }
    running == total
}

#[derive(Debug, Default)]
pub(super) struct Replicated {
    started: bool,
    done: bool,
    /// Slots in the order they were first seen, so that rows are numbered without holes.
    rows: BTreeMap<u64, u64>,
}

impl Replicated {
    fn update(&mut self, view: &View<'_>, lines: &mut Vec<Line>) -> Result<bool, ProgressError> {
        let replicas = replicas(view.service)?;
        if !self.started {
            lines.push(overall(0, replicas, view.rollback));
            expected(replicas, lines);
            self.started = true;
        }
        let live = |task: &&TaskView| task.is_ranked() && view.is_live(task);
        let live = view.tasks.iter().filter(live);
        let tasks = least_advanced(live, |task| task.slot, |task| (task.desired, task.state));
        let label = |slot: &u64| {
            let next = self.rows.len() as u64 + 1;
            let row = *self.rows.entry(*slot).or_insert(next);
            (row <= replicas).then(|| format!("{row}/{replicas}"))
        };
        let all_run = running(&mut self.done, &tasks, replicas, label, view, lines);
        Ok(all_run)
    }
}

#[derive(Debug, Default)]
pub(super) struct Global {
    started: bool,
    done: bool,
}

impl Global {
    fn update(&mut self, view: &View<'_>, lines: &mut Vec<Line>) -> bool {
        let ranked = view.tasks.iter().filter(|task| task.is_ranked());
        let mut tasks =
            least_advanced(ranked, |task| &task.node, |task| (task.desired, task.state));
        // A node that is down or drained gets no task.
        tasks.retain(|_, task| view.is_live(task) && task.state != SHUTDOWN);
        let nodes = tasks.len() as u64;
        // The tasks have not been created yet, or no node fits. Both may change.
        if nodes == 0 {
            lines.push(Line::new("overall progress", "waiting for new tasks"));
            return false;
        }
        if !self.started {
            lines.push(overall(0, nodes, view.rollback));
            self.started = true;
        }
        let label = |node: &&String| Some(short_id(node).to_owned());
        running(&mut self.done, &tasks, nodes, label, view, lines)
    }
}

#[derive(Debug)]
pub(super) struct ReplicatedJob {
    started: bool,
    iteration: u64,
    concurrent: u64,
    total: u64,
}

impl ReplicatedJob {
    fn of(service: &Service) -> Result<Self, ProgressError> {
        let job = service.spec.mode.replicated_job.unwrap_or_default();
        Ok(Self {
            started: false,
            iteration: iteration(service).ok_or(ProgressError::JobStatus)?,
            concurrent: job.max_concurrent.ok_or(ProgressError::Replicas)?,
            total: job.total_completions.ok_or(ProgressError::Replicas)?,
        })
    }

    fn update(&mut self, view: &View<'_>, lines: &mut Vec<Line>) -> Result<bool, ProgressError> {
        if !self.started {
            self.overall(0, 0, lines);
            expected(self.total, lines);
            self.started = true;
        }
        let current = |t: &&TaskView| t.is_ranked() && t.iteration == Some(self.iteration);
        let current = view.tasks.iter().filter(current);
        let tasks = least_advanced(current.clone(), |task| task.slot, |task| task.state);
        let (mut active, mut complete) = (0, 0);
        for task in tasks.values() {
            if self.total <= MAX_BARS {
                lines.push(task_line(
                    format!("{}/{}", task.slot + 1, self.total),
                    task,
                    COMPLETE,
                ));
            }
            active += u64::from(task.state < COMPLETE);
            complete += u64::from(task.state == COMPLETE);
        }
        self.overall(active, complete, lines);
        failed::check(view.service, current, |task| task.slot, self.total)?;
        Ok(complete == self.total)
    }

    fn overall(&self, active: u64, complete: u64, lines: &mut Vec<Line>) {
        lines.push(job_progress(complete, self.total));
        let wanted = self.total.saturating_sub(complete).min(self.concurrent);
        let digits = self.concurrent.to_string().len();
        let text = format!("{active:>digits$} out of {wanted:>digits$} tasks");
        lines.push(Line::new("active tasks", text));
    }
}

fn job_progress(complete: u64, total: u64) -> Line {
    let small = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
    let digits = total.to_string().len();
    let text = format!("{complete:>digits$} out of {total} complete");
    Line {
        bar: Some((small(complete), small(total))),
        ..Line::new("job progress", text)
    }
}

#[derive(Debug, Default)]
pub(super) struct GlobalJob {
    /// The nodes that had a task when the job started; nodes that join later are not waited for.
    nodes: Option<BTreeSet<String>>,
}

impl GlobalJob {
    fn update(&mut self, view: &View<'_>, lines: &mut Vec<Line>) -> Result<bool, ProgressError> {
        let iteration = iteration(view.service).unwrap_or_default();
        let current = view.tasks.iter();
        let current = current.filter(|task| task.iteration == Some(iteration));
        if self.nodes.is_none() && current.clone().next().is_none() && !view.active.is_empty() {
            lines.push(Line::new("job progress", "waiting for tasks"));
            return Ok(false);
        }
        let nodes = self.nodes.get_or_insert_with(|| {
            let nodes: BTreeSet<String> = current.clone().map(|task| task.node.clone()).collect();
            lines.push(job_progress(0, nodes.len() as u64));
            nodes
        });
        let expected = current.filter(|task| nodes.contains(&task.node));
        let tasks = least_advanced(expected.clone(), |task| &task.node, |task| task.state);
        // The tasks of a node that was removed are deleted.
        let total = tasks.len() as u64;
        if total <= MAX_BARS {
            let shown = tasks.iter();
            lines.extend(shown.map(|(node, task)| task_line((*node).clone(), task, COMPLETE)));
        }
        let complete = tasks.values().filter(|task| task.state == COMPLETE);
        let complete = complete.count() as u64;
        lines.push(job_progress(complete, total));
        failed::check(view.service, expected, |task| &task.node, total)?;
        Ok(complete == total)
    }
}
