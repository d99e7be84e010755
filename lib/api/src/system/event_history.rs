//! The changes of the swarm that are worth keeping for longer than Docker's 256 events.

use std::collections::VecDeque;

use swarm_model::author;

use super::events::{AUTHOR, Event};

const CAPACITY: usize = 1_000;
/// Decisions count by themselves, or a frequent cron job would push out who has changed what.
const DECISIONS: usize = 500;

/// The latest notable events, oldest first.
#[derive(Clone, Debug, Default)]
pub struct History {
    events: VecDeque<Event>,
    /// How many of them are decisions.
    decisions: usize,
}

impl History {
    /// Whether an event is more than a task's progress or the managers' bookkeeping.
    pub fn is_notable(event: &Event) -> bool {
        let attributes = &event.attributes;
        let is_requested = attributes.get(AUTHOR).is_some_and(|it| it != author::SWARM);
        let says_what = attributes.keys().any(|key| key != "name" && key != AUTHOR);
        event.swarm
            && event.kind != "task"
            && (event.action != "update" || is_requested || says_what)
    }

    /// Adds an event that has just happened. It may be known: a manager that starts applies its log
    /// once more.
    pub fn push(&mut self, event: Event) {
        self.insert(self.events.len(), event);
    }

    /// Adds those of another history's events that this one lacks.
    pub fn merge(&mut self, events: Vec<Event>) {
        for event in events {
            let before = self.events.iter().rposition(|it| it.at <= event.at);
            self.insert(before.map_or(0, |index| index + 1), event);
        }
    }

    fn insert(&mut self, index: usize, event: Event) {
        if self
            .events
            .iter()
            .any(|it| it.at == event.at && *it == event)
        {
            return;
        }
        let is_decision = event.is_decision();
        self.events.insert(index, event);
        let capacity = if is_decision { DECISIONS } else { CAPACITY };
        self.decisions += usize::from(is_decision);
        let count = if is_decision {
            self.decisions
        } else {
            self.events.len() - self.decisions
        };
        if count > capacity
            && let Some(oldest) = self
                .events
                .iter()
                .position(|it| it.is_decision() == is_decision)
        {
            self.events.remove(oldest);
            self.decisions -= usize::from(is_decision);
        }
    }

    /// The events.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.events.iter()
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::time::Timestamp;

    use super::*;

    fn update(at: u64) -> Event {
        Event {
            swarm: true,
            ..Event::of_host("service", "update", "web", Timestamp(at))
        }
    }

    #[test]
    fn an_update_is_notable_if_it_was_requested_or_says_what_has_changed() {
        let own = update(1).with(AUTHOR, author::SWARM);
        let events = [
            update(1),
            own.clone(),
            own.with("replicas.new", "2"),
            update(1).with(AUTHOR, "jo"),
            Event::of_host("network", "create", "local", Timestamp(1)),
        ];
        let notable = events.each_ref().map(History::is_notable);
        assert_eq!(notable, [false, false, true, true, false]);
    }

    #[test]
    fn a_history_has_each_of_the_latest_events_once_and_in_order() {
        let times = |history: &History| history.events().map(|it| it.at.0).collect::<Vec<_>>();
        let mut history = History::default();
        for at in [2, 4, 2] {
            history.push(update(at));
        }
        history.merge((1..=5).map(update).collect());
        assert_eq!(times(&history), [1, 2, 3, 4, 5]);
        history.merge((0..=1_002).map(update).collect());
        assert_eq!(times(&history), (3..=1_002).collect::<Vec<_>>());
    }

    #[test]
    fn decisions_push_out_only_each_other() {
        let mut history = History::default();
        history.push(update(1));
        for at in 2..=600 {
            history.push(update(at).with("outcome", "done"));
        }
        let times = history.events().map(|it| it.at.0);
        assert!(times.eq([1].into_iter().chain(101..=600)));
    }
}
