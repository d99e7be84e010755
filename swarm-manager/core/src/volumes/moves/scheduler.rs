//! The questions that moves, standby copies and restores put to the scheduler. The scheduler reads
//! the homes of volumes, so it is passed in and not imported.

use swarm_model::{
    id::NodeId,
    store::Draft,
    time::Timestamp,
    types::{Node, Task},
};

/// Finds nodes for the tasks that follow a group of volumes.
pub(crate) trait Scheduler {
    /// Checks that a node can take all of these tasks. The error follows the node's name in a
    /// message.
    fn room_for(&self, draft: &Draft<'_>, tasks: &[Task], node: &Node) -> Result<(), &'static str>;

    /// Whether a node could not take a task even after all that is stopping or being replaced there.
    /// Its state, its availability and the constraints do not count.
    fn lacks_room(&self, draft: &Draft<'_>, task: &Task, node: &Node) -> bool;

    /// The best of `nodes` for a task, if each node in `arriving` gets another task of its service
    /// first.
    fn best_node(
        &self,
        task: &Task,
        nodes: &[&Node],
        arriving: &[NodeId],
        now: Timestamp,
    ) -> Option<NodeId>;
}
