//! The control service's calls for events.

use futures::StreamExt as _;
use swarm_api::system::events::Event;
use swarm_manager_replica::Applied;
use swarm_proto::{Wire as _, client::ClusterEvent, wire};
use tokio_stream::wrappers::BroadcastStream;
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::daemon::api::refuse;

pub(super) fn watch(
    api: &ControlApi,
    request: wire::WatchRequest,
) -> Reply<Items<wire::ClusterEvent>> {
    let tasks = request.tasks;
    let running = api.manager.running().map_err(refuse)?;
    let applied = BroadcastStream::new(running.raft.store().changes());
    let stream = applied.flat_map(move |applied| {
        // A listener that is too slow misses some.
        let events = applied.map_or_else(|_| Vec::new(), |applied| cluster_events(&applied, tasks));
        futures::stream::iter(events)
    });
    let stopped = running.stop.clone().cancelled_owned();
    Ok(Response::new(Box::pin(stream.map(Ok).take_until(stopped))))
}

/// What a transaction changed, as `docker events` shows it: only tasks, or everything else.
fn cluster_events(applied: &Applied, tasks: bool) -> Vec<wire::ClusterEvent> {
    let events = applied.events.iter().filter_map(|event| {
        let event = Event::of_cluster(event, applied.at)?;
        (tasks == (event.kind == "task")).then(|| {
            let event = ClusterEvent {
                kind: event.kind,
                action: event.action,
                id: event.id,
                attributes: event.attributes,
                at: event.at,
            };
            event.to_wire()
        })
    });
    events.collect()
}
