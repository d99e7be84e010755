//! Broadcasts events to the clients of `/events`, and keeps the latest ones.

use std::{
    collections::VecDeque,
    iter::from_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use swarm_api::system::{
    event_history::History,
    events::Event,
    metrics::{Kind, Metrics},
};
use tokio::sync::{Notify, broadcast};
use tokio_stream::wrappers::BroadcastStream;

/// Events that are kept for clients that ask for the past, as many as Docker keeps. Notable changes
/// of the swarm do not count.
const CAPACITY: usize = 256;

/// Events that a slow client may be behind before it misses some.
const BACKLOG: usize = 1024;

/// The events that are kept. Busy containers cannot push out the changes of the swarm.
#[derive(Debug, Default)]
struct Past {
    notable: History,
    others: VecDeque<Event>,
}

impl Past {
    fn push(&mut self, event: Event) {
        if History::is_notable(&event) {
            self.notable.push(event);
            return;
        }
        if self.others.len() == CAPACITY {
            self.others.pop_front();
        }
        self.others.push_back(event);
    }

    /// Both kinds by time, but each in the order in which it was published.
    fn events(&self) -> Vec<Event> {
        let (mut all, mut notable) = (Vec::new(), self.notable.events().peekable());
        for event in &self.others {
            all.extend(from_fn(|| notable.next_if(|it| it.at <= event.at)).cloned());
            all.push(event.clone());
        }
        all.extend(notable.cloned());
        all
    }
}

/// The events of this node and of the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct EventBus {
    past: Arc<Mutex<Past>>,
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
        let mut past = self.past.lock();
        past.push(event.clone());
        self.published.fetch_add(1, Ordering::Relaxed);
        // There may be no client.
        drop(self.sender.send(event));
    }

    /// Keeps changes of the swarm from before the subscription to its manager.
    pub(crate) fn restore(&self, events: Vec<Event>) {
        let mut past = self.past.lock();
        past.notable.merge(events);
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
        let past = self.past.lock();
        let buffered = if with_past { past.events() } else { Vec::new() };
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

#[cfg(test)]
mod tests {
    use swarm_model::time::Timestamp;

    use super::*;

    #[tokio::test]
    async fn events_of_containers_push_out_no_change_of_the_swarm() {
        let event = |kind, at| Event {
            swarm: kind == "service",
            ..Event::of_host(kind, "create", "web", Timestamp(at))
        };
        let bus = EventBus::default();
        bus.publish(event("service", 2));
        bus.restore(vec![event("service", 1), event("service", 2)]);
        for at in 3..=1_000 {
            bus.publish(event(if at == 900 { "service" } else { "container" }, at));
        }
        let past = bus.subscribe(true, false).map(|event| event.at.0);
        let expected: Vec<u64> = [1, 2].into_iter().chain(744..=1_000).collect();
        assert_eq!(past.collect::<Vec<_>>().await, expected);
    }
}
