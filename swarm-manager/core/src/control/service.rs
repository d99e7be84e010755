//! Creating, updating, rolling back and removing services. The specification is checked by itself,
//! and against the store where it depends on other objects (names, ports, networks).

use alloc::{boxed::Box, format, vec::Vec};
use core::mem::discriminant;

use swarm_model::{
    devices::HostAccess,
    error::{Code, ControlError, Reason},
    feature_level,
    id::{Random, ServiceId},
    labels::{
        self, policy, sleep, traffic,
        update::{self, ReleaseCommand},
    },
    requests::check_service_etc_files,
    store::{Object, ObjectId, Store, Transaction, check_references, overlap},
    time::Timestamp,
    types::{
        JobStatus, Meta, Network, RELEASES_LEVEL, Service, ServiceMode, ServiceSpec, TrialState,
        Version,
    },
};

use super::{
    check_version, releases,
    validate::{self, invalid, ports, sizes},
    volume::check_volume_policy,
};
use crate::orchestrator::{self, changes, cron, start_order, trial};

/// Creates a service.
pub fn create_service(
    store: &Store,
    spec: ServiceSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(ServiceId, Transaction), ControlError> {
    sizes::service(&spec, None)?;
    if let Some(command) = update::command(&spec.annotations.labels).map_err(invalid)? {
        let label = command.label();
        return Err(invalid(format!(
            "label {label} applies only to the update of a service"
        )));
    }
    validate::service_spec(&spec, None)?;
    check_service_etc_files(&spec, None)?;
    let name = &spec.annotations.name;
    if store.service_by_name(name).is_some() {
        return Err(ControlError::new(
            Code::AlreadyExists,
            format!("name conflicts with an existing object: service {name} already exists"),
        ));
    }
    check_needs(store, &spec, None)?;
    check_schedule(&spec, now)?;
    let cron = cron::on_create(&spec, now);
    let job_status = spec.mode.is_job().then_some(JobStatus {
        last_execution: now,
        ..JobStatus::default()
    });
    let mut service = Service {
        id: ServiceId::random(rng),
        meta: Meta::of_new_object(store.index()),
        spec,
        spec_version: 1,
        job_status,
        cron,
        ..Service::default()
    };
    start_order::on_create(&mut service, now);
    let id = service.id.clone();
    Ok((
        id,
        Transaction::new(now).create(Object::Service(Box::new(service))),
    ))
}

/// Changes a service that the caller saw at `version`. With `rollback` the previous specification
/// comes back and `spec` is ignored.
pub fn update_service(
    store: &Store,
    id: &ServiceId,
    version: Version,
    spec: ServiceSpec,
    rollback: bool,
    author: &str,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let current = find(store, id)?;
    check_version(version, current.meta)?;
    let command = update::command(&spec.annotations.labels);
    if !rollback && let Some(command) = command.map_err(invalid)? {
        return obey(store, current, spec, command, now);
    }

    let wanted = if rollback { previous(current)? } else { &spec };
    sizes::service(wanted, Some(&current.spec))?;
    if !rollback {
        validate::service_spec(wanted, Some(&current.spec))?;
        check_schedule(wanted, now)?;
        check_service_etc_files(wanted, Some(&current.spec))?;
    }
    check_update(&current.spec, wanted)?;
    check_some_node_allows(store, &current.spec, wanted)?;
    check_needs(store, wanted, Some(id))?;
    if !rollback {
        trial::check_failed_trial(current, &spec).map_err(invalid)?;
    }
    let rolled_back = rollback.then(|| changes::roll_back(store, current, None, now));
    let service = rolled_back
        .flatten()
        .unwrap_or_else(|| changes::update(store, current, spec, author, now));
    if let Some(old) = service.open_trial().and_then(|_| service.spec_in_force()) {
        trial::check_trial(old, &service.spec).map_err(invalid)?;
    }
    Ok(put(current, service, now))
}

/// Carries out the command in a label. `spec` must have no other change.
fn obey(
    store: &Store,
    current: &Service,
    mut spec: ServiceSpec,
    command: ReleaseCommand,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let label = command.label();
    check_level(store, &spec)?;
    spec.annotations.labels.remove(label);
    if !changes::is_same(&current.spec, &spec) {
        return Err(invalid(format!(
            "label {label} may not be combined with other changes"
        )));
    }

    match command {
        ReleaseCommand::Promote(release) => promote(current, release, now),
        ReleaseCommand::Restore(release) => {
            let spec = releases::restored_spec(store, current, release, now)?;
            restore_service(store, &current.id, current.meta.version, spec, release, now)
        }
    }
}

fn promote(current: &Service, release: u64, now: Timestamp) -> Result<Transaction, ControlError> {
    let name = &current.spec.annotations.name;
    let refusal = match current.open_trial() {
        None => format!("service {name} has no canaries to promote"),
        Some(trial) if trial.release != release => format!(
            "the canaries of service {name} are of release {}, not {release}",
            trial.release
        ),
        Some(trial) if trial.state == TrialState::Failed => {
            format!(
                "a canary of service {name} has failed: roll the service back, or update it again"
            )
        }
        Some(trial) if !matches!(trial.state, TrialState::Running | TrialState::Promoted) => {
            format!("not all canaries of service {name} run yet")
        }
        Some(_) => {
            let mut service = current.clone();
            trial::promote(&mut service, "on request", now);
            return Ok(put(current, service, now));
        }
    };
    Err(ControlError::new(Code::FailedPrecondition, refusal))
}

/// Returns a service that the caller saw at `version` to `spec`, which it had in a release.
pub(super) fn restore_service(
    store: &Store,
    id: &ServiceId,
    version: Version,
    spec: ServiceSpec,
    release: u64,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let current = find(store, id)?;
    check_version(version, current.meta)?;
    sizes::service(&spec, Some(&current.spec))?;
    check_update(&current.spec, &spec)?;
    check_some_node_allows(store, &current.spec, &spec)?;
    check_needs(store, &spec, Some(id))?;
    Ok(put(
        current,
        changes::restore(store, current, spec, release, now),
        now,
    ))
}

fn put(current: &Service, next: Service, now: Timestamp) -> Transaction {
    Transaction::new(now).put(Object::Service(Box::new(next)), current.meta.version)
}

/// Removes a service at once, as Docker does. The leader then stops the tasks, because they have no
/// service any more.
pub fn remove_service(
    store: &Store,
    id: &ServiceId,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let version = find(store, id)?.meta.version;
    Ok(Transaction::new(now).remove(ObjectId::Service(id.clone()), version))
}

/// Starts the tasks of a service that sleeps. For any other, the transaction is empty.
pub fn wake_service(current: &Service, now: Timestamp) -> Transaction {
    let mut service = current.clone();
    orchestrator::sleep::wake(&mut service, "a request", now);
    if service == *current {
        return Transaction::new(now);
    }
    put(current, service, now)
}

fn find<'a>(store: &'a Store, id: &ServiceId) -> Result<&'a Service, ControlError> {
    store
        .service(id)
        .ok_or_else(|| ControlError::new(Code::NotFound, format!("service {id} not found")))
}

