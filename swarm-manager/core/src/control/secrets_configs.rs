//! Creating, relabelling and removing secrets and configs.

use alloc::{collections::BTreeSet, format, vec, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    id::{FileId, Random},
    labels::table::Kind,
    store::{Conflict, Object, ObjectId, Store, Transaction, check_file_unused},
    time::Timestamp,
    types::{FileKind, FileSpec, Meta, StoredFile, Task, Version},
};

use super::{
    check_version,
    validate::{self, sizes},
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
    validate::labels(Kind::Secret, &spec.annotations.labels, None)?;
    validate::backups::check_file(store, kind, &spec)?;
    validate::backups::check_new_content(store, &spec, &spec.data)?;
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
        retired: false,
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
    let mut file = find_current(store, kind, id, version)?.clone();
    let same_data = spec.data.bytes().is_empty() || spec.data == file.spec.data;
    let same_driver = spec.driver.is_none() || spec.driver == file.spec.driver;
    if spec.annotations.name != file.spec.annotations.name || !same_data || !same_driver {
        let text = "only updates to Labels are allowed";
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    sizes::object(kind.name(), &spec.annotations, Some(&file.spec.annotations))?;
    let stored = Some(&file.spec.annotations.labels);
    validate::labels(Kind::Secret, &spec.annotations.labels, stored)?;
    file.spec
        .annotations
        .labels
        .clone_from(&spec.annotations.labels);
    validate::backups::check_file(store, kind, &file.spec)?;
    validate::backups::check_new_content(store, &file.spec, &file.spec.data)?;
    file.meta.note_new_spec();
    let current = file.meta.version;
    Ok(Transaction::new(now).put(Object::File(file), current))
}

/// Removes a secret or config with all its versions, or one retired version, if no service uses
/// them.
pub fn remove_file(
    store: &Store,
    kind: FileKind,
    id: &FileId,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let file = find(store, kind, id)?;
    validate::backups::check_removal(file)?;

    let versions: Vec<&StoredFile> = if file.retired {
        check_no_task_uses(store, file)?;
        vec![file]
    } else {
        store.versions_of(file).collect()
    };
    let mut transaction = Transaction::new(now);
    for file in versions {
        check_file_unused(store, file)?;
        let remove = ObjectId::File(kind, file.id.clone());
        transaction = transaction.remove(remove, file.meta.version);
    }
    Ok(transaction)
}

/// A secret or config that a caller who saw it at `version` may change.
pub(super) fn find_current<'a>(
    store: &'a Store,
    kind: FileKind,
    id: &FileId,
    version: Version,
) -> Result<&'a StoredFile, ControlError> {
    let file = find(store, kind, id)?;
    check_version(version, file.meta)?;
    check_current(file)?;
    Ok(file)
}

/// Refuses to change a retired version.
pub(super) fn check_current(file: &StoredFile) -> Result<(), ControlError> {
    if !file.retired {
        return Ok(());
    }
    let (id, kind, name) = (&file.id, file.kind.name(), &file.spec.annotations.name);
    let text =
        format!("{id} is a retired version of {kind} {name}, and cannot change: use the name");
    Err(ControlError::new(Code::InvalidArgument, text))
}

fn find<'a>(store: &'a Store, kind: FileKind, id: &FileId) -> Result<&'a StoredFile, ControlError> {
    store.file(kind, id).ok_or_else(|| {
        let text = format!("{} {id} not found", kind.name());
        ControlError::new(Code::NotFound, text)
    })
}

/// Refuses a retired version with which tasks still run, as in a paused update. Their service could
/// not be rolled back without it.
fn check_no_task_uses(store: &Store, file: &StoredFile) -> Result<(), Conflict> {
    let uses = |task: &&Task| {
        let mut files = task.spec.container.files();
        task.is_wanted()
            && !task.status.state.is_terminal()
            && files.any(|(kind, it)| kind == file.kind && it.file == file.id)
    };
    let services = store.tasks().filter(uses);
    let services = services.filter_map(|task| store.service(&task.service));
    let users: BTreeSet<_> = services.map(|it| &it.spec.annotations.name).collect();
    if users.is_empty() {
        return Ok(());
    }
    Err(Conflict::FileInUse {
        kind: file.kind,
        name: file.spec.annotations.name.clone(),
        users: users.into_iter().cloned().collect(),
    })
}
