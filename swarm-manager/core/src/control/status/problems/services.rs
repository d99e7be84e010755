//! The problems of one service, and the tasks that explain them.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    constraint::Constraint,
    labels::review::ignored_label,
    requests::{Advice, Problem, ProblemKind, port_conflicts::name, public_error},
    store::Store,
    time::Timestamp,
    types::{
        Condition, ConditionKind, Node, NodeState, Service, SleepPhase, Task, TaskState,
        UpdateState,
    },
};

use super::GRACE;
use crate::control::status::{
    ejections::Ejections,
    task_counts::{has_process, is_one_shot, task_counts, with_step_time},
};

/// The crash-loop count from which a task is a problem even while it runs.
const CRASH_LOOP: u32 = 2;
/// The longest life of a task whose failure counts for a slow crash loop.
const SLOW_CRASH: Duration = Duration::from_mins(10);
/// How long the lines that a task has dropped are a problem after its end.
const LOSS_SHOWN_FOR: Duration = Duration::from_mins(10);

/// The duration from which one step of a start is a problem, although it has had no error.
const LONG_STEP: Duration = Duration::from_secs(45);

/// The tasks that have held one place of a service, the newest first.
type Slot<'a> = Vec<&'a Task>;

struct Review<'a> {
    store: &'a Store,
    service: &'a Service,
    slots: Vec<Slot<'a>>,
    now: Timestamp,
}

pub(super) fn problems(
    store: &Store,
    service: &Service,
    ejections: &Ejections,
    now: Timestamp,
) -> impl Iterator<Item = Problem> {
    let review = Review {
        store,
        service,
        slots: slots(store, service),
        now,
    };
    let without_data =
        |task: &Task| Some(Condition::join(task.missing_data().iter())).filter(|it| !it.is_empty());
    let all = [
        (review.missing().or_else(|| review.without_node())).or_else(|| review.stalled_update()),
        review.crash_loop(),
        review.of_running(
            ProblemKind::PortClosed,
            "with a closed published port",
            closed_port,
        ),
        review.unhealthy(),
        review.of_running(ProblemKind::Unhealthy, "and may hang", |task| {
            Some(task.status.condition(ConditionKind::NotAccepting)?.text)
        }),
        review.unknown_health(),
        review.dropped_lines(),
        review.paused_update(),
        review.retired_version(),
        review.ignored_label(),
        review.sleepless(),
        review.of_running(ProblemKind::Ejected, "without new connections", |it| {
            ejections.of(it).filter(|_| !review.holds_ports())
        }),
        review.of_running(
            ProblemKind::WithoutData,
            "without the data of a volume",
            without_data,
        ),
    ];
    all.into_iter().flatten()
}

fn slots<'a>(store: &'a Store, service: &'a Service) -> Vec<Slot<'a>> {
    let run = service.job_status.map(|job| job.iteration);
    let mut slots = BTreeMap::<_, Slot<'_>>::new();
    for task in store.tasks_of_service(&service.id) {
        let counts = task.desired_state != TaskState::Remove && !service.is_on_trial(task);
        if counts && task.job_iteration == run {
            let node = service.spec.mode.is_per_node().then_some(&task.node);
            slots.entry((task.slot, node)).or_default().push(task);
        }
    }
    let newest_first = |mut slot: Slot<'a>| {
        slot.sort_by_key(|task| core::cmp::Reverse(task.meta.created_at));
        slot
    };
    slots.into_values().map(newest_first).collect()
}

fn is_live(task: &Task) -> bool {
    task.is_wanted() && !task.status.state.is_terminal()
}

/// The last task of a slot that has ended or is being stopped, if it has ended by itself.
fn last_failure<'a>(slot: &[&'a Task]) -> Option<&'a Task> {
    let last = slot.iter().copied().find(|task| !is_live(task))?;
    let ends = [TaskState::Complete, TaskState::Failed, TaskState::Rejected];
    ends.contains(&last.status.state).then_some(last)
}

