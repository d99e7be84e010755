//! A suspicion stops no task that serves, and parts none from its data.

use std::collections::BTreeSet;

use swarm_model::{
    id::{NodeId, TaskId},
    store::{Event, Object, Store},
    types::{Availability, Node, NodeState, Task, TaskState},
    volumes::mounted,
};

use super::Count;

/// A service that no command changes, so only an outage or a drain is a reason to stop its tasks.
pub(crate) const BYSTANDER: &str = "m-bystander";

#[derive(Debug, Default)]
pub(crate) struct Suspicions {
    /// The nodes that have been down or not active.
    were_out: BTreeSet<NodeId>,
    /// The tasks that such a node had then, and those beside them in their slots.
    displaced: BTreeSet<TaskId>,
}

impl Suspicions {
    pub(super) fn check(
        &mut self,
        store: &Store,
        events: &[Event],
        count: Count<'_>,
    ) -> Result<(), String> {
        self.note_outages(store);
        for event in events {
            match event {
                Event::Updated {
                    old: Object::Node(old),
                    new: Object::Node(new),
                } if new.is_sick() && !old.is_sick() => {
                    if store
                        .tasks_of_node(&new.id)
                        .any(|it| is_bystander(it) && serves(it))
                    {
                        count("sick nodes with serving tasks");
                    }
                }
                Event::Updated {
                    old: Object::Task(old),
                    new: Object::Task(new),
                } => {
                    self.check_stop(old, new, count)?;
                    if old.node.is_empty() {
                        self.check_place(store, new, count)?;
                    }
                }
                Event::Created(Object::Task(new)) => self.check_place(store, new, count)?,
                Event::Created(_) | Event::Updated { .. } | Event::Removed(_) => {}
            }
        }
        Ok(())
    }

    fn note_outages(&mut self, store: &Store) {
        let is_out = |it: &&Node| {
            it.status.state == NodeState::Down || it.spec.availability != Availability::Active
        };
        for node in store.nodes().filter(is_out) {
            self.were_out.insert(node.id.clone());
            for task in store
                .tasks_of_node(&node.id)
                .filter(|it| is_bystander(it) && !it.status.state.is_terminal())
            {
                let slot = store
                    .tasks_of_service(&task.service)
                    .filter(|it| it.slot == task.slot);
                self.displaced.extend(slot.map(|it| it.id.clone()));
            }
        }
    }

    fn check_stop(&self, old: &Task, new: &Task, count: Count<'_>) -> Result<(), String> {
        if new.excused && !old.excused {
            count("starts repeated elsewhere");
        }
        let is_stopped = serves(old) && (new.draining || !new.is_wanted());
        if is_stopped && (new.excused || (is_bystander(new) && !self.displaced.contains(&new.id))) {
            return Err(format!(
                "{} serves, and is stopped without a reason",
                new.container_name()
            ));
        }
        Ok(())
    }

    /// Checks the node of a task with one volume, whose home is sick and has had no other fault.
    fn check_place(&self, store: &Store, task: &Task, count: Count<'_>) -> Result<(), String> {
        let [mount] = &mounted(task)[..] else {
            return Ok(());
        };
        let volume = store.volume(&mount.name);
        let home = volume.and_then(|it| store.node(&it.node));
        let Some(home) = home.filter(|it| it.is_sick() && !self.were_out.contains(&it.id)) else {
            return Ok(());
        };
        // The operator's constraint may name another node.
        let is_free =
            !(task.spec.placement.constraints.iter()).any(|constraint| constraint.contains("=="));
        // The service's own copy is on another node, which may be lost.
        let own_copy = volume.and_then(|volume| volume.own_copy(&task.service_annotations.name));
        if task.node == home.id {
            count("tasks placed at a sick home");
        } else if is_free && own_copy.is_none() && !task.missing_data().is_empty() {
            return Err(format!(
                "{} leaves volume {} on its sick home",
                task.container_name(),
                mount.name
            ));
        }
        Ok(())
    }
}

fn is_bystander(task: &Task) -> bool {
    task.service_annotations.name == BYSTANDER
}

fn serves(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.is_wanted() && !task.draining
}
