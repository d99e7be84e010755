//! The homes of volumes: their list with the copies on all nodes, moves, adoptions and standbys.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Extension,
    extract::{Path, State},
};
use futures::FutureExt as _;
use swarm_agent_core::volumes::adoption::Adoption;
use swarm_api::{
    HttpError,
    logs::flag,
    swarm::extensions::volume_home::{
        COPIES, EMPTY, FORCE, NODE, PIN, VolumeCopy, VolumeHome, VolumeHomes, hostname,
    },
    traffic::{Failure, OfNode},
};
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, ReplyItem},
    requests::VolumeChange,
    types::{Node, NodeState},
};
use tokio::time::{Instant, sleep};

use super::all_nodes;
use crate::{
    Api, Role,
    access::{Caller, audit},
    http::request::{HandlerResult, Query, now, ok},
    routes::lookup,
};

/// How old the copies may be for a role below `admin`. Each node walks its volumes to measure them.
const COPIES_MAX_AGE: Duration = Duration::from_secs(30);
/// The time that an agent may take to find a new leader.
const RECONNECT_TIME: Duration = Duration::from_secs(10);

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> HandlerResult {
    lookup::manager(&api).await?;
    let nodes = api.control.nodes().await?;
    let volumes = api.control.volumes().await?.into_iter();
    let homes = volumes.map(|it| (it.name.clone(), VolumeHome::from_core(&it, &nodes)));
    let mut homes: BTreeMap<String, VolumeHome> = homes.collect();
    let mut warnings = Vec::new();
    if flag(&query, COPIES) {
        let max_age = (caller.role != Role::Admin).then_some(COPIES_MAX_AGE);
        let request = AgentRequest::Volumes { name: None };
        let call = all_nodes::call(&api, nodes.clone(), &request, None).map(Ok::<_, HttpError>);
        let replies = api.polls.volumes.get((), max_age.unwrap_or_default(), call);
        let replies = replies.await?;
        add_copies(&replies.items, &mut homes);
        warnings.extend(replies.failures.iter().map(|it| warning(it, &nodes)));
    }
    let volumes = homes.into_values().collect();
    ok(&VolumeHomes { volumes, warnings })
}

fn add_copies(replies: &[(Node, Vec<ReplyItem>)], homes: &mut BTreeMap<String, VolumeHome>) {
    for (node, items) in replies {
        for item in items {
            if let ReplyItem::Volume(copy) = item {
                let home = homes.entry(copy.name.clone()).or_default();
                home.copies
                    .push(VolumeCopy::from_core(&hostname(node), copy));
                home.name.clone_from(&copy.name);
            }
        }
    }
}

fn warning(failure: &OfNode<Failure>, nodes: &[Node]) -> String {
    let is_down =
        |node: &Node| node.status.state == NodeState::Down && hostname(node) == failure.node;
    let reason = if nodes.iter().any(is_down) {
        "it is down"
    } else {
        &failure.row.message
    };
    format!("no volumes from node {}: {reason}", failure.node)
}

pub(crate) async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    lookup::manager(&api).await?;
    let mut volumes = api.control.volumes().await?.into_iter();
    let volume = volumes.find(|volume| volume.name == name);
    let volume = volume.ok_or_else(|| HttpError::new(404, format!("volume {name} has no home")))?;
    ok(&VolumeHome::from_core(&volume, &api.control.nodes().await?))
}

async fn change(api: &Api, name: &str, change: VolumeChange) -> HandlerResult {
    audit::named(name);
    let volume = api.control.change_volume(name, &change).await?;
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

pub(crate) async fn sync(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> HandlerResult {
    lookup::manager(&api).await?;
    let is_forced = flag(&query, FORCE);
    change(&api, &name, VolumeChange::Sync { is_forced }).await
}

/// The node is asked first: a wrong name must not make the swarm forget the present home.
pub(crate) async fn adopt(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> HandlerResult {
    let node = named_node(&api, &query).await?;
    let found = ask_for(&api, &node, &name).await?;
    let (volumes, nodes) = (api.control.volumes().await?, api.control.nodes().await?);
    let adoption = Adoption {
        name: &name,
        node: &node,
        is_empty: flag(&query, EMPTY),
        is_forced: flag(&query, FORCE),
        is_pinned: flag(&query, PIN),
        volumes: &volumes,
        nodes: &nodes,
        now: now(),
    };
    let (change, warning) = adoption
        .decide(&found)
        .map_err(|refusal| HttpError::new(409, refusal))?;
    audit::named(&name);
    let mut home = VolumeHome::from_core(&api.control.change_volume(&name, &change).await?, &nodes);
    if home.message.is_empty() {
        home.message = warning;
    }
    ok(&home)
}

/// The lost home may have been the leader, and then the node is about to reconnect.
async fn ask_for(api: &Api, node: &Node, name: &str) -> Result<Vec<ReplyItem>, HttpError> {
    let (name, began) = (Some(name.to_owned()), Instant::now());
    let request = AgentRequest::Volumes { name };
    loop {
        let may_reconnect =
            node.status.state != NodeState::Down && began.elapsed() < RECONNECT_TIME;
        match api.control.call_agent(&node.id, &request).await {
            Ok(found) => return Ok(found),
            Err(CallFailure::NotConnected) if may_reconnect => sleep(RECONNECT_TIME / 40).await,
            Err(failure) => {
                let text = format!("cannot adopt a copy on {}: {failure}", hostname(node));
                return Err(HttpError::new(503, text));
            }
        }
    }
}
