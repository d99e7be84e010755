//! `/secrets` and `/configs`. Both have the same handlers; the routes say which of the two is
//! meant.

use axum::{
    Extension,
    extract::{Path, Request, State},
    http::StatusCode,
};
use swarm_api::{
    filters,
    logs::flag,
    swarm::secret_config::{File, FileContent, FileCreated, FileRotation, FileSpec, KEEP_CONTENT},
};
use swarm_model::types::FileKind;

use crate::{
    Api,
    http::request::{
        HandlerResult, Query, created, empty, json_request, object_version, ok, parse_filters,
    },
    routes::lookup::manager,
};

type Kind = Extension<FileKind>;

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(kind): Kind,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::FILES)?;
    manager(&api).await?;
    let files = api.control.files(kind).await?;
    let matching = files.iter().filter(|file| filters::file(&filters, file));
    ok(&matching.map(File::from_core).collect::<Vec<File>>())
}

pub(crate) async fn inspect(
    State(api): State<Api>,
    Extension(kind): Kind,
    Path(id): Path<String>,
) -> HandlerResult {
    manager(&api).await?;
    ok(&File::from_core(&api.control.file(kind, &id).await?))
}

pub(crate) async fn create(
    State(api): State<Api>,
    Extension(kind): Kind,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    manager(&api).await?;
    let id = api.control.create_file(kind, FileSpec::from_json(&body)?);
    created(&FileCreated {
        id: id.await?.to_string(),
    })
}

pub(crate) async fn update(
    State(api): State<Api>,
    Extension(kind): Kind,
    Path(id): Path<String>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let version = object_version(&query, kind.name())?;
    manager(&api).await?;
    let spec = FileSpec::from_json(&body)?;
    let id = api.control.file(kind, &id).await?.id;
    let keep_content = flag(&query, KEEP_CONTENT);
    let updated = api
        .control
        .update_file(kind, &id, version, spec, keep_content);
    updated.await?;
    empty(StatusCode::OK)
}

pub(crate) async fn rotate(
    State(api): State<Api>,
    Extension(kind): Kind,
    Path(id): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    manager(&api).await?;
    let data = FileContent::from_json(&body)?;
    let rotation = api.control.rotate_file(kind, &id, data).await?;
    ok(&FileRotation::from(rotation))
}

pub(crate) async fn remove(
    State(api): State<Api>,
    Extension(kind): Kind,
    Path(id): Path<String>,
) -> HandlerResult {
    manager(&api).await?;
    let id = api.control.file(kind, &id).await?.id;
    api.control.remove_file(kind, &id).await?;
    empty(StatusCode::NO_CONTENT)
}
