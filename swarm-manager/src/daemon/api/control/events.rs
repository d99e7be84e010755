//! The control service's calls for events.

use futures::StreamExt as _;
use swarm_api::system::events::Event;
use swarm_proto::{Wire as _, client::ClusterEvent, wire};
use tokio_stream::wrappers::BroadcastStream;
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::{daemon::api::refuse, raft::events::events_of};

pub(super) fn watch(
    api: &ControlApi,
    request: wire::WatchRequest,
) -> Reply<Items<wire::ClusterEvent>> {
    let tasks = request.tasks;
    let running = api.manager.running().map_err(refuse)?;
    let applied = BroadcastStream::new(running.raft.store().changes());
    let stream = applied.flat_map(move |applied| {
        // A listener that is too slow misses some.
        let events = applied.iter().flat_map(|applied| events_of(applied, tasks));
        let events: Vec<_> = events.map(message).collect();
        futures::stream::iter(events)
    });
    let stopped = running.stop.clone().cancelled_owned();
    Ok(Response::new(Box::pin(stream.map(Ok).take_until(stopped))))
}

pub(super) fn list_past(api: &ControlApi) -> Reply<Items<wire::ClusterEvent>> {
    let running = api.manager.running().map_err(refuse)?;
    let events = running.raft.past_events().list().into_iter();
    let stream = futures::stream::iter(events).map(message).map(Ok);
    Ok(Response::new(Box::pin(stream)))
}

fn message(event: Event) -> wire::ClusterEvent {
    let event = ClusterEvent {
        kind: event.kind,
        action: event.action,
        id: event.id,
        attributes: event.attributes,
        at: event.at,
    };
    event.to_wire()
}
