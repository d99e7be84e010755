//! Rebalancing moves one task at a time, never one with data or of a service that has not asked for
//! it, and the old task serves until the new one does. At rest no move would improve the balance.
//!
//! A move is known by its effect: a slot gets a second task although its first one serves, has the
//! same image and may stay on its node.

use std::collections::BTreeMap;

use swarm_model::{
    id::{NodeId, TaskId},
    store::Store,
    types::{NodeState, Task, TaskState},
};

use super::{
    Count,
    commit::{Commit, decided_at},
};

/// The last move.
#[derive(Debug)]
struct Move {
    old: TaskId,
    new: TaskId,
    spec_version: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct TaskMoves {
    /// The services whose tasks must stay where they are, each with the reason.
    pub(crate) fixed: BTreeMap<&'static str, &'static str>,
    /// How many moves have begun.
    pub(crate) begun: u64,
    current: Option<Move>,
}

fn serves(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.is_wanted() && !task.draining
}

impl TaskMoves {
    pub(super) fn check(&mut self, commit: Commit<'_>, count: Count<'_>) -> Result<(), String> {
        self.check_current(commit, count)?;
        for new in commit.new_tasks() {
            let Some(old) = moved_task(commit, new) else {
                continue;
            };
            let name = new.name();
            if let Some(reason) = self.fixed.get(new.service_annotations.name.as_str()) {
                return Err(format!("task {name} is moved although it {reason}"));
            }
            if let Some(other) = &self.current {
                return Err(format!("task {name} is moved while task {} is", other.old));
            }
            self.current = Some(Move {
                old: old.id.clone(),
                new: new.id.clone(),
                spec_version: new.spec_version,
            });
            self.begun += 1;
            self.check_current(commit, count)?;
        }
        Ok(())
    }

    /// Checks the move in progress, and forgets it when it is over.
    fn check_current(&mut self, commit: Commit<'_>, count: Count<'_>) -> Result<(), String> {
        let (store, Some(moving)) = (commit.store, self.current.take()) else {
            return Ok(());
        };
        let (Some(old), Some(new)) = (store.task(&moving.old), store.task(&moving.new)) else {
            count("interrupted moves");
            return Ok(());
        };
        let is_out = |task: &Task| commit.outages.since(&task.node, decided_at(new));
        let service = store.service(&new.service);
        let is_updated = service.is_none_or(|it| it.spec_version != moving.spec_version);
        let is_withdrawn = commit.before(old).is_some_and(serves)
            && old.status.state == TaskState::Running
            && !serves(old);
        let node = store.node(&new.node);
        let takes_over = serves(new) && node.is_some_and(|it| it.status.state != NodeState::Down);
        if is_withdrawn && !takes_over && !is_out(old) && !is_updated {
            return Err(format!(
                "task {} leaves before its successor serves",
                old.name()
            ));
        }
        let has_ended = |task: &Task| task.status.state.is_terminal() || is_out(task);
        if old.status.state == TaskState::Shutdown && serves(new) {
            count("completed moves");
        } else if is_updated || has_ended(old) || has_ended(new) || !new.is_wanted() {
            count("interrupted moves");
        } else {
            self.current = Some(moving);
        }
        Ok(())
    }
}

/// The task that a new one is to take the place of, if the new one is made by a move.
fn moved_task<'c>(commit: Commit<'c>, new: &Task) -> Option<&'c Task> {
    let tasks = commit.store.tasks_of_service(&new.service);
    tasks.filter_map(|task| commit.before(task)).find(|old| {
        old.slot == new.slot
            && old.spec.container.image == new.spec.container.image
            && serves(old)
            && !commit.outages.since(&old.node, decided_at(new))
    })
}

/// Checks that no task of a service has a better node: one with two fewer tasks of the service, or
/// with fewer of them and two fewer in all.
pub(crate) fn check_balanced(store: &Store, name: &str) -> Result<(), String> {
    let load = |node: &NodeId| {
        let tasks: Vec<_> = store.tasks_of_node(node).filter(|it| serves(it)).collect();
        let own = tasks
            .iter()
            .filter(|it| it.service_annotations.name == name);
        (own.count(), tasks.len())
    };
    let loads: Vec<(usize, usize)> = store.nodes().map(|node| load(&node.id)).collect();
    let is_better = |from: &(usize, usize), to: &(usize, usize)| {
        from.0 >= to.0 + 2 || (from.0 > to.0 && from.1 >= to.1 + 2)
    };
    let can_leave = |from| loads.iter().any(|to| is_better(from, to));
    if loads.iter().any(can_leave) {
        return Err(format!(
            "the nodes have {loads:?} tasks of {name} and in all"
        ));
    }
    Ok(())
}
