//! The socket, the routes, and what is common to all responses: version negotiation, headers, "page not found".

use std::{
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use axum::{
    Extension, Router, ServiceExt,
    extract::Request,
    http::{HeaderName, HeaderValue, StatusCode, Uri, header, uri::PathAndQuery},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use swarm_api::{
    Refusal, absent,
    backup::{BACKUP_PATH, RESTORE_PATH},
    file, service, traffic as api_traffic,
    version::{self, BadVersion},
};
use swarm_core::model::FileKind;
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use tower::Layer as _;

use crate::{
    ControlPlane, Host, archive, backup, containers,
    error::ApiError,
    events::{self, Events},
    exec::{self, Commands},
    files, images, networks, nodes,
    request::discard_body,
    services, swarm, system, tasks, traffic, usage, volumes,
};

/// What handlers work with.
#[derive(Clone)]
pub struct Api {
    /// The cluster.
    pub control: Arc<dyn ControlPlane>,
    /// This node.
    pub host: Arc<dyn Host>,
    pub(crate) events: Events,
    pub(crate) commands: Commands,
}

impl Api {
    /// An API without clients.
    pub fn new(control: Arc<dyn ControlPlane>, host: Arc<dyn Host>) -> Self {
        Self {
            control,
            host,
            events: Events::default(),
            commands: Commands::default(),
        }
    }
}

impl core::fmt::Debug for Api {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Api").finish_non_exhaustive()
    }
}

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
    /// Another process answers on the socket.
    #[error("another engine answers on {}", .path.display())]
    InUse {
        /// Where.
        path: PathBuf,
    },
    /// Accepting connections failed.
    #[error("serving the engine API failed: {source}")]
    Serve {
        /// Why.
        source: io::Error,
    },
}

/// Mode of the socket: its owner and group may talk to the engine, which is as good as being root.
const SOCKET_MODE: u32 = 0o660;

/// Makes the socket. Replaces one on which nobody answers, which a killed agent leaves behind.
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
pub async fn serve(
    listener: UnixListener,
    api: Api,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let telling = [
        tokio::spawn(events::tell_of_containers(api.clone())),
        tokio::spawn(events::tell_of_cluster(api.clone())),
    ];
    let router = middleware::map_request(negotiate).layer(router(api));
    let served = tokio::select! {
        result = axum::serve(listener, ServiceExt::<Request>::into_make_service(router)) => {
            result.map_err(|source| ServeError::Serve { source })
        }
        () = shutdown.cancelled() => Ok(()),
    };
    for task in telling {
        task.abort();
    }
    served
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
async fn envelope(request: Request, next: Next) -> Response {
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
            ApiError::from(Refusal::invalid(error.to_string())).into_response()
        }
        // Clients that are too old for Docker's JSON errors get plain text.
        BadVersion::TooOld(_) => {
            let content_type = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
            (StatusCode::BAD_REQUEST, content_type, format!("{error}\n")).into_response()
        }
    }
}

async fn page_not_found(request: Request) -> ApiError {
    let refusal = absent::refusal(request.uri().path());
    discard_body(request).await;
    refusal.into()
}

fn router(api: Api) -> Router {
    Router::new()
        .merge(system_routes())
        .merge(swarm_routes())
        .merge(object_routes())
        .merge(file_routes(FileKind::Secret))
        .merge(file_routes(FileKind::Config))
        .merge(container_routes())
        .merge(storage_routes())
        .fallback(page_not_found)
        .method_not_allowed_fallback(page_not_found)
        .with_state(api)
        .layer(middleware::from_fn(envelope))
}

fn system_routes() -> Router<Api> {
    Router::new()
        .route("/_ping", get(system::ping).head(system::ping_head))
        .route("/version", get(system::version))
        .route("/info", get(system::info))
        .route("/events", get(events::events))
        .route("/auth", post(images::log_in))
        .route("/system/df", get(system::disk_usage))
        .route("/build/prune", post(system::build_prune))
        .route("/plugins", get(system::plugins))
        .route(api_traffic::CONNECTIONS, get(traffic::connections))
        .route(api_traffic::SERVICES, get(traffic::services))
        .route(api_traffic::DROPS, get(traffic::drops))
        .route(api_traffic::VERIFY, post(traffic::verify))
}

