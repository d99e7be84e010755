//! Files in containers: `docker cp` in both directions, `docker export` and `docker diff`.

use std::sync::Arc;

use axum::{
    body::{Body, Bytes},
    extract::{Path, Request, State},
    http::{StatusCode, header},
    response::IntoResponse as _,
};
use futures::StreamExt as _;
use swarm_api::{HttpError, container::archive, logs::flag};
use tokio::sync::mpsc;

use crate::{
    Containers,
    access::audit,
    http::request::{HandlerResult, Query, empty, ok},
    routes::containers::find,
};

/// Chunks of an archive that wait until the earlier ones are unpacked.
const CHUNKS: usize = 16;

fn path(query: &Query) -> Result<&str, HttpError> {
    let path = query.get("path").filter(|path| !path.is_empty());
    let path = path.ok_or_else(|| HttpError::invalid("bad parameter: path cannot be empty"))?;
    audit::file(path);
    Ok(path)
}

/// What is at a path.
pub(crate) async fn stat(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let (container, path) = (find(&*container_host, &id).await?, path(&query)?);
    let stat = container_host.path_stat(&container, path).await?;
    Ok([(archive::STAT_HEADER, stat.header())].into_response())
}

/// Copies out of a container.
pub(crate) async fn read(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let (container, path) = (find(&*container_host, &id).await?, path(&query)?);
    let (stat, files) = container_host.read_archive(&container, path).await?;
    let headers = [
        (
            header::CONTENT_TYPE.as_str(),
            "application/x-tar".to_owned(),
        ),
        (archive::STAT_HEADER, stat.header()),
    ];
    Ok((headers, Body::from_stream(files)).into_response())
}

/// Copies the whole file system out of a container.
pub(crate) async fn export(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
) -> HandlerResult {
    let container = find(&*container_host, &id).await?;
    let files = container_host.export(&container).await?;
    let headers = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((headers, Body::from_stream(files)).into_response())
}

/// What a container has changed in the files of its image.
pub(crate) async fn changes(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
) -> HandlerResult {
    let container = find(&*container_host, &id).await?;
    let changes = container_host.changes(&container).await?;
    // Docker has `null` for none.
    ok(&Some(changes).filter(|changes| !changes.is_empty()))
}

/// Copies into a container.
pub(crate) async fn write(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (container, path) = (find(&*container_host, &id).await?, path(&query)?);
    let options = archive::CopyOptions {
        copy_uid_gid: flag(&query, "copyUIDGID"),
        no_overwrite_dir_non_dir: flag(&query, "noOverwriteDirNonDir"),
    };
    let (sender, receiver) = mpsc::channel::<Bytes>(CHUNKS);
    let mut chunks = request.into_body().into_data_stream();
    let sending = async {
        // After a failure the rest is read and dropped: a client that cannot write its whole
        // request does not read the response.
        while let Some(Ok(chunk)) = chunks.next().await {
            drop(sender.send(chunk).await);
        }
        drop(sender);
    };
    let (written, ()) = tokio::join!(
        container_host.write_archive(&container, path, receiver, options),
        sending
    );
    written?;
    empty(StatusCode::OK)
}
