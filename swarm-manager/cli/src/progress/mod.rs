//! Decides what is shown while a command waits for a service to converge, and when the waiting
//! ends. [`Reducer`] takes each poll of the service, its tasks and the nodes, and returns the lines
//! to show and whether to go on. Requests, the clock and the terminal are the caller's part.

mod deadline;
mod failed;
mod modes;
pub(crate) mod rotation;
mod screen;
pub(crate) mod stall;
mod trial;

use std::{collections::BTreeSet, mem};

use swarm_api::{
    json::parse_rfc3339,
    swarm::{node::Node, service::Service, task::Task},
};
use swarm_model::{
    time::Timestamp,
    types::{ConditionKind, Controller, TaskState, legacy},
};

use deadline::Deadline;
pub(crate) use failed::last_error;
use modes::Mode;
pub(crate) use screen::Screen;
use stall::Stall;

/// How long the tasks of a converged service must go on running, unless its update configuration
/// says otherwise; nanoseconds.
const DEFAULT_MONITOR: i64 = 5_000_000_000;

/// How long the tasks must show that the service cannot converge; nanoseconds. Right after a
/// request, they may still be those of the time before.
const STALL_TIMEOUT: i64 = 2_000_000_000;

/// A line of progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    /// What the line is about; on a screen a later line with the same id replaces it.
    pub id: String,
    pub text: String,
    /// Steps done and steps in total, for a progress bar. A file gets no lines with a bar.
    pub bar: Option<(u32, u32)>,
    /// Whether the line stays and is never replaced.
    pub lasting: bool,
}

impl Line {
    pub(crate) fn new(id: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            text: text.into(),
            bar: None,
            lasting: false,
        }
    }

    fn lasting(id: &str, text: impl Into<String>) -> Self {
        Self {
            lasting: true,
            ..Self::new(id, text)
        }
    }
}

/// What to do after a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Continue,
    Done,
}

/// Why a service will not converge.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProgressError {
    #[error("service update paused: {0}")]
    UpdatePaused(String),
    #[error("service rollback paused: {0}")]
    RollbackPaused(String),
    #[error("the update of {name} was rolled back")]
    RolledBack { name: String },
    #[error("job {name}: another update has replaced this run")]
    RunReplaced { name: String },
    #[error(
        "{kind} {name} failed: {failed} out of {total} tasks failed and will not be restarted: {error}"
    )]
    TasksFailed {
        /// "job" or "service".
        kind: &'static str,
        name: String,
        failed: u64,
        total: u64,
        /// The error of the last of them.
        error: String,
    },
    #[error("the rollout of {name} is blocked: {reason}")]
    Blocked { name: String, reason: String },
    #[error("job {name}: {message}; `service ps {name}` shows its tasks")]
    RunFailed { name: String, message: String },
    #[error("{name} makes no progress, and the swarm goes on trying: {cause}")]
    NoProgress { name: String, cause: String },
    #[error("unrecognized service mode")]
    Mode,
    #[error("no replica count")]
    Replicas,
    #[error("job service without job status")]
    JobStatus,
}

impl ProgressError {
    /// Whether the cause is the error of a task, which the text lacks.
    pub(crate) fn lacks_task_error(&self) -> bool {
        matches!(
            self,
            Self::UpdatePaused(_)
                | Self::RollbackPaused(_)
                | Self::RolledBack { .. }
                | Self::RunFailed { .. }
        )
    }
}

/// Whether the managers have given up the service's last update.
pub(crate) fn has_failed(service: &Service, goal: Goal) -> bool {
    let mut states = service.update_status.iter().map(|it| it.state.as_str());
    states.any(|state| {
        matches!(state, "paused" | "rollback_paused")
            || (state == "rollback_completed" && goal == Goal::Update)
    })
}

/// The change that a command has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// A new specification. A rollback is then a failure.
    Update,
    Rollback,
}

