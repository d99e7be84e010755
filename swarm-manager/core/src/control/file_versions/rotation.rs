//! `secret update` and `config update`: a new version and the updates of its services, in one
//! transaction.

use alloc::{boxed::Box, collections::BTreeSet, format, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    id::{FileId, Random},
    limits::MAX_ROTATION_BYTES,
    requests::{RotatedService, Rotation, find_file},
    store::{Object, Store, Transaction, size_of},
    time::Timestamp,
    types::{FileData, FileKind, FileSpec, Service, ServiceSpec, StoredFile, UpdateState},
};

use super::replace;
use crate::orchestrator::version_notes::decision;
use crate::{
    control::{
        secrets_configs::check_current,
        validate::{backups, secret_env},
    },
    orchestrator::changes,
};

/// Gives `data` to the secret or config that a user names, and to all its services. Equal content
/// makes no version, and changes only the services that have a retired one, as after a rollback.
pub fn rotate_file(
    store: &Store,
    kind: FileKind,
    given: &str,
    data: &FileData,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(Rotation, Transaction), ControlError> {
    let current = find_file(store, kind, given)?;
    check_current(current)?;
    check_no_driver(current)?;
    backups::check_new_content(store, &current.spec, data)?;
    rotate(store, current, data, now, rng)
}

/// Gives `data` to the current version of a secret or config, and to all its services.
pub(in crate::control) fn rotate(
    store: &Store,
    current: &StoredFile,
    data: &FileData,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(Rotation, Transaction), ControlError> {
    let is_new = *data != current.spec.data;
    let (file, mut transaction) = if is_new {
        let spec = FileSpec {
            data: data.clone(),
            ..current.spec.clone()
        };
        replace(store, current, spec, now, rng)?
    } else {
        (current.id.clone(), Transaction::new(now))
    };
    let all = |_: &Service| true;
    let services = roll_services(store, (current, &file, data), all, &mut transaction, now)?;
    let rotation = Rotation {
        file,
        is_new,
        services,
    };
    Ok((rotation, transaction))
}

/// Adds the updates that give `file`, the version of `current` with `data`, to the chosen services.
pub(super) fn roll_services(
    store: &Store,
    (current, file, data): (&StoredFile, &FileId, &FileData),
    is_chosen: impl Fn(&Service) -> bool,
    transaction: &mut Transaction,
    now: Timestamp,
) -> Result<Vec<RotatedService>, ControlError> {
    let kind = current.kind;
    let versions = store.versions_of(current).map(|it| &it.id);
    let others: BTreeSet<&FileId> = versions.filter(|id| *id != file).collect();
    let mut services = Vec::new();
    for service in store.services().filter(|service| is_chosen(service)) {
        if !uses(&service.spec, kind, &others) && !uses(service.serving_spec(), kind, &others) {
            continue;
        }
        check_not_paused(service)?;
        let mut next = changes::rotate(
            store,
            service,
            |spec| exchange(spec, kind, &others, file),
            now,
        );
        let content = (!current.spec.is_template).then_some((file, data));
        secret_env::check_contents(store, &next.spec, content).map_err(|error| {
            let name = &service.spec.annotations.name;
            ControlError::new(error.code, format!("service {name}: {}", error.message))
        })?;
        next.decide(now, decision(current.lineage(), false));
        let before = core::mem::replace(transaction, Transaction::new(now));
        *transaction = before.put(Object::Service(Box::new(next)), service.meta.version);
        services.push(RotatedService {
            id: service.id.clone(),
            name: service.spec.annotations.name.clone(),
            is_job: service.spec.mode.is_job(),
        });
    }
    check_size(transaction, services.len())?;
    services.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(services)
}

fn uses(spec: &ServiceSpec, kind: FileKind, versions: &BTreeSet<&FileId>) -> bool {
    let mut used = spec.task.container.files();
    used.any(|(own, it)| own == kind && versions.contains(&it.file))
}

/// Puts the version `new` in the place of `others`.
fn exchange(spec: &mut ServiceSpec, kind: FileKind, others: &BTreeSet<&FileId>, new: &FileId) {
    for reference in spec.task.container.files_mut(kind) {
        if others.contains(&reference.file) {
            reference.file.clone_from(new);
        }
    }
}

/// Refuses to resume an update that has failed, unless only content can have been the cause.
fn check_not_paused(service: &Service) -> Result<(), ControlError> {
    let differs = |spec: &ServiceSpec| changes::differs_beyond_content(spec, &service.spec);
    let state = service.update_status.as_ref().map(|status| status.state);
    // While a rollout waits, the status is that of a repair.
    let is_paused = state == Some(UpdateState::Paused) && service.start_hold.is_none();
    // A job that has failed is paused too, and new content does not run it.
    let is_resumed = is_paused && !service.spec.mode.is_job();
    if !is_resumed || !service.previous_spec.as_ref().is_some_and(differs) {
        return Ok(());
    }
    let name = &service.spec.annotations.name;
    let text = format!(
        "the update of service {name} is paused after a failure, and new content would resume it: roll the service back or update it first"
    );
    Err(ControlError::new(Code::FailedPrecondition, text))
}

fn check_no_driver(file: &StoredFile) -> Result<(), ControlError> {
    let Some(driver) = &file.spec.driver else {
        return Ok(());
    };
    let (name, driver) = (&file.spec.annotations.name, &driver.name);
    let text = format!(
        "secret {name} gets its content from the driver {driver}: change it there, then use \"service update --force\""
    );
    Err(ControlError::new(Code::InvalidArgument, text))
}

fn check_size(transaction: &Transaction, services: usize) -> Result<(), ControlError> {
    if size_of(transaction) <= MAX_ROTATION_BYTES {
        return Ok(());
    }
    let text = format!(
        "cannot update {services} services at once: with the content, their specifications take more than {} MiB. Give the new content another name, and update them one by one",
        MAX_ROTATION_BYTES >> 20
    );
    Err(ControlError::new(Code::InvalidArgument, text))
}
