//! The problems that controllers have found with a service: a run of a cron job that has failed or
//! is late, a rollout that cannot go on or was rolled back, and other failures that stand.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    requests::{Problem, ProblemKind},
    store::Store,
    time::Timestamp,
    types::{Controller, Decision, Outcome, RunState, Service, TrialState, UpdateState},
};

use super::{GRACE, services::with_error_of};

/// The action of a rollout that waits for a service that does not exist.
const MISSING: &str = "missing";
/// How long after its time a run may wait, as for the one before it.
const OVERDUE_AFTER: Duration = Duration::from_mins(5);

pub(super) fn problems(store: &Store, service: &Service, now: Timestamp) -> Vec<Problem> {
    let standing = service.standing_decisions();
    let standing = standing.filter_map(|it| of_standing(service, it, now));
    let runs = failed_run(store, service).or_else(|| missed_run(service));
    let others = [
        runs,
        overdue_run(service, now),
        rolled_back(service),
        late_canary(store, service, now),
    ];
    standing.chain(others.into_iter().flatten()).collect()
}

fn problem(service: &Service, kind: ProblemKind, summary: impl Into<String>) -> Problem {
    let name = service.spec.annotations.name.as_str();
    Problem::new(kind, ["service", service.id.as_str(), name], summary)
}

fn of_standing(service: &Service, decision: &Decision, now: Timestamp) -> Option<Problem> {
    // The services of a stack arrive one by one.
    let is_missing = decision.action == MISSING && now.since(decision.at) >= GRACE;
    if decision.is_by(Controller::Cron) || !(decision.outcome == Outcome::Failed || is_missing) {
        return None;
    }
    let has_failed_trial = service
        .trial
        .is_some_and(|trial| trial.state == TrialState::Failed);
    let found = if decision.is_by(Controller::Start) {
        Problem {
            is_error: service.spec_in_force().is_none() && !service.spec.mode.is_job(),
            ..problem(
                service,
                ProblemKind::RolloutBlocked,
                "the rollout is blocked",
            )
        }
    } else if decision.is_by(Controller::Canary) && has_failed_trial {
        problem(service, ProblemKind::UpdatePaused, "its canary has failed")
    } else if decision.is_by(Controller::Canary) {
        problem(service, ProblemKind::RolloutBlocked, "its trial is blocked")
    } else if decision.is_by(Controller::Rebalance) {
        problem(
            service,
            ProblemKind::RebalanceFailed,
            "a task could not be moved",
        )
    } else if decision.is_by(Controller::Devices) {
        problem(
            service,
            ProblemKind::NoDevices,
            "no node offers what it needs",
        )
    } else {
        // A later release has made the decision.
        Problem {
            kind: format!("{}-failed", decision.controller),
            ..problem(
                service,
                ProblemKind::RolloutBlocked,
                "a controller has failed",
            )
        }
    };
    Some(Problem {
        task: decision.task.clone().unwrap_or_default(),
        since: decision.at,
        ..found.because(&decision.message)
    })
}

/// A canary that gets no node or no image. No old task makes room for it.
fn late_canary(store: &Store, service: &Service, now: Timestamp) -> Option<Problem> {
    let trial = service.trial?;
    if trial.state != TrialState::Starting || now.since(trial.since) < GRACE {
        return None;
    }
    let mut tasks = store.tasks_of_service(&service.id);
    let canary =
        tasks.find(|task| task.is_canary && task.is_wanted() && !task.status.err.is_empty())?;

    let found = problem(
        service,
        ProblemKind::RolloutBlocked,
        "its canary does not start",
    );
    Some(with_error_of(found, canary))
}

/// It goes by the job's status, because other decisions can follow a failure before the next run.
fn failed_run(store: &Store, service: &Service) -> Option<Problem> {
    let run = service.cron.as_ref()?.last_run?;
    let summary = match run.state {
        RunState::Failed => "the last run has failed",
        RunState::TimedOut => "the last run has timed out",
        RunState::Running | RunState::Succeeded => return None,
    };
    let found = problem(service, ProblemKind::JobFailed, summary);
    let mut decisions = service.decisions.iter();
    let decision =
        decisions.rfind(|it| it.is_by(Controller::Cron) && it.outcome == Outcome::Failed);
    let task = decision.and_then(|it| store.task(it.task.as_ref()?));
    let found = match task {
        Some(task) => with_error_of(found, task),
        None => found.because(decision.map_or("", |it| it.message.as_str())),
    };
    Some(Problem {
        since: run.ended_at.unwrap_or_default(),
        ..found
    })
}

fn missed_run(service: &Service) -> Option<Problem> {
    let cron = service.cron.as_ref()?;
    let last_start = cron.last_run.map_or_default(|run| run.started_at);
    let since = cron.missed.filter(|at| *at > cron.since.max(last_start))?;
    let found = problem(service, ProblemKind::RunMissed, "a run was missed");
    Some(Problem {
        since,
        ..found.because("it could not start within its deadline")
    })
}

fn overdue_run(service: &Service, now: Timestamp) -> Option<Problem> {
    let cron = service.cron.as_ref()?;
    let since = cron.next_run.filter(|at| now.since(*at) >= OVERDUE_AFTER)?;
    let cause = if cron.running().is_some() {
        "the run before it has not ended"
    } else {
        let decision = service.standing_decisions().next();
        decision.map_or("it has not begun", |it| it.message.as_str())
    };
    let found = problem(service, ProblemKind::RunOverdue, "a run is overdue");
    Some(Problem {
        since,
        ..found.because(cause)
    })
}

/// An automatic rollback is a problem until the next update. One by hand is none.
fn rolled_back(service: &Service) -> Option<Problem> {
    let update = service.update_status.as_ref()?;
    let states = [UpdateState::RollbackStarted, UpdateState::RollbackCompleted];
    let decision = service.latest_decision(Controller::Update);
    let decision =
        decision.filter(|it| it.at == update.started_at && states.contains(&update.state))?;
    let summary = "its last update has failed, and was rolled back";
    let mut found = problem(service, ProblemKind::RolledBack, summary).because(&decision.message);
    if !decision.detail.is_empty() {
        found.cause.clone_from(&decision.detail);
    }
    Some(Problem {
        task: decision.task.clone().unwrap_or_default(),
        since: decision.at,
        ..found
    })
}
