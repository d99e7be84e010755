//! Whether another service is healthy or has completed, and why not. Every role reads the reasons,
//! so they quote no error of a task. They have no counts either, because each new one is a write.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    constraint::Constraint,
    devices::HostAccess,
    id::TaskId,
    labels::start::{self, Condition, Dependency, RELEASE},
    rollout::is_task_dirty,
    store::Draft,
    time::Timestamp,
    types::{
        Availability, Controller, Decision, Node, NodeState, Outcome, Service, ServiceMode, Task,
        TaskState, TrialState, UpdateState,
    },
};

use crate::orchestrator::{
    mode::job::has_succeeded,
    restart,
    slots::{Slot, SlotKey, Slots},
};

/// The action of a rollout that waits for a request.
const MISSING: &str = "missing";
/// How long the other requests of a deployment may take to arrive. The rollout then counts as
/// blocked, and still begins if they come later.
const MISSING_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a condition is not met.
#[derive(Debug, Default)]
struct Unmet {
    /// Empty if the tasks merely take their time.
    detail: String,
    /// Whether only a user can change it.
    is_final: bool,
    /// Whether a request has yet to come, which may be one of the same deployment.
    is_missing: bool,
    /// Whether canaries must be promoted first.
    awaits_trial: bool,
    /// The task that has failed for good.
    task: Option<TaskId>,
}

impl Unmet {
    fn for_now(detail: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
            ..Self::default()
        }
    }

    fn missing(detail: impl Into<String>) -> Self {
        Self {
            is_missing: true,
            ..Self::for_now(detail)
        }
    }

    fn on_trial(detail: impl Into<String>) -> Self {
        Self {
            awaits_trial: true,
            ..Self::for_now(detail)
        }
    }

    fn for_good(detail: impl Into<String>) -> Self {
        Self {
            is_final: true,
            ..Self::for_now(detail)
        }
    }

    fn text(&self, name: &str, condition: Condition) -> String {
        let goal = match condition {
            Condition::Healthy => "be healthy",
            Condition::Completed => "complete",
        };
        let colon = if self.detail.is_empty() { "" } else { ": " };
        format!("waiting for {name} to {goal}{colon}{}", self.detail)
    }
}

/// What keeps the service's rollout back; `None` if all its conditions are met.
pub(super) fn obstacle(draft: &Draft<'_>, service: &Service) -> Option<Decision> {
    let judge = |entry: &Dependency<'_>| {
        let other = find(draft, service, entry.name);
        let unmet = match other {
            Some(other) => check(draft, service, other, entry.condition).err()?,
            None => Unmet::missing("it does not exist"),
        };
        let name = other.map_or(entry.name, |it| it.spec.annotations.name.as_str());
        Some((unmet.text(name, entry.condition), unmet))
    };
    let entries = start::dependencies(&service.spec.annotations.labels).unwrap_or_default();
    let mut all: Vec<(String, Unmet)> = entries.iter().filter_map(judge).collect();
    // A long message is cut at its end.
    all.sort_by_key(|(_, unmet)| !unmet.is_final);
    let (_, worst) = all.first()?;
    let texts: Vec<&str> = all.iter().map(|(text, _)| text.as_str()).collect();
    let message = texts.join("; ");
    let decision = if worst.is_final {
        Decision::failed(Controller::Start, "blocked", message)
    } else if all.iter().any(|(_, unmet)| unmet.is_missing) {
        let has_failed = missing(service).is_some_and(|it| it.outcome == Outcome::Failed);
        if has_failed || deadline(service).is_some_and(|at| at <= draft.now()) {
            Decision::failed(Controller::Start, MISSING, message)
        } else {
            Decision::waiting(Controller::Start, MISSING, message)
        }
    } else if all.iter().any(|(_, unmet)| unmet.awaits_trial) {
        Decision::waiting(Controller::Start, start::AWAITS_TRIAL, message)
    } else {
        Decision::waiting(Controller::Start, "waiting", message)
    };
    let task = worst.task.clone();
    Some(Decision { task, ..decision })
}

fn missing(service: &Service) -> Option<&Decision> {
    super::standing(service).filter(|it| it.action == MISSING)
}

/// When a rollout that waits for a request counts as blocked.
pub(crate) fn deadline(service: &Service) -> Option<Timestamp> {
    let waiting = missing(service).filter(|it| it.outcome == Outcome::Waiting);
    waiting.map(|it| it.at + MISSING_TIMEOUT)
}

