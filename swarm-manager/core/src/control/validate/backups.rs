//! The rules for the secret that turns off-site backups on.

use alloc::format;

use swarm_model::{
    backup_store::{BackupStore, InvalidStore},
    error::ControlError,
    feature_level,
    labels::backup::{KEEP, KEEP_ALL, SCHEDULE, retention},
    store::Store,
    types::{FeatureLevel, FileData, FileKind, FileSpec, ServiceSpec, StoredFile},
};

use super::invalid;
use crate::volumes::backups::is_labelled;

/// Checks a secret or config as it is about to be stored.
pub(in crate::control) fn check_file(
    store: &Store,
    kind: FileKind,
    spec: &FileSpec,
) -> Result<(), ControlError> {
    if !is_labelled(spec) {
        return Ok(());
    }
    let name = &spec.annotations.name;
    if kind != FileKind::Secret || spec.is_template || spec.driver.is_some() {
        return Err(invalid(format!(
            "label {SCHEDULE} needs a secret without a template or a driver"
        )));
    }
    BackupStore::parse(spec.data.bytes()).map_err(|error| unusable(name, &error))?;
    check_retention(store, spec)?;

    let mut others = store.current_files(kind).map(|it| &it.spec);
    if let Some(other) = others.find(|it| is_labelled(it) && it.annotations.name != *name) {
        let other = &other.annotations.name;
        return Err(invalid(format!(
            "secret {other} has the label {SCHEDULE} already: use `secret update {other}`, or remove it first"
        )));
    }
    let mounts = |spec: &ServiceSpec| {
        spec.task
            .container
            .secrets
            .iter()
            .any(|it| it.name == *name)
    };
    let mut services = store.services();
    match services.find(|it| mounts(&it.spec) || it.previous_spec.as_ref().is_some_and(mounts)) {
        Some(service) => Err(mounted(name, &service.spec)),
        None => Ok(()),
    }
}

/// Refuses to keep all snapshots while a manager of 0.6.0 could lead, which would make no backups.
fn check_retention(store: &Store, spec: &FileSpec) -> Result<(), ControlError> {
    const NEEDED: FeatureLevel = FeatureLevel(7);
    let keeps_all = retention(&spec.annotations.labels) == Ok(None);
    if keeps_all && feature_level::of(store) < NEEDED {
        let what = format!("label {KEEP}={KEEP_ALL}");
        return Err(feature_level::not_yet(&what, NEEDED));
    }
    Ok(())
}

/// Refuses content for a secret with these labels from which a shell would get other values, or
/// that some nodes cannot use. Content that has opened a store before passes.
pub(in crate::control) fn check_new_content(
    store: &Store,
    spec: &FileSpec,
    content: &FileData,
) -> Result<(), ControlError> {
    if !is_labelled(spec) {
        return Ok(());
    }
    let mut versions = store.files().filter(|file| is_labelled(&file.spec));
    if versions.any(|file| file.spec.data == *content) {
        return Ok(());
    }

    let parsed = BackupStore::parse_strictly(content.bytes());
    let parsed = parsed.map_err(|error| unusable(&spec.annotations.name, &error))?;

    // A manager of 0.6.0 cannot read such a secret, and an agent would not write the files.
    let carried = parsed.key_files().next();
    carried.map_or(Ok(()), |(file, _)| {
        feature_level::check_all(store, file.variable(), FeatureLevel(7))
    })
}

/// Refuses to remove the secret, so that a clean-up of unused secrets does not end the backups.
pub(in crate::control) fn check_removal(file: &StoredFile) -> Result<(), ControlError> {
    if file.retired || !is_labelled(&file.spec) {
        return Ok(());
    }

    let name = &file.spec.annotations.name;
    Err(invalid(format!(
        "secret '{name}' is in use by the off-site backups: `swarm-manager secret update --label-rm {SCHEDULE} {name}` turns them off"
    )))
}

fn unusable(secret: &str, error: &InvalidStore) -> ControlError {
    invalid(format!("cannot use secret {secret} for backups: {error}"))
}

/// Refuses a service that mounts the secret.
pub(in crate::control) fn check_service(
    store: &Store,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    let secrets = spec.task.container.secrets.iter();
    let mut stored = secrets.filter_map(|it| store.file(FileKind::Secret, &it.file));
    match stored.find(|it| store.versions_of(it).any(|it| is_labelled(&it.spec))) {
        Some(secret) => Err(mounted(&secret.spec.annotations.name, spec)),
        None => Ok(()),
    }
}

fn mounted(secret: &str, service: &ServiceSpec) -> ControlError {
    let service = &service.annotations.name;
    invalid(format!(
        "service {service} cannot mount secret {secret}: with the label {SCHEDULE}, it opens the backups of the whole swarm"
    ))
}
