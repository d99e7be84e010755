//! The control service's calls for events.

use futures::StreamExt as _;
use swarm_api::system::events::Event;
use swarm_proto::{Wire as _, client::ClusterEvent, wire};
use tokio_stream::wrappers::BroadcastStream;

use super::{Items, Reader};
use crate::raft::events::events_of;

impl Reader {
    pub(super) fn watch(&self, tasks: bool) -> Items<wire::ClusterEvent> {
        let applied = BroadcastStream::new(self.running.raft.store().changes());
        let stream = applied.flat_map(move |applied| {
            // A listener that is too slow misses some.
            let events = applied.iter().flat_map(|applied| events_of(applied, tasks));
            let events: Vec<_> = events.map(message).collect();
            futures::stream::iter(events)
        });

        let stopped = self.running.stop.clone().cancelled_owned();
        Box::pin(stream.map(Ok).take_until(stopped))
    }

    pub(super) fn past_events(&self) -> Items<wire::ClusterEvent> {
        let events = self.running.raft.past_events().list();
        Box::pin(futures::stream::iter(events).map(message).map(Ok))
    }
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
