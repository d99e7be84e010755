//! `/_ping`, `/version`, `/info` and `/system/df`.

use std::time::Duration;

use axum::{
    Extension,
    extract::State,
    http::{HeaderName, StatusCode, header},
    response::{IntoResponse, Response},
};
use swarm_api::{
    HttpError,
    logs::flag,
    swarm::{cluster::ClusterInfo, extensions::user::INFO_ROLE},
    system::{
        disk_usage::DiskUsage,
        facts::{self, ClusterFacts, Membership, SwarmInfo},
        info::{Info, VersionInfo},
    },
    version::ApiVersion,
};
use swarm_model::error::ControlError;

use super::events;
use crate::{
    Api, HostError, Role,
    access::{
        Audit::Reads,
        Caller,
        Permission::{Admin, Anyone, Redacted},
        Routes, Subject, shapes,
    },
    http::request::{HandlerResult, Query, now, ok},
    preconditions,
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/_ping", Anyone, Reads(Subject::Host), ping)
        .head("/_ping", Anyone, Reads(Subject::Host), ping_head)
        .get("/version", Anyone, Reads(Subject::Host), version)
        .get("/info", Redacted(&shapes::INFO), Reads(Subject::Host), info)
        .get("/events", Anyone, Reads(Subject::Host), events::events)
        .get("/system/df", Admin, Reads(Subject::Host), disk_usage)
}

/// The headers of a ping, in addition to those of every response.
fn ping_headers(membership: &Membership) -> [(HeaderName, &'static str); 5] {
    [
        (HeaderName::from_static("builder-version"), "2"),
        (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
        (header::CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
        (header::PRAGMA, "no-cache"),
        (HeaderName::from_static("swarm"), membership.header()),
    ]
}

async fn ping(State(api): State<Api>) -> Response {
    (ping_headers(&api.swarm.membership().await), "OK").into_response()
}

async fn ping_head(State(api): State<Api>) -> Response {
    let no_length = [(header::CONTENT_LENGTH, "0")];
    let headers = ping_headers(&api.swarm.membership().await);
    (StatusCode::OK, headers, no_length).into_response()
}

async fn version(State(api): State<Api>) -> HandlerResult {
    ok(&VersionInfo::new(&api.system.facts().await))
}

async fn info(State(api): State<Api>, Extension(caller): Extension<Caller>) -> HandlerResult {
    let facts = api.system.facts().await;
    let membership = api.swarm.membership().await;
    let cluster = match preconditions::check_manager(&membership) {
        // Docker shows here why a locked manager does not respond.
        Err(refusal @ preconditions::NotManager::Locked) => Some(Err(refusal.to_string())),
        Err(_) => None,
        Ok(()) => Some(
            cluster_facts(&api)
                .await
                .map_err(|error| HttpError::from(error).to_string()),
        ),
    };
    let swarm = SwarmInfo::new(&membership, cluster);
    // Clients ask for this before they list nodes or join, so it must work while containerd is
    // down or hangs.
    let mut warnings = facts::warnings(&swarm);
    let mut warn = |what: &str, error: HostError| {
        warnings.push(format!("WARNING: {what} cannot be counted: {error}"));
    };
    let (containers, images) = tokio::join!(
        from_containerd(&facts, api.containers.containers()),
        from_containerd(&facts, api.images.images())
    );
    let containers = containers.unwrap_or_else(|error| {
        warn("containers", error);
        Vec::new()
    });
    let images = images.unwrap_or_else(|error| {
        warn("images", error);
        Vec::new()
    });
    let counts = facts::Counts::new(&containers, &images);
    let info = Info::new(&facts, swarm, counts, warnings, now());
    if caller.role == Role::Admin {
        return ok(&info);
    }
    let mut shown = serde_json::json!(info);
    shown[INFO_ROLE] = caller.role.name().into();
    ok(&shown)
}

/// Waits for a part of a reply that can do without it: only briefly if containerd has not even sent
/// its version.
pub(crate) async fn from_containerd<T>(
    facts: &facts::HostFacts,
    part: impl Future<Output = Result<T, HostError>>,
) -> Result<T, HostError> {
    let limit = Duration::from_secs(if facts.containerd_version.is_empty() {
        1
    } else {
        20
    });
    tokio::time::timeout(limit, part)
        .await
        .map_err(|_| HostError::Failed {
            what: String::from("containerd"),
            reason: String::from("no reply"),
        })?
}

async fn cluster_facts(api: &Api) -> Result<ClusterFacts, ControlError> {
    let view = api.control.cluster_view().await?;
    let nodes = api.control.nodes().await?;
    Ok(ClusterFacts {
        cluster: ClusterInfo::from_core(&view),
        nodes: nodes.len(),
        managers: nodes.iter().filter(|node| node.manager.is_some()).count(),
    })
}

/// What images, containers, volumes and the build cache use of the disk.
async fn disk_usage(
    State(api): State<Api>,
    Extension(version): Extension<ApiVersion>,
    query: Query,
    repeated: axum::extract::Query<Vec<(String, String)>>,
) -> HandlerResult {
    let kinds = repeated.iter().filter(|(name, _)| name == "type");
    let kinds: Vec<&str> = kinds.map(|(_, kind)| kind.as_str()).collect();
    let images = api.images.images().await?;
    let containers = api.containers.containers().await?;
    let volumes = api.volumes.volumes().await?;
    let sizes = api.system.disk_usage().await?;
    let mut usage = DiskUsage::new(&images, &containers, &volumes, &sizes, now());
    let needs_cache = kinds.contains(&"build-cache");
    if needs_cache || kinds.is_empty() {
        match api.builder.cache().await {
            Ok(records) => usage.build_cache = records,
            Err(error) if needs_cache => return Err(error.into()),
            // Dashboards ask for everything, also while the builder is down.
            Err(error) => tracing::warn!(%error, "the disk usage lacks the build cache"),
        }
    }
    ok(&usage.reply(&kinds, version, flag(&query, "verbose"))?)
}
