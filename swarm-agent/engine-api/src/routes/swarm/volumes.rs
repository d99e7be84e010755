//! The homes of volumes: their list with the copies on all nodes, moves, adoptions and standbys.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Extension,
    extract::{Path, State},
};
use futures::FutureExt as _;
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
    let record = api
        .control
        .volumes()
        .await?
        .into_iter()
        .find(|it| it.name == name);
    let is_known = record.is_some_and(|it| it.node == node.id || it.other_copy(&node.id).is_some());
    let adoption = adoption(&name, &node, &found, is_known, &query);
    change(
        &api,
        &name,
        adoption.map_err(|refusal| HttpError::new(409, refusal))?,
    )
    .await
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
                let text = format!("cannot ask {} for its volumes: {failure}", hostname(node));
                return Err(HttpError::new(503, text));
            }
        }
    }
}

/// `found` has the node's volume of the name, and then its standby copy. Beside a standby, that
/// volume counts only if it `is_known` to have a service's data: `docker run` makes an empty one.
fn adoption(
    name: &str,
    node: &Node,
    found: &[ReplyItem],
    is_known: bool,
    query: &Query,
) -> Result<VolumeChange, String> {
    let (host, node) = (hostname(node), node.id.to_string());
    let [is_empty, is_forced, is_pinned] = [EMPTY, FORCE, PIN].map(|it| flag(query, it));
    let has_data = is_known && matches!(found, [ReplyItem::Volume(_), ..]);
    match found {
        [ReplyItem::Volume(copy), ..] if copy.has_options => Err(format!(
            "volume {name} has driver options or a plugin on {host}, and needs no home"
        )),
        _ if is_forced && is_empty => {
            Err("--force promotes a standby copy, and cannot be combined with --empty".to_owned())
        }
        [.., ReplyItem::Standby(copy)] if is_forced => Ok(VolumeChange::Promote {
            node,
            copy: copy.clone(),
        }),
        _ if is_forced => Err(format!(
            "{host} has no standby copy of volume {name}: `volume ls --all-nodes` shows where one is"
        )),
        [.., ReplyItem::Standby(copy)] if !is_empty && !has_data => Err(format!(
            "{host} has a standby copy of volume {name} that is {} old, and lacks all later writes. If the home still works, use `volume move {name} {host}`. Otherwise switch it off, and add --force",
            copy.age(now())
        )),
        [] if !is_empty => Err(format!(
            "{host} has no volume {name}: `volume move` copies it there, and --empty begins without the data"
        )),
        _ => Ok(VolumeChange::Adopt {
            node,
            is_empty,
            is_pinned,
        }),
    }
}
