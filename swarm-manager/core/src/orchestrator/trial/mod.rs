//! The changes of a trial's state, with the decisions that explain them. [`super::canary`] makes
//! the tasks follow it.

mod rules;

use alloc::{format, string::String};

use swarm_go::duration;
use swarm_model::{
    rollout::replaces_tasks,
    time::Timestamp,
    types::{Controller, Decision, Service, Trial, TrialState},
};

pub(crate) use rules::{canaries_of, check, check_failed_trial, check_trial, wanted_canaries};

/// Gives an update whose rollout is held its trial. Canaries that run stay, unless it replaces them.
pub(crate) fn on_update(before: &Service, service: &mut Service, now: Timestamp) {
    if canaries_of(&service.spec).is_none() || service.spec_in_force().is_none() {
        return end(service, now);
    }
    if before.open_trial().is_none() || replaces_tasks(&before.spec, &service.spec) {
        return restart(service, now);
    }
    retry(service, now);
}

/// Begins a trial that has failed again.
pub(crate) fn retry(service: &mut Service, now: Timestamp) {
    if service
        .trial
        .is_some_and(|trial| trial.state == TrialState::Failed)
    {
        restart(service, now);
    }
}

fn restart(service: &mut Service, now: Timestamp) {
    service.trial = Some(Trial {
        state: TrialState::Waiting,
        since: now,
        release: service.trial.map_or(0, |trial| trial.release),
    });
    let message = "an update has begun another trial";
    service.settle(
        now,
        Decision::done(Controller::Canary, "superseded", message),
    );
}

/// Lets the canaries start, because the start order is met.
pub(crate) fn begin(service: &mut Service, now: Timestamp) {
    enter(service, TrialState::Starting, now);
}

/// Lets the rollout begin. `cause` ends the sentence of the decision.
pub(crate) fn promote(service: &mut Service, cause: &str, now: Timestamp) {
    enter(service, TrialState::Promoted, now);
    let message = format!("the canaries are promoted {cause}");
    service.decide(now, Decision::done(Controller::Canary, "promote", message));
}

/// Ends the trial of a service whose rollout no longer waits for it.
pub(crate) fn end(service: &mut Service, now: Timestamp) {
    if service.open_trial().is_some() {
        enter(service, TrialState::Over, now);
        service.settle(
            now,
            Decision::done(Controller::Canary, "end", "the trial has ended"),
        );
    }
}

pub(super) fn enter(service: &mut Service, state: TrialState, now: Timestamp) {
    let Some(trial) = &mut service.trial else {
        return;
    };
    trial.state = state;
    trial.since = now;

    let (action, message) = match state {
        TrialState::Starting => ("start", "the canaries start beside the old tasks".into()),
        TrialState::Running => ("run", awaited_promotion(service)),
        TrialState::Waiting | TrialState::Failed | TrialState::Promoted | TrialState::Over => {
            return;
        }
    };
    service.decide(now, Decision::waiting(Controller::Canary, action, message));
}

fn awaited_promotion(service: &Service) -> String {
    // Docker's client shows no other trace of the number that its promotion needs.
    let release = service.trial.map_or(0, |trial| trial.release);
    let running = match wanted_canaries(service) {
        1 => format!("1 canary of release {release} runs"),
        count => format!("{count} canaries of release {release} run"),
    };
    let name = &service.spec.annotations.name;
    let command = format!("`service promote {name}`");

    match canaries_of(&service.spec).and_then(|canaries| canaries.promote_after) {
        Some(time) => {
            let time = duration::format(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
            format!("{running}; the rollout begins after {time}, or with {command}")
        }
        None => format!("{running}; {command} begins the rollout"),
    }
}
