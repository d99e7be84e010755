//! The control service's calls for secrets and configs.

use swarm_manager_core::control;
use swarm_model::{
    error::ControlError,
    id::FileId,
    requests::{Rotation, find_file},
    types::{FileKind, FileSpec, StoredFile, Version},
};

use super::{Reader, Writer};
use crate::clock::SystemRandom;

impl Reader {
    pub(super) async fn files(&self, kind: FileKind) -> Result<Vec<StoredFile>, ControlError> {
        self.read(|store| Ok(store.current_files(kind).map(StoredFile::public).collect()))
            .await
    }

    pub(super) async fn file(
        &self,
        kind: FileKind,
        reference: String,
    ) -> Result<StoredFile, ControlError> {
        self.read(|store| find_file(store, kind, &reference).map(StoredFile::public))
            .await
    }
}

impl Writer {
    pub(super) async fn create_file(
        &self,
        kind: FileKind,
        spec: FileSpec,
    ) -> Result<StoredFile, ControlError> {
        let created = self.write(|store, now| {
            control::create_file(store, kind, spec.clone(), now, &mut SystemRandom)
        });
        let id = created.await?;
        self.stored(|store| store.file(kind, &id).map(StoredFile::public))
    }

    pub(super) async fn update_file(
        &self,
        kind: FileKind,
        id: FileId,
        version: Version,
        spec: FileSpec,
        keep_content: bool,
    ) -> Result<StoredFile, ControlError> {
        // A new leader may not have applied every service that is to get new content.
        self.running().raft.linearize().await?;

        let updated = self.write(|store, now| {
            if keep_content {
                let relabelled = control::update_file(store, kind, &id, version, &spec, now)?;
                return Ok((id.clone(), relabelled));
            }
            control::deploy_file(store, kind, &id, version, &spec, now, &mut SystemRandom)
        });
        let current = updated.await?;
        self.stored(|store| store.file(kind, &current).map(StoredFile::public))
    }

    pub(super) async fn rotate_file(
        &self,
        kind: FileKind,
        reference: String,
        content: FileSpec,
    ) -> Result<Rotation, ControlError> {
        // A new leader may not have applied every service yet, and the store would not notice.
        self.running().raft.linearize().await?;

        let data = content.data;
        self.write(|store, now| {
            control::rotate_file(store, kind, &reference, &data, now, &mut SystemRandom)
        })
        .await
    }

    pub(super) async fn remove_file(
        &self,
        kind: FileKind,
        reference: String,
    ) -> Result<(), ControlError> {
        self.commit(|store, now| {
            let file = find_file(store, kind, &reference)?;
            control::remove_file(store, kind, &file.id, now)
        })
        .await
    }
}
