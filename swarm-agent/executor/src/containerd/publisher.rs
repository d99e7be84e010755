//! The sending side of the executor's events, which all of its parts share.

use futures::StreamExt as _;
use tokio::sync::broadcast;
use tokio_stream::wrappers::BroadcastStream;

use super::EVENT_BACKLOG;
use crate::executor::{Event, EventStream};

/// Sends events to all subscribers. Clones have the same subscribers.
#[derive(Clone, Debug)]
pub(crate) struct Publisher(broadcast::Sender<Event>);

impl Publisher {
    pub(crate) fn new() -> Self {
        Self(broadcast::Sender::new(EVENT_BACKLOG))
    }

    pub(crate) fn publish(&self, event: Event) {
        // There may be no subscriber.
        drop(self.0.send(event));
    }

    /// Returns the events from now on, with [`Event::Resynced`] in place of those that were missed.
    pub(crate) fn subscribe(&self) -> EventStream {
        let events = BroadcastStream::new(self.0.subscribe());
        events.map(|event| event.unwrap_or(Event::Resynced)).boxed()
    }
}