/// The service that a name in the labels of `own` means.
pub(super) fn find<'d>(draft: &'d Draft<'_>, own: &Service, name: &str) -> Option<&'d Service> {
    let mut meanings = own.spec.annotations.meanings_of(name);
    meanings.find_map(|name| draft.service_by_name(&name))
}

/// Why a service of this kind never meets the condition.
pub(crate) fn mismatch(other: &Service, condition: Condition) -> Option<&'static str> {
    match (condition, other.spec.mode.is_job()) {
        (_, true) if other.cron.is_some() => Some("it is a cron job, which no deployment runs"),
        (Condition::Healthy, true) => Some("it is a job, whose condition is completed"),
        (Condition::Completed, false) => Some("it is not a job, so its condition is healthy"),
        (Condition::Healthy, false) | (Condition::Completed, true) => None,
    }
}

fn check(
    draft: &Draft<'_>,
    own: &Service,
    other: &Service,
    condition: Condition,
) -> Result<(), Unmet> {
    if let Some(reason) = mismatch(other, condition) {
        return Err(Unmet::for_good(reason));
    }
    if is_of_other_release(own, other, condition) {
        return Err(Unmet::missing(format!("its label {RELEASE} differs")));
    }
    if other.start_hold.is_some() {
        return Err(held(other));
    }
    let slots = Slots::of(draft.tasks_of_service(&other.id).collect(), other);
    match condition {
        Condition::Healthy => {
            check_rollout(draft, own, other)?;
            check_places(draft, other, &slots, |slot| {
                slot.live().any(|task| serves(draft, task))
            })
            .map_err(|unmet| given_up(draft, other, &slots).unwrap_or(unmet))
        }
        // The job's earlier specification does not prepare what this rollout needs.
        Condition::Completed if is_rolled_back(own, other) => {
            Err(Unmet::for_good("it was rolled back"))
        }
        Condition::Completed => {
            check_places(draft, other, &slots, has_succeeded).map_err(|it| failure(&slots, it))
        }
    }
}

/// Why the rollout of another service has not begun.
fn held(other: &Service) -> Unmet {
    let trial = other.open_trial().map(|trial| trial.state);
    match (trial, super::standing(other)) {
        (Some(TrialState::Failed), _) => Unmet::for_good("its canary has failed"),
        (Some(TrialState::Starting | TrialState::Running), _) => {
            Unmet::on_trial("its canaries are not promoted yet")
        }
        (_, Some(wait)) if wait.outcome == Outcome::Failed => {
            Unmet::for_good("its own rollout is blocked")
        }
        (_, Some(wait)) if wait.action == start::AWAITS_TRIAL => {
            Unmet::on_trial("its own rollout waits")
        }
        (_, _) => Unmet::for_now("its own rollout waits"),
    }
}

/// Whether a rollback has started the job's current run during the wait.
fn is_rolled_back(own: &Service, job: &Service) -> bool {
    (own.start_hold.zip(job.job_status))
        .is_some_and(|(hold, run)| run.is_rollback && hold.since <= run.last_execution)
}

/// A job without the label may be yesterday's. A long-running service takes part only if it has the
/// label and the same stack, so that a shared database needs none.
fn is_of_other_release(own: &Service, other: &Service, condition: Condition) -> bool {
    let (own, other) = (&own.spec.annotations, &other.spec.annotations);
    let (wanted, found) = (own.labels.get(RELEASE), other.labels.get(RELEASE));
    let takes_part =
        condition == Condition::Completed || (found.is_some() && own.stack() == other.stack());
    wanted.is_some() && takes_part && wanted != found
}

/// Fails until the other service's last update is over, and its old tasks have ended.
fn check_rollout(draft: &Draft<'_>, own: &Service, other: &Service) -> Result<(), Unmet> {
    let in_progress = || Err(Unmet::for_now("its update is in progress"));
    if let Some(status) = &other.update_status {
        let is_recent = own
            .start_hold
            .is_some_and(|it| it.since <= status.started_at);
        match status.state {
            UpdateState::Paused | UpdateState::RollbackPaused => {
                return Err(Unmet::for_good("its update is paused"));
            }
            UpdateState::RollbackStarted | UpdateState::RollbackCompleted if is_recent => {
                return Err(Unmet::for_good("its update was rolled back"));
            }
            UpdateState::Updating | UpdateState::RollbackStarted => return in_progress(),
            UpdateState::Completed | UpdateState::RollbackCompleted => {}
        }
    }
    let is_old = |task: &Task| {
        let node = draft.node(&task.node);
        // No update comes to the task of a global service on a paused node.
        let is_left = other.spec.mode.is_per_node() && !node.is_some_and(is_active);
        !task.status.state.is_terminal()
            && (task.node.is_empty() || is_up(draft, task))
            && !is_left
            && is_task_dirty(other, task, node)
    };
    if draft.tasks_of_service(&other.id).any(is_old) {
        return in_progress();
    }
    Ok(())
}

