//! Off-site backups: their state, runs, the restores of volumes, and the steps of a recovery.

use axum::extract::{Path, State};
use swarm_api::{
    HttpError,
    logs::{flag, time},
    swarm::extensions::{
        off_site::{AS, AT, Accepted, Backups, CONTAINERS, Snapshot, Uncovered},
        volume_home::{FORCE, hostname},
    },
};
use swarm_model::{
    agent_call::{AgentRequest, ReplyItem},
    requests::BackupChange,
    time::Timestamp,
    types::{RestoreOrder, Volume},
};

use crate::{
    Api,
    access::audit,
    http::request::{HandlerResult, Query, ok},
    routes::{lookup, swarm::all_nodes},
};

pub(crate) async fn report(State(api): State<Api>, query: Query) -> HandlerResult {
    lookup::manager(&api).await?;
    let mut backups = Backups::from_core(api.control.backup_report().await?);
    if flag(&query, CONTAINERS) {
        add_containers(&api, &mut backups).await?;
    }
    ok(&backups)
}

/// Adds the volumes of standalone containers, which only their nodes know.
async fn add_containers(api: &Api, backups: &mut Backups) -> Result<(), HttpError> {
    let (mut nodes, volumes) = (api.control.nodes().await?, api.control.volumes().await?);
    nodes.retain(|it| !it.is_replaced());
    let replies = all_nodes::call(api, nodes, &AgentRequest::Containers, None).await;
    for (node, items) in &replies.items {
        let is_covered = |name: &String| {
            let is_it = |it: &Volume| it.name == *name && it.node == node.id && it.is_backed_up();
            volumes.iter().any(is_it)
        };
        for item in items {
            let ReplyItem::Container(container) = item else {
                continue;
            };
            let own = container.volumes.iter().filter(|it| !is_covered(it));
            backups.uncovered.extend(own.map(|name| Uncovered {
                user: container.name.clone(),
                target: String::new(),
                reason: format!(
                    "volume {name} of a standalone container on {}",
                    hostname(node)
                ),
            }));
        }
    }
    let failures = replies.failures.iter();
    backups.warnings = failures
        .map(|it| format!("no containers from node {}: {}", it.node, it.row.message))
        .collect();
    Ok(())
}

pub(crate) async fn snapshots(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    lookup::manager(&api).await?;
    let listed = api.control.snapshots(&name).await?;
    if !listed.error.is_empty() {
        return Err(HttpError::new(502, listed.error).into());
    }
    let all = listed.snapshots.into_iter().map(Snapshot::from_core);
    ok(&all.collect::<Vec<_>>())
}

async fn change(api: &Api, change: BackupChange) -> HandlerResult {
    lookup::manager(api).await?;
    let number = api.control.change_backups(&change).await?.number;
    ok(&Accepted { number })
}

pub(crate) async fn run(State(api): State<Api>, query: Query) -> HandlerResult {
    let is_forced = flag(&query, FORCE);
    change(&api, BackupChange::Run { is_forced }).await
}

pub(crate) async fn resume(State(api): State<Api>) -> HandlerResult {
    change(&api, BackupChange::Resume).await
}

pub(crate) async fn finish(State(api): State<Api>) -> HandlerResult {
    change(&api, BackupChange::Finish).await
}

/// The latest time of the snapshot that a restore takes, if the request has one.
pub(super) fn restore_time(query: &Query) -> Result<Option<Timestamp>, HttpError> {
    let is_given = query.get(AT).is_some_and(|text| !text.is_empty());
    is_given.then(|| time(query, AT)).transpose()
}

pub(crate) async fn restore(
    State(api): State<Api>,
    Path(volume): Path<String>,
    query: Query,
) -> HandlerResult {
    audit::named(&volume);
    let request = RestoreOrder {
        volume,
        at: restore_time(&query)?,
        new_name: query.get(AS).cloned().unwrap_or_default(),
        is_forced: flag(&query, FORCE),
    };
    change(&api, BackupChange::Restore(request)).await
}
