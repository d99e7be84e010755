//! Builds: `/grpc` and `/session`, through which BuildKit's own clients work, and `/build`.

use std::{io, sync::Arc};

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    response::IntoResponse as _,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::upgrade::{OnUpgrade, Upgraded};
use swarm_api::{
    HttpError,
    build::{
        cache::{BuildPruned, CachePrune},
        reply::BuildReply,
        request::{BuildRequest, upload_target},
    },
    system::events::Event,
};

use crate::{
    Api, Builder, FileStream,
    access::{Audit::Changes, Permission::Admin, Routes, Subject},
    http::request::{HandlerResult, Query, discard_body, empty, json_lines, now, ok},
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .post("/grpc", Admin, Changes(Subject::Build), grpc)
        .post("/session", Admin, Changes(Subject::Build), session)
        .post("/build", Admin, Changes(Subject::Build), build)
        .post("/build/cancel", Admin, Changes(Subject::Build), cancel)
        .post("/build/prune", Admin, Changes(Subject::Build), prune)
}

/// Succeeds without a BuildKit, too: after a refusal buildx would try to run one in a container,
/// and hide our error. The calls on the connection fail instead.
async fn grpc(State(builder): State<Arc<dyn Builder>>, request: Request) -> HandlerResult {
    upgrade(request, |connection| async move {
        builder.serve_grpc(connection).await;
    })
}

async fn session(State(builder): State<Arc<dyn Builder>>, request: Request) -> HandlerResult {
    let headers = request.headers().clone();
    upgrade(request, |connection| async move {
        builder.serve_session(connection, headers).await;
    })
}

/// Switches the connection to HTTP/2.
fn upgrade<F: Future<Output = ()> + Send>(
    mut request: Request,
    serve: impl FnOnce(Upgraded) -> F + Send + 'static,
) -> HandlerResult {
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let protocol = request.headers().get(header::UPGRADE);
    let Some(upgrade) = upgrade.filter(|_| protocol.is_some_and(|name| name == "h2c")) else {
        let text = "this route needs the headers \"Connection: Upgrade\" and \"Upgrade: h2c\"";
        return Err(HttpError::invalid(text).into());
    };
    tokio::spawn(async move {
        // It fails if the client has left.
        if let Ok(connection) = upgrade.await {
            serve(connection).await;
        }
    });
    let headers = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "h2c")];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// A build that cannot start has an HTTP status of its own; later failures are part of the stream.
async fn build(
    State(builder): State<Arc<dyn Builder>>,
    query: axum::extract::Query<Vec<(String, String)>>,
    request: Request,
) -> HandlerResult {
    if let Some(id) = upload_target(&query) {
        builder.upload_context(id, body(request)).await?;
        return empty(StatusCode::OK);
    }
    let logins = request.headers().get("x-registry-config");
    let logins = logins.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let asked = match BuildRequest::parse(&query, &logins.unwrap_or_default()) {
        Ok(asked) => asked,
        Err(refusal) => {
            discard_body(request).await;
            return Err(refusal.into());
        }
    };
    let mut reply = BuildReply::new(&asked);
    let events = builder.build(asked, body(request)).await?;
    let messages = events.flat_map(move |event| stream::iter(reply.messages(event)));
    Ok(json_lines(messages))
}

fn body(request: Request) -> FileStream {
    let chunks = request.into_body().into_data_stream();
    chunks.map_err(io::Error::other).boxed()
}

async fn cancel(State(builder): State<Arc<dyn Builder>>, query: Query) -> HandlerResult {
    let id = query.get("id").filter(|id| !id.is_empty());
    builder.cancel(id.ok_or_else(|| HttpError::invalid("build ID not provided"))?);
    empty(StatusCode::OK)
}

async fn prune(State(api): State<Api>, query: Query) -> HandlerResult {
    let removed = match CachePrune::parse(&query, now())? {
        Some(prune) => api.builder.prune_cache(prune).await?,
        None => Vec::new(),
    };
    let sizes = removed.iter().map(|it| it.size.max(0).cast_unsigned());
    let space_reclaimed: u64 = sizes.sum();
    let event = Event {
        kind: "builder".to_owned(),
        action: "prune".to_owned(),
        at: now(),
        ..Event::default()
    };
    let event = event.with("reclaimed", space_reclaimed.to_string());
    api.events.publish(event);
    let ids: Vec<String> = removed.into_iter().map(|record| record.id).collect();
    ok(&BuildPruned {
        caches_deleted: Some(ids).filter(|ids| !ids.is_empty()),
        space_reclaimed,
    })
}

/// Publishes the events of built images, until aborted.
pub(crate) async fn forward_events(api: Api) {
    let mut built = api.builder.built_images();
    while let Some(image) = built.next().await {
        let event = |action| Event::of_host("image", action, &image.id, now());
        api.events.publish(event("create"));
        for tag in &image.tags {
            api.events.publish(event("tag").with("name", tag));
        }
    }
}
