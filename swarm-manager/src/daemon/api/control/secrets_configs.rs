//! The control service's calls for secrets and configs.

use swarm_manager_core::control;
use swarm_model::{
    id::FileId,
    types::{FileKind, FileSpec, StoredFile, Version},
};
use swarm_proto::{Wire as _, convert::required, wire};
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::{clock::SystemRandom, daemon::api::malformed};

pub(super) async fn list(
    api: &ControlApi,
    request: wire::FileQuery,
) -> Reply<Items<wire::StoredFile>> {
    let kind = FileKind::from_wire(request.kind).map_err(malformed)?;
    api.list(|store, _| {
        let files = store.current_files(kind);
        files.map(StoredFile::public).collect()
    })
    .await
}

pub(super) async fn get(api: &ControlApi, request: wire::FileQuery) -> Reply<wire::StoredFile> {
    let wire::FileQuery { kind, reference } = request;
    let kind = FileKind::from_wire(kind).map_err(malformed)?;
    let file = api
        .read(|store, _| {
            swarm_model::requests::find_file(store, kind, &reference).map(StoredFile::public)
        })
        .await?;
    Ok(Response::new(file.to_wire()))
}

pub(super) async fn create(
    api: &ControlApi,
    request: wire::CreateFileRequest,
) -> Reply<wire::StoredFile> {
    let kind = FileKind::from_wire(request.kind).map_err(malformed)?;
    let spec: FileSpec = required(request.spec, "spec").map_err(malformed)?;
    let id: FileId = api
        .write(|store, now| control::create_file(store, kind, spec.clone(), now, &mut SystemRandom))
        .await?;
    api.stored(|store| store.file(kind, &id).map(StoredFile::public))
}

pub(super) async fn update(
    api: &ControlApi,
    request: wire::UpdateFileRequest,
) -> Reply<wire::StoredFile> {
    let kind = FileKind::from_wire(request.kind).map_err(malformed)?;
    let id = FileId::from_wire(request.id).map_err(malformed)?;
    let spec: FileSpec = required(request.spec, "spec").map_err(malformed)?;
    let version = Version(request.version);
    let keep_content = request.keep_content;
    let current = api
        .write(|store, now| {
            if keep_content {
                let relabelled = control::update_file(store, kind, &id, version, &spec, now)?;
                return Ok((id.clone(), relabelled));
            }
            control::deploy_file(store, kind, &id, version, &spec, now, &mut SystemRandom)
        })
        .await?;
    api.stored(|store| store.file(kind, &current).map(StoredFile::public))
}

pub(super) async fn rotate(
    api: &ControlApi,
    request: wire::RotateFileRequest,
) -> Reply<wire::Rotation> {
    let kind = FileKind::from_wire(request.kind).map_err(malformed)?;
    let content: FileSpec = required(request.content, "content").map_err(malformed)?;
    let (name, data) = (request.reference, content.data);
    // A new leader may not have applied every service yet, and the store would not notice.
    api.read(|_, _| Ok(())).await?;
    let rotation = api
        .write(|store, now| control::rotate_file(store, kind, &name, &data, now, &mut SystemRandom))
        .await?;
    Ok(Response::new(rotation.to_wire()))
}

pub(super) async fn remove(api: &ControlApi, request: wire::FileQuery) -> Reply<wire::Empty> {
    let wire::FileQuery { kind, reference } = request;
    let kind = FileKind::from_wire(kind).map_err(malformed)?;
    api.write(|store, now| {
        let id = swarm_model::requests::find_file(store, kind, &reference)?
            .id
            .clone();
        control::remove_file(store, kind, &id, now).map(|txn| ((), txn))
    })
    .await?;
    Ok(Response::new(wire::Empty {}))
}
