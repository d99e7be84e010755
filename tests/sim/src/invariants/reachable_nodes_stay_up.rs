//! A node that can reach the leader is never marked down, whichever manager its session went
//! through before. The same goes for the mark of a stalled agent, which comes first on a host that
//! replies.

use std::{collections::BTreeMap, time::Duration};

use swarm_model::{
    id::NodeId,
    store::{Change, Object, Store},
    types::{ConditionKind, Node, NodeState},
};

use crate::{env::elapsed, raft_types::Command};

/// A node that could reach the same leader for so long has a session with it. An agent needs a
/// second to notice that its manager is gone, and some time to find another one.
const ENOUGH: Duration = Duration::from_secs(4);

/// Which nodes can reach the leader.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    pub(crate) leader: Option<(u64, u64)>,
    /// Since when they have, without a break.
    pub(crate) since: BTreeMap<NodeId, Duration>,
}

fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}

fn is_stalled(node: &Node) -> bool {
    node.status.has(ConditionKind::HostReplies)
}

/// Checks an entry before it is applied to `store`.
pub(crate) fn check(reach: &Reach, store: &Store, command: &Command) -> Result<(), String> {
    for change in &command.0.changes {
        let Change::Put {
            object: Object::Node(node),
            ..
        } = change
        else {
            continue;
        };
        let is_marked = |has_mark: fn(&Node) -> bool| {
            has_mark(node) && !store.node(&node.id).is_some_and(has_mark)
        };
        if !is_marked(is_down) && !is_marked(is_stalled) {
            continue;
        }
        let since = reach.since.get(&node.id);
        let reached = since.map_or(Duration::ZERO, |since| elapsed().saturating_sub(*since));
        if reached >= ENOUGH {
            return Err(format!(
                "node {} is marked down ({}), and could reach the leader for {reached:?}",
                node.id, node.status.message
            ));
        }
    }
    Ok(())
}
