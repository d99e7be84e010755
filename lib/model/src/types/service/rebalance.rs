//! What the leader remembers while it rebalances a service.

use serde::{Deserialize, Serialize};

use super::Service;
use crate::{
    id::{NodeId, TaskId},
    time::Timestamp,
    types::{Task, TaskState},
};

/// The rebalancing of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebalance {
    /// When a user asked for it. `None` once no task has to move any more.
    pub requested_at: Option<Timestamp>,
    /// The move in progress.
    pub moving: Option<TaskMove>,
    /// The moves that have failed since the last one that succeeded.
    pub failed: Option<FailedMoves>,
}

/// The replacement of a running task by one on another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskMove {
    /// The slot of both tasks.
    pub slot: u64,
    /// The task that ran before.
    pub old: TaskId,
    /// Its node.
    pub from: NodeId,
    /// Its replacement.
    pub new: TaskId,
    /// The replacement's node.
    pub to: NodeId,
    /// How far the move is.
    pub phase: TaskMovePhase,
}

/// How far a [`TaskMove`] is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskMovePhase {
    /// The new task starts, and is watched beside the old one.
    #[default]
    Starting,
    /// The old task is drained and stopped.
    Stopping,
    /// The new task is drained and stopped, and the old one stays.
    Undoing,
}

/// Moves that have failed in a row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailedMoves {
    /// How many. A user's request resets it.
    pub count: u32,
    /// When the last one failed.
    pub at: Timestamp,
    /// Its target.
    pub node: NodeId,
    /// Its new task, which is kept for its error and its log.
    pub task: TaskId,
    /// The specification that they failed with.
    pub spec_version: u64,
}

impl Service {
    /// The move of one of its tasks that is in progress.
    pub fn task_move(&self) -> Option<&TaskMove> {
        self.rebalance.as_ref()?.moving.as_ref()
    }

    /// The new task of a move that is undone, and its desired state. One that has failed is kept.
    pub fn withdrawn_task(&self) -> Option<(&TaskId, TaskState)> {
        let task = &self
            .task_move()
            .filter(|it| it.phase == TaskMovePhase::Undoing)?
            .new;
        let failed = self.rebalance.as_ref()?.failed.as_ref();
        if failed.is_some_and(|it| it.task == *task) {
            Some((task, TaskState::Shutdown))
        } else {
            Some((task, TaskState::Remove))
        }
    }

    /// Whether the task is a canary, or a move has made it and has not given it the slot. Restarts,
    /// updates and drains decide as if it did not exist.
    pub fn is_on_trial(&self, task: &Task) -> bool {
        let id = &task.id;
        let is_moved = self.rebalance.as_ref().is_some_and(|state| {
            let is_tried = |it: &TaskMove| it.new == *id && it.phase != TaskMovePhase::Stopping;
            state.moving.as_ref().is_some_and(is_tried)
                || state.failed.as_ref().is_some_and(|it| it.task == *id)
        });
        task.is_canary || is_moved
    }
}
