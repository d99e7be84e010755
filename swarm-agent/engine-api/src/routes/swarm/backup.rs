//! Backup and restore. Both only copy sealed bytes between the client and the manager.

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
use swarm_model::autolock::SecretKey;
use tokio::sync::mpsc;

use crate::{
    Api, HostRestore,
    http::request::{HandlerResult, Query, ok},
    preconditions,
    routes::swarm::cluster::availability,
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
    let (restored, ()) = tokio::join!(
        restore_cluster(&api, &query, &parts.headers, receiver),
        sending
    );
    restored
}

async fn restore_cluster(
    api: &Api,
    query: &Query,
    headers: &HeaderMap,
    backup: mpsc::Receiver<Bytes>,
) -> HandlerResult {
    preconditions::check_not_member(&api.swarm.membership().await)?;
    let given = |name: &str| query.get(name).map_or("", String::as_str);
    let addresses = api.swarm.addresses().await?;
    let listen = address::listen_address(given(names::LISTEN_ADDR), &addresses)?;
    let request = HostRestore {
        key: key(headers)?,
        listen,
        advertise: address::advertise_address(given(names::ADVERTISE_ADDR), listen, &addresses)?,
        data_path: address::data_path_address(given(names::DATA_PATH_ADDR), &addresses)?,
        availability: availability(given(names::AVAILABILITY))?,
    };
    let node = api.swarm.restore(request, backup).await?;
    api.events.new_manager.notify_one();
    ok(&node)
}
