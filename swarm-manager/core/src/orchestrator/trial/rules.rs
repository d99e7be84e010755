//! Which services and which updates can have canaries.

use alloc::{format, string::String};

use swarm_model::{
    labels::{
        update::{CANARY, Canaries, canaries},
        volume,
    },
    rollout::replaces_tasks,
    types::{FailureAction, Service, ServiceMode, ServiceSpec, TrialState},
    volumes::{mounted, prototype},
};

/// The canaries of a service that can have some. An earlier release may have stored any label.
pub(crate) fn canaries_of(spec: &ServiceSpec) -> Option<Canaries> {
    let found = canaries(&spec.annotations.labels).ok()?;
    found.filter(|_| check(spec).is_ok())
}

/// How many canaries a trial of the service has.
pub(crate) fn wanted_canaries(service: &Service) -> usize {
    let count = canaries_of(&service.spec).map_or(0, |canaries| canaries.count);
    let replicas = service.spec.mode.concurrent_tasks().unwrap_or(0);
    usize::try_from(count.min(replicas)).unwrap_or(usize::MAX)
}

/// Refuses [`CANARY`] on a service whose releases cannot run side by side.
pub(crate) fn check(spec: &ServiceSpec) -> Result<(), String> {
    let labels = &spec.annotations.labels;
    if canaries(labels)?.is_none() {
        return Ok(());
    }
    let refuse = |reason: &str| Err(format!("label {CANARY}: {reason}"));
    if !matches!(spec.mode, ServiceMode::Replicated { .. }) {
        return refuse("only a replicated service can have canaries, not a job or a global one");
    }
    let action = spec.update.as_ref().map(|config| config.failure_action);
    if action == Some(FailureAction::Continue) {
        return refuse(
            "the failure action continue would roll out a release whose canary has failed",
        );
    }

    let service = Service {
        spec: spec.clone(),
        ..Service::default()
    };
    let has_many_writers = volume::has_many_writers(labels) == Some(true);
    for mount in mounted(&prototype(&service, 1)) {
        let name = &mount.name;
        if mount.is_per_slot {
            return refuse(&format!(
                "a canary would share the volume {name} with the task of its slot"
            ));
        }
        if mount.is_writable && !has_many_writers {
            return refuse(&format!(
                "a canary would write to the volume {name} beside the old tasks: if that is safe, add the label {}=many",
                volume::WRITERS
            ));
        }
    }
    Ok(())
}

/// Refuses an update that would roll out the release of a failed canary, because it lacks the label.
pub(crate) fn check_failed_trial(service: &Service, new: &ServiceSpec) -> Result<(), String> {
    let has_failed = service
        .trial
        .is_some_and(|trial| trial.state == TrialState::Failed);
    if !has_failed || canaries_of(new).is_some() || replaces_tasks(&service.spec, new) {
        return Ok(());
    }
    Err(format!(
        "without the label {CANARY}, all tasks would get the release whose canary has failed. Roll the service back first"
    ))
}

/// Refuses a trial of `new` beside tasks of `old`. Both share the service's ports and virtual IPs.
pub(crate) fn check_trial(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), String> {
    let ports = |spec: &ServiceSpec| {
        let mut endpoint = spec.endpoint.clone().unwrap_or_default();
        endpoint.ports.sort();
        endpoint
    };
    let networks = |spec: &ServiceSpec| {
        let mut networks = spec.task.networks.clone();
        networks.sort_by(|one, other| one.network.cmp(&other.network));
        (networks, spec.task.node_network)
    };
    if ports(old) == ports(new) && networks(old) == networks(new) {
        return Ok(());
    }
    Err(format!(
        "label {CANARY}: a canary cannot have other ports or networks than the old tasks. Make this change without the label"
    ))
}