/// When a slot began to wait for this task. Its predecessors may have been replaced before they
/// started, as on a node that flaps.
fn empty_since(slot: &[&Task], waiting: &Task) -> Timestamp {
    let is_attempt =
        |task: &&&Task| task.started.is_none() && task.spec_version == waiting.spec_version;
    let first = slot.iter().take_while(is_attempt).last();
    first.map_or(waiting.meta.created_at, |task| task.meta.created_at)
}

/// The warning of a task that does not listen on its only target port. Of several ports, some are
/// often unused.
fn closed_port(task: &Task) -> Option<String> {
    let ports = &task.endpoint.as_ref()?.ports;
    let mut targets = ports.iter().map(|it| (it.protocol, it.target_port));
    let first = targets.next()?;
    let warning = task.status.condition(ConditionKind::NoListener)?;
    targets.all(|it| it == first).then_some(warning.text)
}

/// The lifetimes of the tasks that have failed in a row before the present one, the newest first.
fn crashes(slot: &[&Task], present: &Task) -> Vec<Duration> {
    let lifetime = |task: &&Task| {
        let life = task.status.timestamp.since(task.started?.reported);
        let has_crashed = task.status.state == TaskState::Failed && life < SLOW_CRASH;
        (has_crashed && task.spec_version == present.spec_version).then_some(life)
    };
    let ended = slot.iter().filter(|task| !is_live(task));
    ended.map_while(lifetime).collect()
}

pub(super) fn with_error_of(problem: Problem, task: &Task) -> Problem {
    let task = &with_step_time(task.clone());
    let step = task.status.condition(ConditionKind::SlowStep);
    let problem = Problem {
        cause: task.status.err.clone(),
        public_cause: public_error(task),
        task: task.id.clone(),
        since: step.map_or(task.status.timestamp, |it| it.since),
        ..problem
    };
    // A task that has never run has no log.
    let has_run = task
        .status
        .container
        .as_ref()
        .is_some_and(|it| it.exit_code != 0);
    if problem.kind == ProblemKind::JobFailed.name() && !has_run {
        let remedy = Advice::new("swarm-manager service ps --no-trunc {}", [&problem.name]);
        return problem.then(remedy);
    }
    if problem.cause.is_empty() && task.status.state == TaskState::Complete {
        return problem.because("its process has exited with the code 0");
    }
    problem
}