/// The state of waiting for one service.
#[derive(Debug)]
pub(crate) struct Reducer {
    /// The service as the user named it.
    name: String,
    goal: Goal,
    /// The number of the job's run at the first poll.
    run: Option<u64>,
    stall: Stall,
    deadline: Deadline,
    mode: Option<Mode>,
    monitor: i64,
    converged: bool,
    converged_at: Option<i64>,
    /// The tasks of removed slots that had not ended at the last poll.
    stopping: usize,
    /// The state of the service's canaries at the last poll, if it has some.
    canaries: Option<trial::Canaries>,
    rollback: bool,
    closing: Option<Line>,
    /// What the rollout waited for at the last poll.
    awaited: Option<String>,
}

impl Reducer {
    /// Starts to wait. `deadline` is the longest time without progress, in nanoseconds.
    pub(crate) fn new(name: &str, goal: Goal, deadline: i64) -> Self {
        Self {
            name: name.to_owned(),
            goal,
            run: None,
            stall: Stall::default(),
            deadline: Deadline::new(deadline),
            mode: None,
            monitor: DEFAULT_MONITOR,
            converged: false,
            converged_at: None,
            stopping: 0,
            canaries: None,
            rollback: false,
            closing: None,
            awaited: None,
        }
    }

    /// Whether the tasks were all running at the last poll.
    pub(crate) fn converged(&self) -> bool {
        self.converged
    }

    /// First half of a poll: the service itself. `now` is in nanoseconds.
    pub(crate) fn on_service(
        &mut self,
        service: &Service,
        now: i64,
        lines: &mut Vec<Line>,
    ) -> Result<Verdict, ProgressError> {
        let update = service.spec.update_config.as_ref();
        if let Some(update) = update.filter(|update| update.monitor != 0) {
            self.monitor = update.monitor;
        }
        if self.mode.is_none() {
            self.mode = Some(Mode::of(service)?);
            self.run = modes::iteration(service);
        }
        if service.cron_status.is_none() && self.run != modes::iteration(service) {
            let name = service.spec.name.clone();
            return Err(ProgressError::RunReplaced { name });
        }
        if self.on_update_status(service, lines)? == Verdict::Done {
            return Ok(Verdict::Done);
        }
        // It has run, and has been idle while other services of a stack were awaited.
        if service.sleep_state() == "asleep" {
            return Ok(Verdict::Done);
        }
        self.on_start_order(service, lines)?;
        if trial::is_awaited(service) {
            return Ok(Verdict::Done);
        }

        let canaries = trial::Canaries::of(service);
        if mem::replace(&mut self.canaries, canaries) != canaries {
            self.converged = false;
            self.converged_at = None;
        }
        let stable = self.converged_at.is_some_and(|at| now - at >= self.monitor);
        if stable && canaries.is_some() {
            lines.push(trial::line(service));
            return Ok(Verdict::Done);
        }
        if self.converged && stable && self.stopping == 0 {
            lines.push(Line::new(
                "verify",
                format!("Service {} converged", self.name),
            ));
            lines.extend(self.closing.take());
            return Ok(Verdict::Done);
        }
        Ok(Verdict::Continue)
    }

    /// Shows what the rollout waits for. The wait ends with an error if only the user can end it.
    fn on_start_order(
        &mut self,
        service: &Service,
        lines: &mut Vec<Line>,
    ) -> Result<(), ProgressError> {
        let mut decisions = service.decisions.iter();
        let Some(latest) = decisions.rfind(|it| it.controller == Controller::Start.name()) else {
            return Ok(());
        };
        if latest.outcome == "failed" {
            return Err(ProgressError::Blocked {
                name: service.spec.name.clone(),
                reason: latest.message.clone(),
            });
        }
        let awaited = (latest.outcome == "waiting").then(|| latest.message.clone());
        if awaited != self.awaited {
            lines.push(Line::new("start order", &latest.message));
            self.awaited = awaited;
        }
        Ok(())
    }