/// Fails unless the service has places for tasks, and each of them `is_done`.
fn check_places(
    draft: &Draft<'_>,
    service: &Service,
    slots: &Slots<'_>,
    is_done: impl Fn(&Slot<'_>) -> bool,
) -> Result<(), Unmet> {
    let count = |found: usize| u64::try_from(found).unwrap_or(u64::MAX);
    let (wanted, done) = match service.spec.mode {
        ServiceMode::Replicated { replicas: wanted }
        | ServiceMode::ReplicatedJob {
            total_completions: wanted,
            ..
        } => {
            let done = slots.by_key.values().filter(|slot| is_done(slot));
            (wanted, count(done.count()))
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let places = places_of_nodes(draft, service);
            let found = places.iter().filter_map(|key| slots.by_key.get(key));
            let done = found.filter(|slot| is_done(slot));
            (count(places.len()), count(done.count()))
        }
    };
    match wanted {
        0 => Err(Unmet::missing("it has no tasks")),
        wanted if done < wanted => Err(Unmet::default()),
        _ => Ok(()),
    }
}

fn places_of_nodes(draft: &Draft<'_>, service: &Service) -> Vec<SlotKey> {
    let constraints = Constraint::parse_all(&service.spec.task.placement.constraints);
    let access = HostAccess::of(&service.spec.task.container);
    let fits = |node: &Node| {
        constraints.iter().all(|it| it.matches(node)) && access.refusal_of(node).is_none()
    };
    let nodes = draft.nodes().filter(|node| is_active(node) && fits(node));
    nodes.map(|node| SlotKey::Node(node.id.clone())).collect()
}

/// A node counts while its agent reconnects, or that moment would release a rollout.
fn is_active(node: &Node) -> bool {
    node.status.state != NodeState::Down && node.spec.availability == Availability::Active
}

fn is_up(draft: &Draft<'_>, task: &Task) -> bool {
    (draft.node(&task.node)).is_some_and(|node| node.status.state != NodeState::Down)
}

fn serves(draft: &Draft<'_>, task: &Task) -> bool {
    let container = task.status.container.as_ref();
    task.status.state == TaskState::Running
        && !task.draining
        && !container.is_some_and(|it| it.unhealthy)
        && is_up(draft, task)
}

/// The end of a task that keeps a service from becoming healthy, if it has one.
fn given_up(draft: &Draft<'_>, service: &Service, slots: &Slots<'_>) -> Option<Unmet> {
    let finished = (slots.by_key.values()).filter(|slot| restart::is_finished(slot));
    let task = finished.filter_map(Slot::newest).find(|task| {
        let node = draft.node(&task.node);
        let is_left = service.spec.mode.is_per_node() && !node.is_some_and(is_active);
        // An update replaces a task of an earlier specification.
        !is_left && !is_task_dirty(service, task, node)
    })?;
    let end = if task.status.state == TaskState::Complete {
        "exited".into()
    } else {
        format!("failed{}", restart::how_failed(task))
    };
    Some(Unmet {
        task: Some(task.id.clone()),
        ..Unmet::for_good(format!("it has {end}, and is not restarted"))
    })
}

/// The failure that keeps a job from completing, if it has one.
fn failure(slots: &Slots<'_>, otherwise: Unmet) -> Unmet {
    let open = || slots.by_key.values().filter(|slot| !has_succeeded(slot));
    let given_up = open().find(|slot| restart::is_finished(slot));
    if let Some(task) = given_up.and_then(Slot::newest) {
        return Unmet {
            task: Some(task.id.clone()),
            ..Unmet::for_good(format!("it has failed{}", restart::how_failed(task)))
        };
    }
    let mut ended = open().flat_map(|slot| slot.tasks.iter().rev());
    ended
        .find(|task| restart::ended_by_itself(task))
        .map_or(otherwise, |task| {
            Unmet::for_now(format!(
                "it is tried again after failing{}",
                restart::how_failed(task)
            ))
        })
}