impl Review<'_> {
    fn problem(&self, kind: ProblemKind, summary: impl Into<String>) -> Problem {
        let (id, name) = (
            self.service.id.as_str(),
            &self.service.spec.annotations.name,
        );
        Problem::new(kind, ["service", id, name], summary)
    }

    fn down_node(&self, task: &Task) -> Option<&Node> {
        let node = self.store.node(&task.node);
        node.filter(|node| node.status.state == NodeState::Down)
    }

    fn runs(&self, task: &Task) -> bool {
        task.is_wanted() && has_process(task) && self.down_node(task).is_none()
    }

    /// Whether a task that has not started has an error, or has spent too long on one step.
    fn is_stuck(&self, task: &Task) -> bool {
        let is_bad = |it: &Condition| {
            it.kind != ConditionKind::SlowStep || self.now.since(it.since) >= LONG_STEP
        };
        task.status.conditions().iter().any(is_bad)
    }

    /// Whether no task is meant to run now: between the runs of a cron job, while a first rollout
    /// waits for other services, and while the service sleeps.
    fn is_idle(&self) -> bool {
        let service = self.service;
        let is_held = service.start_hold.is_some() && service.spec_in_force().is_none();
        is_held
            || service.is_asleep()
            || (service.cron.as_ref()).is_some_and(|it| it.running().is_none())
    }

    /// Whether the tasks of a woken service may have yet to open their ports.
    fn holds_ports(&self) -> bool {
        (self.service.sleep.as_ref()).is_some_and(|status| !status.held_ports.is_empty())
    }

    /// Replicas that merely start, as in a rollout, are no problem.
    fn missing(&self) -> Option<Problem> {
        // A wake that takes too long becomes `Failed`.
        if self.is_idle() || self.service.sleep_phase() == Some(SleepPhase::Waking) {
            return None;
        }
        let counts = task_counts(self.store, self.service, self.now);
        let is_job = self.service.spec.mode.is_job();
        let problem = if is_job {
            self.problem(ProblemKind::JobFailed, "the job has not completed")
        } else if self.service.sleep_phase() == Some(SleepPhase::Failed) {
            Problem {
                is_error: true,
                ..self.problem(ProblemKind::WakeFailed, "it does not wake")
            }
        } else if counts.running < counts.desired {
            let may_run = |task: &&Task| {
                has_process(task) && self.down_node(task).is_some_and(Node::runs_unattended)
            };
            let verb = if self.slots.iter().flatten().any(may_run) {
                "are known to run"
            } else {
                "run"
            };
            let summary = format!("{} of {} replicas {verb}", counts.running, counts.desired);
            Problem {
                is_error: counts.running == 0,
                ..self.problem(ProblemKind::MissingReplicas, summary)
            }
        } else {
            return None;
        };
        let may_end = is_job || is_one_shot(self.service);
        let is_done = |task: &Task| may_end && task.status.state == TaskState::Complete;
        // A one-shot service's earlier success says nothing about its newest task.
        let counted = if is_job { usize::MAX } else { 1 };
        let is_empty = |slot: &&Slot<'_>| {
            !slot.iter().any(|it| self.runs(it)) && !slot.iter().take(counted).any(|it| is_done(it))
        };
        let empty: Vec<&Slot<'_>> = self.slots.iter().filter(is_empty).collect();
        self.explained(problem, &empty)
    }

    /// The problem with the most telling cause that one of its empty slots has.
    fn explained(&self, problem: Problem, empty: &[&Slot<'_>]) -> Option<Problem> {
        let all = empty.iter().flat_map(|slot| slot.iter().copied());
        let waiting = all.filter(|task| is_live(task));
        let stuck = waiting.clone().find(|task| self.is_stuck(task));
        let failures = empty.iter().filter_map(|slot| last_failure(slot));
        let failures = failures.filter(|it| it.meta.updated_at >= self.service.woken_at());
        if let Some(task) = stuck.or_else(|| failures.max_by_key(|task| task.status.timestamp)) {
            return Some(with_error_of(problem, task));
        }
        if let Some(node) = waiting.clone().find_map(|task| self.down_node(task)) {
            let since = node.status.since;
            return Some(
                Problem { since, ..problem }.because(format!("node {} is down", name(node))),
            );
        }
        let late = empty.iter().find_map(|slot| {
            let is_late = |task: &&Task| {
                task.early_ends > 0 || self.now.since(empty_since(slot, task)) >= GRACE
            };
            slot.iter()
                .copied()
                .filter(|task| is_live(task))
                .find(is_late)
        })?;
        let state = format!("{:?}", late.status.state).to_lowercase();
        let cause = format!("task {} is still {state}", late.name());
        Some(with_error_of(problem, late).because(cause))
    }

    /// A global service whose constraints no node meets has no pending task that could say so.
    fn without_node(&self) -> Option<Problem> {
        let spec = &self.service.spec;
        let counts = |task: &&Task| is_live(task) || task.status.state == TaskState::Complete;
        if !spec.mode.is_per_node() || self.is_idle() || self.slots.iter().flatten().any(counts) {
            return None;
        }
        let constraints = Constraint::parse_all(&spec.task.placement.constraints);
        let fits = |node: &Node| constraints.iter().all(|it| it.matches(node));
        let name = &spec.annotations.name;
        (!self.store.nodes().any(fits)).then(|| {
            self.problem(ProblemKind::MissingReplicas, "it runs on no node")
                .because("no node meets its constraints")
                .then(Advice::new(
                    "swarm-manager service inspect --pretty {}",
                    [name],
                ))
        })
    }

    /// An update whose new task fails, gets no node or is not prepared, while the old one runs.
    fn stalled_update(&self) -> Option<Problem> {
        let state = self.service.update_status.as_ref()?.state;
        if ![UpdateState::Updating, UpdateState::RollbackStarted].contains(&state) {
            return None;
        }
        let is_new = |task: &&Task| task.spec_version == self.service.spec_version;
        let sick_node = |task: &Task| {
            self.store
                .node(&task.node)
                .filter(|it| it.cannot_start_tasks())
        };
        let is_late = |task: &&Task| {
            let is_old = task.status.state < TaskState::Ready
                && self.now.since(task.meta.created_at) >= GRACE;
            let is_slow = task.status.has(ConditionKind::SlowStep) && self.is_stuck(task);
            is_live(task) && (is_old || is_slow || sick_node(task).is_some())
        };
        let task = self.slots.iter().find_map(|slot| {
            let mut new = slot.iter().copied().filter(is_new);
            let is_done = |it: &Task| self.runs(it) || it.status.state == TaskState::Complete;
            if new.clone().any(is_done) {
                return None;
            }
            new.find(is_late)
                .or_else(|| last_failure(slot).filter(is_new))
        })?;
        let summary = format!(
            "the update waits for {}, whose new task does not start",
            task.name()
        );
        let problem = with_error_of(self.problem(ProblemKind::RolloutBlocked, summary), task);
        if problem.cause.is_empty() && is_live(task) {
            return Some(problem.because(match sick_node(task) {
                Some(node) => format!("node {} is sick", name(node)),
                None => format!("it is still {}", task.status.state.name()),
            }));
        }
        Some(problem)
    }

    /// Stands while a slot's tasks fail, also between two of them, until one has lived twice as long.
    fn crash_loop(&self) -> Option<Problem> {
        let history =
            (self.store.cluster()).map(|cluster| cluster.spec.task_history_retention_limit);
        self.slots.iter().find_map(|slot| {
            let failure = last_failure(slot)?;
            // `missing` explains a job, and a task that has never had a process.
            let has_crashed =
                failure.status.state != TaskState::Rejected && !self.service.spec.mode.is_job();
            let waiting = || slot.iter().find(|task| has_crashed && is_live(task));
            let task = slot.iter().find(|task| self.runs(task)).or_else(waiting)?;

            let lifetimes = crashes(slot, task);
            let longest = lifetimes.iter().max().copied().unwrap_or_default();
            let due = task.meta.created_at.max(task.start_after);
            let since = task.started.map_or(due, |start| start.seen);
            let is_young = self.now.since(since) < GRACE.max(longest * 2);
            let counted = u32::try_from(lifetimes.len()).ok()?;
            let ends = task.early_ends.max(counted);
            if !is_young || ends < CRASH_LOOP {
                return None;
            }

            let fills_history = counted > task.early_ends
                && lifetimes.len() + 1 == slot.len()
                && history.is_some_and(|limit| (0..=i64::from(counted) + 1).contains(&limit));
            let bound = if fills_history { "at least " } else { "" };
            let summary = format!("{} has ended {bound}{ends} times in a row", task.name());
            Some(with_error_of(
                self.problem(ProblemKind::CrashLoop, summary),
                failure,
            ))
        })
    }

    /// Stands until a slot's next task has run for a while.
    fn unhealthy(&self) -> Option<Problem> {
        let is_settled = |task: &&Task| {
            self.runs(task) && (task.started).is_none_or(|it| self.now.since(it.seen) >= GRACE)
        };
        let slots = self.slots.iter().filter(|it| !it.iter().any(is_settled));
        let is_unhealthy = |task: &&Task| {
            let container = task.status.container.as_ref();
            container.is_some_and(|it| it.unhealthy)
                && (task.is_wanted() || task.spec_version == self.service.spec_version)
        };
        let mut failures = slots.filter_map(|slot| last_failure(slot));
        let task = failures.find(is_unhealthy).filter(|_| !self.is_idle())?;
        let summary = format!("{} has failed its health check", task.name());
        Some(with_error_of(
            self.problem(ProblemKind::Unhealthy, summary),
            task,
        ))
    }

    fn unknown_health(&self) -> Option<Problem> {
        let cause = |it: &Task| Some(it.status.condition(ConditionKind::HealthUnknown)?.text);
        let problem = self.of_running(ProblemKind::HealthUnknown, "with unknown health", cause)?;
        let task = self.store.task(&problem.task)?;
        Some(Problem {
            public_cause: public_error(task),
            since: task.status.condition(ConditionKind::HealthUnknown)?.since,
            ..problem
        })
    }

    fn dropped_lines(&self) -> Option<Problem> {
        self.slots.iter().flatten().find_map(|task| {
            let rising = task.status.condition(ConditionKind::LogLinesDropping);
            let count = match &rising {
                Some(so_far) => format!("at least {}", so_far.subject),
                None => {
                    task.status
                        .condition(ConditionKind::LogLinesDropped)?
                        .subject
                }
            };
            let is_current = if task.status.state.is_terminal() {
                self.now.since(task.status.timestamp) < LOSS_SHOWN_FOR
            } else {
                self.runs(task) && rising.is_some()
            };
            let summary = format!("the log driver of {} has dropped lines", task.name());
            is_current.then(|| Problem {
                task: task.id.clone(),
                ..(self.problem(ProblemKind::LogLinesDropped, summary))
                    .because(format!("its collector has not taken {count}"))
            })
        })
    }

    fn paused_update(&self) -> Option<Problem> {
        // Only for Docker's client does a failed job count as paused.
        let update = self.service.update_status.as_ref();
        let update = update.filter(|_| !self.service.spec.mode.is_job())?;
        let summary = match update.state {
            UpdateState::Paused => "the update is paused",
            UpdateState::RollbackPaused => "the rollback is paused",
            UpdateState::Updating
            | UpdateState::Completed
            | UpdateState::RollbackStarted
            | UpdateState::RollbackCompleted => return None,
        };
        // The message names the task, which later restarts push out of the history.
        let mut tasks = self.slots.iter().flatten().copied();
        let named = tasks.find(|task| update.message.contains(task.id.as_str()));
        let failures = self.slots.iter().filter_map(|slot| last_failure(slot));
        let mut failures = failures.filter(|task| task.spec_version == self.service.spec_version);
        let problem = self.problem(ProblemKind::UpdatePaused, summary);
        let problem = match named.or_else(|| failures.next()) {
            Some(task) => with_error_of(problem, task),
            None => problem.because(&update.message),
        };
        let since = update.started_at;
        Some(Problem { since, ..problem })
    }

    /// After a rollback, the operator may believe that a leaked secret has been replaced.
    fn retired_version(&self) -> Option<Problem> {
        let mut files = self.service.spec.task.container.files();
        let is_retired = |kind, id| self.store.file(kind, id).is_some_and(|it| it.retired);
        let (kind, file) = files.find(|(kind, it)| is_retired(*kind, &it.file))?;
        let kind = kind.name();
        let problem = self.problem(
            ProblemKind::RetiredVersion,
            format!("it uses a retired version of a {kind}"),
        );
        Some(Problem {
            cause: format!(
                "{kind} {} has newer content: `{kind} update` rolls the service to it",
                file.name
            ),
            ..problem.because("it was rolled back, or has not been deployed since")
        })
    }

    fn ignored_label(&self) -> Option<Problem> {
        Some(Problem {
            cause: ignored_label(&self.service.spec)?,
            ..self.problem(
                ProblemKind::IgnoredLabel,
                "a label is misspelt or misplaced",
            )
        })
    }

    fn sleepless(&self) -> Option<Problem> {
        self.service.sleep.as_ref()?;
        let mut running = self.slots.iter().flatten().filter(|it| self.runs(it));
        let volume = running.find_map(|it| swarm_model::volumes::image_volume(it))?;
        let problem = self.problem(ProblemKind::IgnoredLabel, "it does not sleep");
        Some(Problem {
            cause: format!(
                "{volume} would be empty after a sleep: mount a named volume or a tmpfs there"
            ),
            ..problem.because("a VOLUME of its image would be empty after a sleep")
        })
    }

    /// One problem for all running tasks for which `cause` returns a text.
    fn of_running(
        &self,
        kind: ProblemKind,
        condition: &str,
        cause: impl Fn(&Task) -> Option<String>,
    ) -> Option<Problem> {
        let running = self.slots.iter().flatten().filter(|task| self.runs(task));
        let mut affected = running.filter_map(|task| Some((task, cause(task)?)));
        let (first, text) = affected.next()?;
        let summary = match affected.count() {
            0 => format!("{} runs {condition}", first.name()),
            more => format!("{} tasks run {condition}", more + 1),
        };
        Some(Problem {
            task: first.id.clone(),
            ..self.problem(kind, summary).because(text)
        })
    }
}
