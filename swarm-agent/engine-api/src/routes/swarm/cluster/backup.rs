//! Backup and restore of the state. They only copy sealed bytes between the manager and the client
//! or the off-site store.

use axum::{
    body::{Body, Bytes},
    extract::{Request, State},
    http::{HeaderMap, header},
    response::IntoResponse as _,
};
use futures::StreamExt as _;
use swarm_api::{
    HttpError,
    swarm::{address, extensions::backup as names},
};
use swarm_model::{autolock::SecretKey, backup_store::BackupStore};
use tokio::sync::mpsc;

use super::{availability, off_site::restore_time};
use crate::{
    Api, HostRestore,
    http::{
        error::ApiError,
        request::{HandlerResult, Query, ok},
    },
    preconditions,
};

/// Chunks of a backup that wait until the manager has read the earlier ones.
const CHUNKS: usize = 4;

fn key(headers: &HeaderMap) -> Result<SecretKey, HttpError> {
    let text = headers.get(names::KEY_HEADER);
    let key = text.and_then(|text| text.to_str().ok()?.parse().ok());
    key.ok_or_else(|| {
        let name = names::KEY_HEADER;
        HttpError::invalid(format!("the header {name} must have a key: SWMKEY-1-..."))
    })
}

pub(crate) async fn backup(State(api): State<Api>, headers: HeaderMap) -> HandlerResult {
    preconditions::check_manager(&api.swarm.membership().await)?;
    let chunks = api.swarm.backup(&key(&headers)?).await?;
    let headers = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

pub(crate) async fn restore(
    State(api): State<Api>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let (sender, receiver) = mpsc::channel(CHUNKS);
    let mut chunks = body.into_data_stream();
    let sending = async {
        // After a refusal the rest is read and dropped: a client that cannot write its whole
        // request does not read the response.
        while let Some(Ok(chunk)) = chunks.next().await {
            drop(sender.send(chunk).await);
        }
        drop(sender);
    };
    let restoring = async {
        let key = async || key(&parts.headers);
        restore_cluster(&api, host_restore(&api, &query, key).await?, receiver).await
    };
    tokio::join!(restoring, sending).0
}

/// Restores the latest state in the off-site store that the body names.
pub(crate) async fn recover(State(api): State<Api>, query: Query, file: Bytes) -> HandlerResult {
    let store = BackupStore::parse(&file)
        .map_err(|error| HttpError::invalid(format!("cannot use the file: {error}")))?;
    let at = restore_time(&query)?;
    let (mut chunks, (sender, receiver)) = (None, mpsc::channel(CHUNKS));
    let fetch = async || {
        let (fetched, key) = api.swarm.fetch_backup(store, at).await?;
        chunks = Some(fetched);
        Ok(key)
    };
    let mut request = host_restore(&api, &query, fetch).await?;
    request.store_file = Some(file.to_vec().into());
    let sending = async move {
        while let Some(chunks) = &mut chunks
            && let Some(Ok(chunk)) = chunks.next().await
            && sender.send(chunk).await.is_ok()
        {}
    };
    tokio::join!(restore_cluster(&api, request, receiver), sending).0
}

/// Checks a request, and then gets the backup's key.
async fn host_restore(
    api: &Api,
    query: &Query,
    key: impl AsyncFnOnce() -> Result<SecretKey, HttpError>,
) -> Result<HostRestore, ApiError> {
    preconditions::check_not_member(&api.swarm.membership().await)?;
    let given = |name: &str| query.get(name).map_or("", String::as_str);
    let addresses = api.swarm.addresses().await?;
    let listen = address::listen_address(given(names::LISTEN_ADDR), &addresses)?;
    Ok(HostRestore {
        listen,
        advertise: address::advertise_address(given(names::ADVERTISE_ADDR), listen, &addresses)?,
        data_path: address::data_path_address(given(names::DATA_PATH_ADDR), &addresses)?,
        availability: availability(given(names::AVAILABILITY))?,
        store_file: None,
        key: key().await?,
    })
}

async fn restore_cluster(
    api: &Api,
    request: HostRestore,
    backup: mpsc::Receiver<Bytes>,
) -> HandlerResult {
    let node = api.swarm.restore(request, backup).await?;
    api.events.new_manager.notify_one();
    ok(&node)
}
