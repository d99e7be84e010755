//! Nodes that miss their heartbeats again and again, as behind an MTU black hole. They have the
//! condition [`ConditionKind::Flapping`] in every state, so that the problem does not come and go.
//! A session that the agent closes, as for a restart or a reboot, does not count.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::NodeId,
    time::Timestamp,
    types::{Condition, ConditionKind, Node},
};

/// The number of lost sessions within [`WINDOW`] from which a node flaps.
const LOSSES: usize = 3;
const WINDOW: Duration = Duration::from_mins(5);
/// The time without a lost session that ends the condition.
const QUIET: Duration = Duration::from_mins(2);

/// The times at which nodes have lately lost their sessions, by the sessions' clock.
#[derive(Debug, Default)]
pub(super) struct Losses(BTreeMap<NodeId, Vec<Duration>>);

impl Losses {
    /// Notes a lost session, and adds the condition if that was one too many.
    pub(super) fn note(&mut self, node: &mut Node, at: Duration, now: Timestamp) {
        let times = self.0.entry(node.id.clone()).or_default();
        times.retain(|lost| at.saturating_sub(*lost) < WINDOW);
        times.push(at);
        if times.len() < LOSSES && node.flapping().is_none() {
            return;
        }

        remove(node);
        let text = "it has missed its heartbeats again and again";
        node.status.add_conditions([Condition {
            since: now,
            ..Condition::new(ConditionKind::Flapping, text)
        }]);
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }
}

/// The node without its condition, once that has ended. The clock may have been set back.
pub(super) fn recovered(node: &Node, now: Timestamp) -> Option<Node> {
    let last = node.flapping()?.since;
    (now.since(last).max(last.since(now)) >= QUIET).then(|| {
        let mut steady = node.clone();
        remove(&mut steady);
        steady
    })
}

/// Replaces the conditions that explain a node's state.
pub(super) fn set_reason(node: &mut Node, reason: Option<Condition>) {
    let flapping = node.flapping().cloned();
    (node.status).set_conditions(reason.into_iter().chain(flapping));
}

fn remove(node: &mut Node) {
    let mut all = node.status.conditions().into_owned();
    all.retain(|condition| condition.kind != ConditionKind::Flapping);
    node.status.set_conditions(all);
}
