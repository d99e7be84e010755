//! The homes of volumes: their list with the copies on all nodes, moves and adoptions.

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use futures::{StreamExt as _, stream};
use swarm_api::{
    HttpError,
    logs::flag,
    swarm::volume_home::{COPIES, EMPTY, NODE, PIN, VolumeCopy, VolumeHome, VolumeHomes, hostname},
};
use swarm_core::{
    agent_call::{AgentRequest, ReplyItem},
    control::VolumeChange,
    model::{Node, NodeState},
};

use crate::{
    Api,
    http::request::{HandlerResult, Query, ok},
    routes::lookup,
};

/// Number of nodes that are called at the same time.
const CONCURRENT_CALLS: usize = 128;

pub(crate) async fn list(State(api): State<Api>, query: Query) -> HandlerResult {
    lookup::manager(&api).await?;
    let nodes = api.control.nodes().await?;
    let volumes = api.control.volumes().await?.into_iter();
    let homes = volumes.map(|it| (it.name.clone(), VolumeHome::from_core(&it, &nodes)));
    let mut homes: BTreeMap<String, VolumeHome> = homes.collect();
    let mut warnings = Vec::new();
    if flag(&query, COPIES) {
        warnings = add_copies(&api, nodes, &mut homes).await;
    }
    let volumes = homes.into_values().collect();
    ok(&VolumeHomes { volumes, warnings })
}

/// Returns a warning for each node whose volumes are missing.
async fn add_copies(
    api: &Api,
    nodes: Vec<Node>,
    homes: &mut BTreeMap<String, VolumeHome>,
) -> Vec<String> {
    let calls = stream::iter(nodes).map(|node| async move {
        if node.status.state == NodeState::Down {
            return (hostname(&node), Err("it is down".to_owned()));
        }
        let request = AgentRequest::Volumes { name: None };
        let reply = api.control.call_agent(&node.id, &request).await;
        (
            hostname(&node),
            reply.map_err(|failure| failure.to_string()),
        )
    });
    let mut replies: Vec<_> = calls.buffer_unordered(CONCURRENT_CALLS).collect().await;
    replies.sort_by(|(one, _), (other, _)| one.cmp(other));
    let mut warnings = Vec::new();
    for (node, reply) in replies {
        let items = reply.unwrap_or_else(|reason| {
            warnings.push(format!("no volumes from node {node}: {reason}"));
            Vec::new()
        });
        for item in items {
            if let ReplyItem::Volume(copy) = item {
                let home = homes.entry(copy.name.clone()).or_default();
                home.copies.push(VolumeCopy::from_core(&node, &copy));
                home.name = copy.name;
            }
        }
    }
    warnings
}

pub(crate) async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    lookup::manager(&api).await?;
    let mut volumes = api.control.volumes().await?.into_iter();
    let volume = volumes.find(|volume| volume.name == name);
    let volume = volume.ok_or_else(|| HttpError::new(404, format!("volume {name} has no home")))?;
    ok(&VolumeHome::from_core(&volume, &api.control.nodes().await?))
}

async fn change(api: &Api, name: &str, change: VolumeChange) -> HandlerResult {
    let volume = api.control.change_volume(name, change).await?;
    ok(&VolumeHome::from_core(&volume, &api.control.nodes().await?))
}

async fn named_node(api: &Api, query: &Query) -> Result<Node, crate::http::error::ApiError> {
    lookup::manager(api).await?;
    let name = query.get(NODE).filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| HttpError::invalid("the parameter node is missing"))?;
    lookup::node(api, name).await
}

pub(crate) async fn begin_move(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> HandlerResult {
    let node = named_node(&api, &query).await?;
    change(&api, &name, VolumeChange::Move(node.id.to_string())).await
}

pub(crate) async fn cancel(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    lookup::manager(&api).await?;
    change(&api, &name, VolumeChange::Cancel).await
}

pub(crate) async fn unpin(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    lookup::manager(&api).await?;
    change(&api, &name, VolumeChange::Unpin).await
}

/// The node is asked first: a wrong name must not make the swarm forget the present home.
pub(crate) async fn adopt(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> HandlerResult {
    let (node, is_empty) = (named_node(&api, &query).await?, flag(&query, EMPTY));
    let request = AgentRequest::Volumes {
        name: Some(name.clone()),
    };
    let (reply, host) = (
        api.control.call_agent(&node.id, &request).await,
        hostname(&node),
    );
    let found = reply.map_err(|failure| {
        HttpError::new(503, format!("cannot ask {host} for its volumes: {failure}"))
    })?;
    let refusal = match found.first() {
        Some(ReplyItem::Volume(copy)) if copy.has_options => Some(format!(
            "volume {name} has driver options or a plugin on {host}, and needs no home"
        )),
        None if !is_empty => Some(format!(
            "{host} has no volume {name}: `volume move` copies it there, and --empty begins without the data"
        )),
        Some(_) | None => None,
    };
    if let Some(refusal) = refusal {
        return Err(HttpError::new(409, refusal).into());
    }
    let adoption = VolumeChange::Adopt {
        node: node.id.to_string(),
        is_empty,
        is_pinned: flag(&query, PIN),
    };
    change(&api, &name, adoption).await
}
