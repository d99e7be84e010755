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
use swarm_model::types::{self, FileKind};

use crate::{
    Api, Role,
    access::{Caller, audit},
    http::request::{
        HandlerResult, Query, created, empty, json_request, object_version, ok, parse_filters,
    },
    routes::{
        lookup::{self, manager},
        release,
    },
};

type Kind = Extension<FileKind>;

/// The member of a specification that has the content.
const CONTENT: &str = "Data";

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(kind): Kind,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::FILES)?;
    manager(&api).await?;
    let files = if caller.role == Role::Admin {
        api.control.files(kind).await?
    } else {
        release::files(&api, &caller, kind).await?
    };
    let matching = files.iter().filter(|file| filters::file(&filters, file));
    ok(&matching.map(File::from_core).collect::<Vec<File>>())
}

pub(crate) async fn inspect(
    State(api): State<Api>,
    Extension(kind): Kind,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> HandlerResult {
    manager(&api).await?;
    let file = if caller.role == Role::Admin {
        lookup::file(&api, kind, &id).await?
    } else {
        release::file(&api, &caller, kind, &id).await?
    };
    ok(&File::from_core(&file))
}

pub(crate) async fn create(
    State(api): State<Api>,
    Extension(kind): Kind,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    manager(&api).await?;
    let spec = FileSpec::from_json(&body)?;
    audit::named(&spec.annotations.name);
    let file = api.control.create_file(kind, &spec).await?;
    created(&FileCreated {
        id: file.id.to_string(),
    })
}

pub(crate) async fn update(
    State(api): State<Api>,
    Extension(kind): Kind,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let version = object_version(&query, kind.name())?;
    manager(&api).await?;
    let spec = FileSpec::from_json(&body)?;
    if caller.role != Role::Admin {
        let current = release::file(&api, &caller, kind, &id).await?;
        release::pass_over_file(&api, &caller, &current, &spec).await?;
        return empty(StatusCode::OK);
    }
    let current = lookup::file(&api, kind, &id).await?;
    let is_relabelled = spec.annotations.labels != current.spec.annotations.labels;
    let mut fields = Vec::from_iter(is_relabelled.then(|| "Labels".to_owned()));
    audit::fields(&fields);
    let keep_content = flag(&query, KEEP_CONTENT);
    let updated = api
        .control
        .update_file(kind, &current.id, version, &spec, keep_content);
    updated.await?;
    // Only the leader can compare the content of a secret. Other content is another version.
    let named = api.control.file(kind, current.lineage().1).await;
    if named.is_ok_and(|named| named.id != current.id) {
        fields.push(CONTENT.to_owned());
        audit::fields(&fields);
    }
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
    let content = types::FileSpec {
        data: FileContent::from_json(&body)?,
        ..types::FileSpec::default()
    };
    lookup::file(&api, kind, &id).await?;
    let rotation = api.control.rotate_file(kind, &id, &content).await?;
    if rotation.is_new {
        audit::fields(&[CONTENT.to_owned()]);
    }
    ok(&FileRotation::from(rotation))
}

pub(crate) async fn remove(
    State(api): State<Api>,
    Extension(kind): Kind,
    Path(id): Path<String>,
) -> HandlerResult {
    manager(&api).await?;
    let id = lookup::file(&api, kind, &id).await?.id;
    api.control.remove_file(kind, id.as_str()).await?;
    empty(StatusCode::NO_CONTENT)
}
