//! Broadcasts events to the clients of `/events`, and keeps the latest ones.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use swarm_api::system::{
    events::Event,
    metrics::{Kind, Metrics},
};
use tokio::sync::{Notify, broadcast};
use tokio_stream::wrappers::BroadcastStream;

/// Events that are kept for clients that ask for the past, as many as Docker keeps.
const CAPACITY: usize = 256;

/// Events that a slow client may be behind before it misses some.
const BACKLOG: usize = 1024;

/// The events of this node and of the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct EventBus {
    past: Arc<Mutex<VecDeque<Event>>>,
    sender: broadcast::Sender<Event>,
    published: Arc<AtomicU64>,
    /// Notified when this node may have got a manager, so that the first changes of the cluster are
    /// not missed.
    pub(crate) new_manager: Arc<Notify>,
}

impl Default for EventBus {
    fn default() -> Self {
        Self {
            past: Arc::default(),
            sender: broadcast::Sender::new(BACKLOG),
            published: Arc::default(),
            new_manager: Arc::default(),
        }
    }
}

impl EventBus {
    /// Sends an event to all subscribers.
    pub(crate) fn publish(&self, event: Event) {
        let mut past = self.past.lock().unwrap_or_else(PoisonError::into_inner);
        if past.len() == CAPACITY {
            past.pop_front();
        }
        past.push_back(event.clone());
        self.published.fetch_add(1, Ordering::Relaxed);
        // There may be no client.
        drop(self.sender.send(event));
    }

    /// Adds Docker's metrics of events.
    pub(crate) fn add_metrics(&self, metrics: &mut Metrics) {
        metrics.one(
            Kind::Counter,
            "engine_daemon_events_total",
            "Events since the agent's start",
            self.published.load(Ordering::Relaxed),
        );
        metrics.one(
            Kind::Gauge,
            "engine_daemon_events_subscribers_total",
            "Clients that follow the events",
            self.sender.receiver_count(),
        );
    }

    /// The buffered events, those that follow, or both.
    pub(crate) fn subscribe(
        &self,
        with_past: bool,
        with_future: bool,
    ) -> BoxStream<'static, Event> {
        // Under the lock, so that no event is lost between the two, and none comes twice.
        let past = self.past.lock().unwrap_or_else(PoisonError::into_inner);
        let buffered: Vec<Event> = past.iter().filter(|_| with_past).cloned().collect();
        let buffered = stream::iter(buffered);
        if !with_future {
            return buffered.boxed();
        }
        // A client that is too slow misses some.
        let live = BroadcastStream::new(self.sender.subscribe())
            .filter_map(|event| std::future::ready(event.ok()));
        buffered.chain(live).boxed()
    }
}
