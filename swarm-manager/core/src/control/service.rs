//! Creating, updating, rolling back and removing services. The specification is checked by itself,
//! and against the store where it depends on other objects (names, ports, networks).

use alloc::{boxed::Box, format, vec::Vec};
use core::mem::discriminant;

use swarm_model::{
    devices::HostAccess,
    error::{Code, ControlError, Reason},
    feature_level,
    id::{Random, ServiceId},
    labels::{self, policy, sleep, traffic},
    requests::check_service_etc_files,
    store::{Object, ObjectId, Store, Transaction, check_references, overlap},
    time::Timestamp,
    types::{FeatureLevel, JobStatus, Meta, Network, Service, ServiceMode, ServiceSpec, Version},
};

use super::{
    check_version,
    validate::{self, ports, sizes},
    volume::check_volume_policy,
};
use crate::orchestrator::{self, changes, cron, start_order};

/// Creates a service.
pub fn create_service(
    store: &Store,
    spec: ServiceSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(ServiceId, Transaction), ControlError> {
    sizes::service(&spec, None)?;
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
    let rolled_back = rollback.then(|| changes::roll_back(store, current, None, now));
    let service = rolled_back
        .flatten()
        .unwrap_or_else(|| changes::update(store, current, spec, author, now));
    Ok(Transaction::new(now).put(Object::Service(Box::new(service)), current.meta.version))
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
    Transaction::new(now).put(Object::Service(Box::new(service)), current.meta.version)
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
    const LEVEL: FeatureLevel = FeatureLevel(7);

    let mut names = [traffic::STOP_DELAY].into_iter();
    match names.find(|name| spec.annotations.labels.contains_key(*name)) {
        Some(name) if feature_level::of(store) < LEVEL => {
            Err(feature_level::not_yet(&format!("the label {name}"), LEVEL))
        }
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
