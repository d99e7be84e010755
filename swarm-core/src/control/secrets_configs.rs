//! Creating, relabelling and removing secrets and configs.

use alloc::format;

use super::{
    Code, ControlError, check_version,
    validate::{self, sizes},
};
use crate::{
    id::{FileId, Random},
    labels::table::Kind,
    model::{FileKind, FileSpec, Meta, StoredFile, Version},
    store::{Object, ObjectId, Store, Transaction, check_file_unused},
    time::Timestamp,
};

/// Creates a secret or config.
pub fn create_file(
    store: &Store,
    kind: FileKind,
    spec: FileSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(FileId, Transaction), ControlError> {
    sizes::object(kind.name(), &spec.annotations, None)?;
    validate::file_spec(kind, &spec)?;
    let name = &spec.annotations.name;
    if store.file_by_name(kind, name).is_some() {
        let text = format!("{} {name} already exists", kind.name());
        return Err(ControlError::new(Code::AlreadyExists, text));
    }
    let file = StoredFile {
        id: FileId::random(rng),
        meta: Meta::of_new_object(store.index()),
        kind,
        spec,
    };
    let id = file.id.clone();
    Ok((id, Transaction::new(now).create(Object::File(file))))
}

/// Replaces the labels. `spec` may repeat the content or have none, because users do not see that
/// of a secret.
pub fn update_file(
    store: &Store,
    kind: FileKind,
    id: &FileId,
    version: Version,
    spec: &FileSpec,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let mut file = find(store, kind, id)?.clone();
    check_version(version, file.meta)?;
    let same_data = spec.data.bytes().is_empty() || spec.data == file.spec.data;
    let same_driver = spec.driver.is_none() || spec.driver == file.spec.driver;
    if spec.annotations.name != file.spec.annotations.name || !same_data || !same_driver {
        let text = "only updates to Labels are allowed";
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    sizes::object(kind.name(), &spec.annotations, Some(&file.spec.annotations))?;
    validate::labels(Kind::Secret, &spec.annotations.labels)?;
    file.spec
        .annotations
        .labels
        .clone_from(&spec.annotations.labels);
    file.meta.note_new_spec();
    let current = file.meta.version;
    Ok(Transaction::new(now).put(Object::File(file), current))
}

/// Removes a secret or config that no service uses.
pub fn remove_file(
    store: &Store,
    kind: FileKind,
    id: &FileId,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let file = find(store, kind, id)?;
    check_file_unused(store, file)?;
    let remove = ObjectId::File(kind, id.clone());
    Ok(Transaction::new(now).remove(remove, file.meta.version))
}

fn find<'a>(store: &'a Store, kind: FileKind, id: &FileId) -> Result<&'a StoredFile, ControlError> {
    store.file(kind, id).ok_or_else(|| {
        let text = format!("{} {id} not found", kind.name());
        ControlError::new(Code::NotFound, text)
    })
}
