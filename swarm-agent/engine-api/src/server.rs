//! The socket, and the middleware of all routes: version negotiation and common headers.

use std::{
    convert::Infallible,
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use axum::{
    Extension, Router,
    extract::Request,
    http::{HeaderName, HeaderValue, StatusCode, Uri, header, uri::PathAndQuery},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    serve::Listener,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use swarm_api::{
    HttpError,
    version::{self, BadVersion},
};
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use tower::Layer as _;

use crate::{
    Api, Role,
    access::{Caller, Refusals},
    http::{connection::Peer, error::ApiError, request::discard_body, websocket},
    routes::{self, build, events},
};

/// Why the API cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The socket cannot be made.
    #[error("cannot listen on {}: {source}", .path.display())]
    Bind {
        /// Where.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// Another process listens on the socket.
    #[error("another engine listens on {}", .path.display())]
    InUse {
        /// Where.
        path: PathBuf,
    },
}

/// Mode of the socket: its owner and group may talk to the engine, which is as good as being root.
const SOCKET_MODE: u32 = 0o660;

/// Makes the socket. Replaces one on which no process listens, which a killed agent leaves behind.
pub async fn bind(path: &Path) -> Result<UnixListener, ServeError> {
    let fail = |source| ServeError::Bind {
        path: path.to_owned(),
        source,
    };
    match tokio::net::UnixStream::connect(path).await {
        Ok(_) => {
            return Err(ServeError::InUse {
                path: path.to_owned(),
            });
        }
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path).map_err(fail)?;
        }
        // Usually there is no socket. Other problems are reported when the new one is bound.
        Err(_) => {}
    }
    let listener = UnixListener::bind(path).map_err(fail)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(SOCKET_MODE)).map_err(fail)?;
    Ok(listener)
}

/// Serves until `shutdown`, which also ends open streams such as followed logs.
pub async fn serve(listener: UnixListener, api: Api, shutdown: CancellationToken) {
    let background = [
        swarm_loops::spawn(
            "container-events",
            events::forward_container_events(api.clone()),
        ),
        swarm_loops::spawn(
            "cluster-events",
            events::forward_cluster_events(api.clone()),
        ),
        swarm_loops::spawn("build-events", build::forward_events(api.clone())),
        tokio::spawn(resume_page(api.clone())),
    ];
    shutdown.run_until_cancelled(accept(listener, api)).await;
    for task in background {
        task.abort();
    }
}

async fn resume_page(api: Api) {
    if let Some(page) = &api.page {
        page.resume(&api).await;
    }
}

async fn accept(mut listener: UnixListener, api: Api) -> Infallible {
    let (routes, refusals) = (service(api), Refusals::default());
    loop {
        // This one waits and tries again after an error.
        let (stream, _) = Listener::accept(&mut listener).await;
        let Ok(peer) = Peer::of(&stream) else {
            continue; // the agent is out of descriptors
        };
        let caller = Caller::of_peer(&stream, Role::Admin, refusals.clone());
        let service = TowerToHyperService::new(Extension(caller).layer(routes.clone()));
        tokio::spawn(async move {
            let mut server = auto::Builder::new(TokioExecutor::new());
            server.http1().half_close(true);
            let served = server.serve_connection_with_upgrades(TokioIo::new(stream), service);
            peer.serve(served).await;
        });
    }
}

/// All routes. A request needs a [`Caller`] among its extensions.
pub(crate) fn service(api: Api) -> Router {
    let routes = routes::router(api).layer(middleware::from_fn(common_headers));
    let routes = routes.layer(middleware::from_fn(websocket::stream_reply));
    let routes = middleware::map_request(negotiate).layer(routes);
    Router::new().fallback_service(routes)
}

/// Removes the version from the path, so that the routes need not contain it.
async fn negotiate(mut request: Request) -> Request {
    match version::split_path(request.uri().path()) {
        Err(bad_version) => {
            request.extensions_mut().insert(bad_version);
        }
        Ok((version, path)) => {
            let target = match request.uri().query() {
                None => path.to_owned(),
                Some(query) => format!("{path}?{query}"),
            };
            request.extensions_mut().insert(version);
            let mut parts = request.uri().clone().into_parts();
            // A path from a valid URI stays valid without its first segment.
            if let Ok(target) = PathAndQuery::try_from(target) {
                parts.path_and_query = Some(target);
                if let Ok(uri) = Uri::from_parts(parts) {
                    *request.uri_mut() = uri;
                }
            }
        }
    }
    request
}

/// Refuses unsupported versions and adds the headers that every response has.
async fn common_headers(request: Request, next: Next) -> Response {
    let bad_version = request.extensions().get::<BadVersion>().cloned();
    let mut response = match bad_version {
        Some(error) => {
            discard_body(request).await;
            refuse_version(&error)
        }
        None => next.run(request).await,
    };
    let headers = response.headers_mut();
    for (name, value) in [
        ("docker-experimental", HeaderValue::from_static("false")),
        ("ostype", HeaderValue::from_static("linux")),
    ] {
        headers.insert(HeaderName::from_static(name), value);
    }
    if let Ok(value) = HeaderValue::from_str(&version::CURRENT.to_string()) {
        headers.insert(HeaderName::from_static("api-version"), value);
    }
    let server = concat!("swarm-agent/", env!("CARGO_PKG_VERSION"), " (linux)");
    headers.insert(header::SERVER, HeaderValue::from_static(server));
    response
}

fn refuse_version(error: &BadVersion) -> Response {
    match error {
        BadVersion::TooNew(_) => {
            ApiError::from(HttpError::invalid(error.to_string())).into_response()
        }
        // Clients that are too old for Docker's JSON errors get plain text.
        BadVersion::TooOld(_) => {
            let content_type = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
            (StatusCode::BAD_REQUEST, content_type, format!("{error}\n")).into_response()
        }
    }
}