fn previous(service: &Service) -> Result<&ServiceSpec, ControlError> {
    service.rollback_spec().ok_or_else(|| {
        ControlError::new(
            Code::FailedPrecondition,
            format!("service {} does not have a previous spec", service.id),
        )
    })
}

/// Refuses changes that an update cannot make: the name and the mode.
fn check_update(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), ControlError> {
    if old.annotations.name != new.annotations.name {
        return Err(ControlError::new(
            Code::Unimplemented,
            "renaming services is not supported",
        ));
    }
    if discriminant(&old.mode) != discriminant(&new.mode) {
        return Err(
            ControlError::new(Code::Unimplemented, "service mode change is not allowed")
                .because(Reason::ModeChange),
        );
    }
    Ok(())
}

/// A global service loses its tasks at once on the nodes that do not allow its devices, and no
/// update fails that could be rolled back. So a misspelt device must not end all of them.
fn check_some_node_allows(
    store: &Store,
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Result<(), ControlError> {
    let [old_access, access] = [old, new].map(|spec| HostAccess::of(&spec.task.container));
    let is_offered = |it: &HostAccess| store.nodes().any(|node| it.refusal_of(node).is_none());
    let label = access.label().filter(|_| new.mode == ServiceMode::Global);
    match label.filter(|_| is_offered(&old_access) && !is_offered(&access)) {
        Some(label) => Err(ControlError::new(
            Code::FailedPrecondition,
            format!(
                "label {label}: no node offers what the containers ask for, so this global service would lose all its tasks"
            ),
        )),
        None => Ok(()),
    }
}

fn check_schedule(spec: &ServiceSpec, now: Timestamp) -> Result<(), ControlError> {
    labels::cron::check(spec, now)
        .map_err(|error| ControlError::new(Code::InvalidArgument, format!("{error}")))
}

/// Checks the specification against other objects. All but the kind of the networks is checked
/// again when the transaction is applied.
fn check_needs(
    store: &Store,
    spec: &ServiceSpec,
    own: Option<&ServiceId>,
) -> Result<(), ControlError> {
    check_references(store, spec, own)?;
    ports::check(store, spec, own)?;
    let current = own.and_then(|id| store.service(id));
    let current_labels = current.map(|service| &service.spec.annotations.labels);
    check_volume_policy(store, &spec.annotations.labels, current_labels)?;
    check_level(store, spec)?;
    validate::start_order::check(store, &spec.annotations, current)?;
    validate::secret_env::check_contents(store, spec, None)?;
    validate::backups::check_service(store, spec)?;
    check_networks(store, spec)
}

/// Refuses the labels that a manager of 0.6.0 would not act on.
fn check_level(store: &Store, spec: &ServiceSpec) -> Result<(), ControlError> {
    let names = [
        traffic::STOP_DELAY,
        update::CANARY,
        update::PROMOTE,
        update::RESTORE,
    ];
    let mut names = names.into_iter();
    match names.find(|name| spec.annotations.labels.contains_key(*name)) {
        Some(name) if feature_level::of(store) < RELEASES_LEVEL => Err(feature_level::not_yet(
            &format!("the label {name}"),
            RELEASES_LEVEL,
        )),
        Some(_) | None => Ok(()),
    }
}

/// Refuses the ingress network, and networks on which one address would mean two tasks.
fn check_networks(store: &Store, spec: &ServiceSpec) -> Result<(), ControlError> {
    let refuse = |text| Err(ControlError::new(Code::InvalidArgument, text));
    let attached = spec.task.networks.iter();
    let attached = attached.filter_map(|attachment| store.network(&attachment.network));
    let mut seen: Vec<&Network> = Vec::new();
    for network in attached {
        let name = &network.spec.annotations.name;
        if network.spec.ingress {
            return refuse(format!(
                "Service cannot be explicitly attached to the ingress network \"{name}\""
            ));
        }
        let driver = &network.spec.driver;
        if driver.bypasses_data_path() && policy::is_set(&spec.annotations.labels) {
            return refuse(format!(
                "a policy has no effect on the {driver} network {name}: its packets bypass the data path"
            ));
        }
        if driver.bypasses_data_path() && sleep::is_set(&spec.annotations.labels) {
            return refuse(sleep::refusal(&format!(
                "the packets of the {driver} network {name} bypass the data path"
            )));
        }
        if let Some(other) = seen.iter().find(|other| overlap(network, other)) {
            let other = &other.spec.annotations.name;
            return refuse(format!(
                "networks {other} and {name} have overlapping subnets: a service cannot be attached to both"
            ));
        }
        seen.push(network);
    }
    Ok(())
}