    fn on_update_status(
        &mut self,
        service: &Service,
        lines: &mut Vec<Line>,
    ) -> Result<Verdict, ProgressError> {
        let status = service.update_status.clone().unwrap_or_default();
        let message = status.message;
        match status.state.as_str() {
            "updating" => self.rollback = false,
            "completed" if service.cron_status.is_some() => {
                lines.push(Line::lasting("", message));
                return Ok(Verdict::Done);
            }
            "paused" if service.cron_status.is_some() => {
                let name = service.spec.name.clone();
                return Err(ProgressError::RunFailed { name, message });
            }
            // The job's tasks say more.
            "paused" if service.job_status.is_some() => {}
            "paused" => {
                self.on_start_order(service, lines)?;
                return Err(ProgressError::UpdatePaused(message));
            }
            "rollback_started" => {
                if !self.rollback && !message.is_empty() {
                    lines.push(Line::new("rollback", message));
                }
                self.rollback = true;
            }
            "rollback_paused" => return Err(ProgressError::RollbackPaused(message)),
            "rollback_completed" if self.goal == Goal::Update => {
                let name = service.spec.name.clone();
                return Err(ProgressError::RolledBack { name });
            }
            "rollback_completed" => {
                if !self.converged {
                    self.closing = Some(Line::lasting("rollback", message));
                }
                self.rollback = true;
            }
            _ => {}
        }
        Ok(Verdict::Continue)
    }

    /// Second half of a poll: the tasks of the service's current spec and all nodes.
    pub(crate) fn on_tasks(
        &mut self,
        service: &Service,
        tasks: &[Task],
        nodes: &[Node],
        now: i64,
        lines: &mut Vec<Line>,
    ) -> Result<Verdict, ProgressError> {
        let active = nodes.iter().filter(|node| node.status.state != "down");
        let active: BTreeSet<String> = active.map(|node| node.id.clone()).collect();
        let is_removed = |task: &&Task| task.desired_state == TaskState::Remove.name();
        let is_stopping = |task: &&Task| {
            (1..=RUNNING).contains(&rank(&task.status.state)) && active.contains(&task.node_id)
        };
        self.stopping = tasks.iter().filter(is_removed).filter(is_stopping).count();

        let tasks: Vec<TaskView> = tasks.iter().map(TaskView::of).collect();
        // An update can complete with failing tasks. It does not wait for the slots that scaling has
        // added or removed meanwhile.
        let is_completed =
            (service.update_status.as_ref()).is_some_and(|it| it.state == "completed");
        if is_completed && !self.converged && self.stopping == 0 && !has_new_slot(&tasks) {
            return Ok(Verdict::Done);
        }

        let view = View {
            service,
            tasks: &tasks,
            active: &active,
            rollback: self.rollback,
        };
        let mode = self.mode.as_mut().ok_or(ProgressError::Mode)?;
        self.converged = match self.canaries {
            Some(trial::Canaries::Running) if self.converged => true,
            Some(canaries) => canaries.update(lines),
            None => mode.update(&view, lines)?,
        };
        if !self.converged {
            if self.converged_at.take().is_some() {
                lines.push(Line::new("verify", "Detected task failure"));
            }
            return self.unconverged(&view, now, lines);
        }
        self.stall = Stall::default();
        // The completed tasks of a job cannot fail later, so there is nothing to verify.
        if service.job_status.is_some() {
            lines.push(Line::lasting("", "job complete"));
            return Ok(Verdict::Done);
        }
        if let Some(line) = self.verifying(now) {
            lines.push(line);
        } else if self.stopping > 0 {
            lines.push(self.awaiting_stops(now)?);
        }
        Ok(Verdict::Continue)
    }

    /// The line about removed tasks that outlast the verification.
    fn awaiting_stops(&self, now: i64) -> Result<Line, ProgressError> {
        let tasks = match self.stopping {
            1 => "1 removed task".to_owned(),
            count => format!("{count} removed tasks"),
        };
        let since = self.converged_at.unwrap_or(now);
        if self.deadline.is_over(since, now) {
            return Err(ProgressError::NoProgress {
                name: self.name.clone(),
                cause: format!("{tasks} did not stop in time"),
            });
        }
        Ok(Line::new(
            "verify",
            format!("Waiting for {tasks} to stop..."),
        ))
    }

