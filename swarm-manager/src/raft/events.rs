//! The applied transactions as `docker events` shows them, and the latest notable ones. A manager
//! that starts gets back those since its last snapshot, because it applies them again.

use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::system::{
    event_history::History,
    events::{AUTHOR, Event},
};
use swarm_manager_replica::{Applied, SharedStore};
use swarm_model::store::{self, Object};

/// What a transaction changed: only tasks, or everything else.
pub(crate) fn events_of(applied: &Applied, tasks: bool) -> impl Iterator<Item = Event> {
    let changes = applied.events.iter();
    let changes = changes.filter(move |change| is_of_task(change) == tasks);
    let events = changes.flat_map(move |change| {
        let own = Event::of_cluster(change, applied.at).into_iter();
        own.chain(Event::of_decisions(change, applied.at))
    });
    events.map(move |event| match &applied.author {
        Some(author) if !tasks => event.with(AUTHOR, author),
        Some(_) | None => event,
    })
}

fn is_of_task(change: &store::Event) -> bool {
    let (store::Event::Created(object)
    | store::Event::Updated { new: object, .. }
    | store::Event::Removed(object)) = change;
    matches!(object, Object::Task(_))
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PastEvents(Arc<Mutex<History>>);

impl PastEvents {
    /// Records from now on.
    pub(super) fn of(store: &SharedStore) -> Self {
        let history = Arc::<Mutex<History>>::default();
        let past = Self(Arc::clone(&history));
        store.record(move |applied| {
            for event in events_of(applied, false).filter(History::is_notable) {
                let mut history = history.lock();
                history.push(event);
            }
        });
        past
    }

    /// Oldest first.
    pub(crate) fn list(&self) -> Vec<Event> {
        let history = self.0.lock();
        history.events().cloned().collect()
    }
}