fn swarm_routes() -> Router<Api> {
    Router::new()
        .route("/swarm", get(swarm::inspect))
        .route("/swarm/init", post(swarm::init))
        .route("/swarm/join", post(swarm::join))
        .route("/swarm/leave", post(swarm::leave))
        .route("/swarm/update", post(swarm::update))
        .route("/swarm/unlockkey", get(swarm::unlock_key))
        .route("/swarm/unlock", post(swarm::unlock))
        .route(BACKUP_PATH, post(backup::backup))
        .route(RESTORE_PATH, post(backup::restore))
}

fn object_routes() -> Router<Api> {
    Router::new()
        .route("/nodes", get(nodes::list))
        .route("/nodes/{id}", get(nodes::inspect).delete(nodes::remove))
        .route("/nodes/{id}/update", post(nodes::update))
        .route("/services", get(services::list))
        .route("/services/create", post(services::create))
        .route(service::PREVIEW_PATH, post(services::preview))
        .route(
            "/services/{id}",
            get(services::inspect).delete(services::remove),
        )
        .route("/services/{id}/update", post(services::update))
        .route("/services/{id}/logs", get(services::logs))
        .route("/tasks", get(tasks::list))
        .route("/tasks/{id}", get(tasks::inspect))
        .route("/tasks/{id}/logs", get(tasks::logs))
        .route("/networks", get(networks::list))
        .route("/networks/create", post(networks::create))
        .route("/networks/prune", post(networks::prune))
        .route(
            "/networks/{id}",
            get(networks::inspect).delete(networks::remove),
        )
}

fn file_routes(kind: FileKind) -> Router<Api> {
    let path = file::path(kind);
    Router::new()
        .route(path, get(files::list))
        .route(&format!("{path}/create"), post(files::create))
        .route(
            &format!("{path}/{{id}}"),
            get(files::inspect).delete(files::remove),
        )
        .route(&format!("{path}/{{id}}/update"), post(files::update))
        .route_layer(Extension(kind))
}

fn container_routes() -> Router<Api> {
    Router::new()
        .route("/containers/json", get(containers::list))
        .route("/containers/prune", post(containers::prune))
        .route("/containers/{id}", delete(containers::remove))
        .route("/containers/{id}/json", get(containers::inspect))
        .route("/containers/{id}/logs", get(containers::logs))
        .route("/containers/{id}/stats", get(usage::stats))
        .route("/containers/{id}/top", get(usage::top))
        .route("/containers/{id}/stop", post(containers::stop))
        .route("/containers/{id}/kill", post(containers::kill))
        .route("/containers/{id}/wait", post(containers::wait))
        .route(
            "/containers/{id}/archive",
            get(archive::read).head(archive::stat).put(archive::write),
        )
        .route("/containers/{id}/export", get(archive::export))
        .route("/containers/{id}/changes", get(archive::changes))
        .route("/containers/{id}/exec", post(exec::create))
        .route("/exec/{id}/start", post(exec::start))
        .route("/exec/{id}/resize", post(exec::resize))
        .route("/exec/{id}/json", get(exec::inspect))
}

fn storage_routes() -> Router<Api> {
    Router::new()
        .route("/images/json", get(images::list))
        .route("/images/create", post(images::pull))
        .route("/images/prune", post(images::prune))
        .route(
            "/images/{*rest}",
            get(images::inspect).delete(images::remove),
        )
        .route("/distribution/{*rest}", get(images::distribution))
        .route("/volumes", get(volumes::list))
        .route("/volumes/create", post(volumes::create))
        .route("/volumes/prune", post(volumes::prune))
        .route(
            "/volumes/{name}",
            get(volumes::inspect).delete(volumes::remove),
        )
}