    /// Ends the wait for a service that will not converge.
    fn unconverged(
        &mut self,
        view: &View<'_>,
        now: i64,
        lines: &mut Vec<Line>,
    ) -> Result<Verdict, ProgressError> {
        let (service, name) = (view.service, view.service.spec.name.clone());
        let status = service.update_status.clone().unwrap_or_default();
        if status.state == "paused" {
            let message = status.message;
            return Err(ProgressError::RunFailed { name, message });
        }
        if self.awaited.is_none()
            && let Some(cause) = self.deadline.passed(view, now)
        {
            return Err(ProgressError::NoProgress { name, cause });
        }
        // During an update, its failure action decides.
        let is_updating = matches!(status.state.as_str(), "updating" | "rollback_started");
        let end = failed::end(view).filter(|_| !is_updating && self.awaited.is_none());
        let Some(end) = self.stall.confirmed(end, now, STALL_TIMEOUT) else {
            return Ok(Verdict::Continue);
        };
        end?;
        let text = format!("Service {name} has completed, and is not restarted");
        lines.push(Line::lasting("", text));
        Ok(Verdict::Done)
    }

    /// The line that says how long the tasks still have to run; none when that time is over.
    fn verifying(&mut self, now: i64) -> Option<Line> {
        let wait = self.monitor - (now - *self.converged_at.get_or_insert(now));
        if wait < 0 {
            return None;
        }
        let seconds = (wait - 1).max(0) / 1_000_000_000 + 1;
        let text = format!("Waiting {seconds} seconds to verify that tasks are stable...");
        Some(Line::new("verify", text))
    }
}

/// What one poll saw.
struct View<'a> {
    service: &'a Service,
    tasks: &'a [TaskView],
    active: &'a BTreeSet<String>,
    rollback: bool,
}

impl View<'_> {
    /// Whether the task's node is up, or the task has no node yet.
    fn is_live(&self, task: &TaskView) -> bool {
        task.node.is_empty() || self.active.contains(&task.node)
    }
}

/// A task's states as ranks, with what its line shows.
#[derive(Debug, Clone)]
struct TaskView {
    slot: u64,
    node: String,
    desired: u32,
    state: u32,
    state_name: String,
    error: String,
    /// The reason for which a pending task has no node.
    obstacle: Option<ConditionKind>,
    iteration: Option<u64>,
    created: Option<Timestamp>,
}

impl TaskView {
    fn of(task: &Task) -> Self {
        Self {
            slot: task.slot,
            node: task.node_id.clone(),
            desired: rank(&task.desired_state),
            state: rank(&task.status.state),
            state_name: task.status.state.clone(),
            error: task.status.err.clone(),
            obstacle: obstacle(task),
            iteration: task.job_iteration.map(|iteration| iteration.index),
            created: parse_rfc3339(&task.created_at),
        }
    }

    /// Whether the progress display knows both of the task's states.
    fn is_ranked(&self) -> bool {
        self.desired != 0 && self.state != 0
    }

    /// Whether the task has not ended and is not about to be stopped.
    fn is_alive(&self) -> bool {
        self.desired <= RUNNING && self.state <= RUNNING
    }

    fn is_running(&self) -> bool {
        self.desired <= RUNNING && self.state == RUNNING
    }
}

/// Whether the first task of a replica's slot has yet to run.
fn has_new_slot(tasks: &[TaskView]) -> bool {
    let is_first = |task: &TaskView| tasks.iter().filter(|it| it.slot == task.slot).count() == 1;
    let is_starting = |task: &TaskView| task.desired <= RUNNING && task.state < RUNNING;
    (tasks.iter()).any(|task| task.slot != 0 && is_starting(task) && is_first(task))
}

fn obstacle(task: &Task) -> Option<ConditionKind> {
    let status = Some(&task.status).filter(|it| it.state == TaskState::Pending.name())?;
    Some(match status.conditions.first() {
        Some(first) => ConditionKind::named(&first.kind),
        None => {
            legacy::of_task(TaskState::Pending, &status.err)
                .first()?
                .kind
        }
    })
}

const RUNNING: u32 = 9;
const COMPLETE: u32 = 10;
const SHUTDOWN: u32 = 11;
const FAILED: u32 = 12;

/// A state's place in a task's life; 0 for states that are not shown.
fn rank(state: &str) -> u32 {
    match state {
        "new" => 1,
        "allocated" => 2,
        "pending" => 3,
        "assigned" => 4,
        "accepted" => 5,
        "preparing" => 6,
        "ready" => 7,
        "starting" => 8,
        "running" => RUNNING,
        "complete" => COMPLETE,
        "shutdown" => SHUTDOWN,
        "failed" => FAILED,
        "rejected" => 13,
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
