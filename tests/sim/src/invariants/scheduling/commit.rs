//! A committed entry, as the invariants of the scheduling features read it.

use std::collections::BTreeMap;

use swarm_model::{
    id::NodeId,
    store::{Event, Object, Store},
    time::Timestamp,
    types::{Availability, Node, NodeState, Service, Task},
};

use crate::env::Env;

/// The last index at which each node was down or drained. Such a node loses its tasks, whatever a
/// feature promises.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<NodeId, u64>);

impl Outages {
    pub(super) fn note(&mut self, store: &Store, events: &[Event]) {
        let before = events.iter().filter_map(|event| {
            let Some(Object::Node(node)) = sides(event).0 else {
                return None;
            };
            Some(node)
        });
        let is_out = |node: &&Node| {
            node.status.state == NodeState::Down || node.spec.availability == Availability::Drain
        };
        for node in before.chain(store.nodes()).filter(is_out) {
            self.0.insert(node.id.clone(), store.index());
        }
    }

    /// Whether the node was out at any time after the entry `index`.
    pub(super) fn since(&self, node: &NodeId, index: u64) -> bool {
        self.0.get(node).is_some_and(|last| *last > index)
    }
}

/// The index of the state from which the leader has decided to make the task.
pub(super) fn decided_at(task: &Task) -> u64 {
    task.meta.older_spec.map_or(0, |version| version.0)
}

/// An object before and after a change.
pub(super) fn sides(event: &Event) -> (Option<&Object>, Option<&Object>) {
    match event {
        Event::Created(new) => (None, Some(new)),
        Event::Updated { old, new } => (Some(old), Some(new)),
        Event::Removed(old) => (Some(old), None),
    }
}

/// See the module.
#[derive(Clone, Copy)]
pub(super) struct Commit<'c> {
    /// The state after the entry.
    pub(super) store: &'c Store,
    pub(super) events: &'c [Event],
    /// By the clock of the manager that has proposed the entry.
    pub(super) now: Timestamp,
    pub(super) outages: &'c Outages,
}

impl<'c> Commit<'c> {
    /// The services that were stored, each with its earlier state unless it is new.
    pub(super) fn services(self) -> impl Iterator<Item = (Option<&'c Service>, &'c Service)> {
        self.events.iter().filter_map(|event| match sides(event) {
            (Some(Object::Service(old)), Some(Object::Service(new))) => {
                Some((Some(&**old), &**new))
            }
            (None, Some(Object::Service(new))) => Some((None, &**new)),
            (_, _) => None,
        })
    }

    /// The same for tasks.
    pub(super) fn tasks(self) -> impl Iterator<Item = (Option<&'c Task>, &'c Task)> {
        self.events.iter().filter_map(|event| match sides(event) {
            (Some(Object::Task(old)), Some(Object::Task(new))) => Some((Some(old), new)),
            (None, Some(Object::Task(new))) => Some((None, new)),
            (_, _) => None,
        })
    }

    pub(super) fn new_tasks(self) -> impl Iterator<Item = &'c Task> {
        self.tasks()
            .filter_map(|(old, new)| old.is_none().then_some(new))
    }

    /// A stored task as it was before the entry; `None` if it is new.
    pub(super) fn before(self, task: &'c Task) -> Option<&'c Task> {
        let change = self.tasks().find(|(_old, new)| new.id == task.id);
        change.map_or(Some(task), |(old, _new)| old)
    }

    /// Traces the controllers' decisions and the changes of tasks.
    pub(super) fn trace(self, env: &Env) {
        for (old, new) in self.services() {
            let known = |decision: &&_| old.is_some_and(|old| old.decisions.contains(decision));
            for decision in new.decisions.iter().filter(|decision| !known(decision)) {
                let (name, message) = (&new.spec.annotations.name, &decision.message);
                env.trace(format_args!("service {name} at {}: {message}", self.now));
            }
        }
        for (_old, task) in self.tasks() {
            let node = self.store.node(&task.node);
            let description = node.and_then(|node| node.description.as_ref());
            env.trace(format_args!(
                "stored {}.{} {} {} on {}: {}{}, desired {} {}",
                task.service_annotations.name,
                task.slot,
                task.id.short(),
                task.spec.container.image,
                description.map_or("no node", |it| it.hostname.as_str()),
                task.status.state.name(),
                if task.draining { " and draining" } else { "" },
                task.desired_state.name(),
                task.status.err
            ));
        }
    }
}
