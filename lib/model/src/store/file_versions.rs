//! Versions of a secret or config. They share a name, which leads to the one that is not retired.
//!
//! One transaction retires a version, hands its name to another, and may refer services to that
//! one. Below feature level 4 no file is retired, so these rules change nothing for earlier logs.

use super::{Change, Object, ObjectId, Store, Transaction, references::Lookup};
use crate::{
    id::{FileId, NetworkId},
    types::{FileKind, Network, Service, StoredFile},
};

impl Store {
    /// The secrets or the configs, without retired versions.
    pub fn current_files(&self, kind: FileKind) -> impl Iterator<Item = &StoredFile> {
        self.files()
            .filter(move |file| file.kind == kind && !file.retired)
    }

    /// All versions of a secret or config, including `file` itself.
    pub fn versions_of<'a>(&'a self, file: &'a StoredFile) -> impl Iterator<Item = &'a StoredFile> {
        self.files().filter(move |it| it.is_version_of(file))
    }
}

fn files(transaction: &Transaction) -> impl Iterator<Item = &StoredFile> {
    let changes = transaction.changes.iter();
    changes.filter_map(|change| match change {
        Change::Put {
            object: Object::File(file),
            ..
        } => Some(file),
        Change::Put { .. } | Change::Advance { .. } | Change::Remove { .. } => None,
    })
}

/// Whether the transaction retires the object, which frees its name.
pub(super) fn retires(transaction: &Transaction, id: &ObjectId) -> bool {
    files(transaction).any(|file| file.retired && ObjectId::File(file.kind, file.id.clone()) == *id)
}

/// The store, with the versions that a transaction adds to it.
pub(super) struct WithNewVersions<'a>(pub(super) &'a Store, pub(super) &'a Transaction);

impl Lookup for WithNewVersions<'_> {
    fn network(&self, id: &NetworkId) -> Option<&Network> {
        self.0.network(id)
    }

    fn ingress_network(&self) -> Option<&Network> {
        self.0.ingress_network()
    }

    fn file(&self, kind: FileKind, id: &FileId) -> Option<&StoredFile> {
        self.0.file(kind, id).or_else(|| {
            let new = files(self.1).find(|file| file.kind == kind && file.id == *id)?;
            let succeeds = files(self.1).any(|old| old.retired && old.is_version_of(new));
            succeeds.then_some(new)
        })
    }

    fn services(&self) -> impl Iterator<Item = &Service> {
        self.0.services()
    }
}
