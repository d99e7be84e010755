//! New content for a secret or config. It becomes another object with the same name, and the one
//! before it is retired. Specs and tasks refer to versions by identifier, so services roll and roll
//! back as with any other change. The leader removes the versions that nothing needs.

mod rotation;
#[cfg(test)]
mod tests;

use swarm_model::{
    error::ControlError,
    id::{FileId, Random},
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{FileKind, FileSpec, Meta, STACK_LABEL, Service, StoredFile, Version},
};

use super::{
    secrets_configs::{find_current, update_file},
    validate::{self, sizes},
};
use rotation::roll_services;
pub(super) use rotation::rotate;
pub use rotation::rotate_file;

/// The update that `stack deploy` sends, and the identifier that the name has afterwards. A stack
/// may replace the content of its own secrets and configs; otherwise only labels change. The client
/// updates the stack's services next, and the others get a new secret here.
pub fn deploy_file(
    store: &Store,
    kind: FileKind,
    id: &FileId,
    version: Version,
    spec: &FileSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(FileId, Transaction), ControlError> {
    let file = find_current(store, kind, id, version)?;
    let (stored, wanted) = (&file.spec.annotations, &spec.annotations);
    let stack = wanted.labels.get(STACK_LABEL);
    let is_own =
        stack.is_some() && stack == stored.labels.get(STACK_LABEL) && wanted.name == stored.name;
    let has_content = !spec.data.bytes().is_empty() || spec.driver.is_some();
    if is_own && has_content && !spec.has_content_of(&file.spec) {
        validate::backups::check_new_content(store, spec, &spec.data)?;
        let (new, mut transaction) = replace(store, file, spec.clone(), now, rng)?;
        let is_outside = |service: &Service| {
            kind == FileKind::Secret && service.spec.annotations.labels.get(STACK_LABEL) != stack
        };
        roll_services(
            store,
            (file, &new, &spec.data),
            is_outside,
            &mut transaction,
            now,
        )?;
        return Ok((new, transaction));
    }
    let relabelled = update_file(store, kind, id, version, spec, now)?;
    Ok((id.clone(), relabelled))
}

/// Retires `current` for a version with `spec`. A retired one with that content returns, so that
/// the services that still use it need not roll.
fn replace(
    store: &Store,
    current: &StoredFile,
    spec: FileSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(FileId, Transaction), ControlError> {
    let kind = current.kind;
    let before = Some(&current.spec.annotations);
    sizes::object(kind.name(), &spec.annotations, before)?;
    validate::file_spec(kind, &spec)?;
    validate::backups::check_file(store, kind, &spec)?;
    let mut old = current.clone();
    old.retired = true;
    old.meta.note_new_spec();
    let mut versions = store.versions_of(current);
    let (id, meta) = match versions.find(|it| it.retired && it.spec.has_content_of(&spec)) {
        Some(earlier) => {
            let mut meta = earlier.meta;
            meta.note_new_spec();
            (earlier.id.clone(), meta)
        }
        None => (FileId::random(rng), Meta::of_new_object(store.index())),
    };
    let new = StoredFile {
        id: id.clone(),
        meta,
        kind,
        spec,
        retired: false,
    };
    let transaction = Transaction::new(now).put(Object::File(old), current.meta.version);
    Ok((id, transaction.put(Object::File(new), meta.version)))
}
