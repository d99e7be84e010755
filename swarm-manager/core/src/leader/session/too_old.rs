//! Nodes whose release is below the [`floor`]. Such an agent gets no session, so
//! the leader can neither see nor stop its containers, and a replacement would run beside them.
//!
//! Each refused request therefore counts as a sign of life. The node is stored as disconnected,
//! with the refusal as its condition: it keeps its tasks and gets no new ones. A new leader finds
//! that condition in the store. Once the requests end, the node goes down like any other.

use alloc::string::{String, ToString as _};
use core::time::Duration;

use swarm_model::{
    error::ControlError,
    floor::{self, FLOOR},
    id::NodeId,
    store::Store,
    time::Timestamp,
    types::{Condition, ConditionKind, FeatureLevel, Node, NodeDescription, NodeState},
};

use super::{Session, Sessions, find, moved};
use crate::{
    dispatch::HeartbeatTimes,
    leader::{Leader, report_limits},
};

/// Grace periods within which a refused agent must ask again. It tries every manager in turn, and
/// waits for each one that is dead.
const GRACE_PERIODS: u32 = 4;

/// The time for which a node keeps its tasks after its last refused request.
pub(super) fn grace(times: HeartbeatTimes) -> Duration {
    times.grace.saturating_mul(GRACE_PERIODS)
}

/// The last refused request of a node.
#[derive(Debug)]
pub(super) struct Refusal {
    hostname: String,
    engine_version: String,
    feature_level: FeatureLevel,
    message: String,
    /// When the request no longer proves that the node is alive.
    expires: Duration,
}

impl Refusal {
    /// The node as it has to be stored; `None` if it is stored like that.
    pub(super) fn record(&self, node: &Node, now: Timestamp) -> Option<Node> {
        let mut refused = moved(node, NodeState::Disconnected, "", now);
        let condition = Condition::new(ConditionKind::ReleaseTooOld, &self.message);
        refused.status.set_conditions([condition]);

        // The rest of the description stays, because the node's tasks were placed by it.
        let description = refused.description.get_or_insert_with(|| NodeDescription {
            hostname: self.hostname.clone(),
            ..NodeDescription::default()
        });
        description.engine_version.clone_from(&self.engine_version);
        description.feature_level = self.feature_level;

        (refused != *node).then_some(refused)
    }
}

impl Sessions {
    /// The refusal that proves that a node is alive at the time `at`.
    pub(super) fn refusal(&self, node: &NodeId, at: Duration) -> Option<&Refusal> {
        let refusal = self.nodes.get(node)?.refusal.as_ref()?;
        (at < refusal.expires).then_some(refusal)
    }
}

/// Keeps the tasks of a node whose last agent was below the floor, for as long as its next agent
/// says that it is starting. An agent of this release says so each time that it finds the older one's
/// data path, and exits.
pub(super) fn note_start(session: &mut Session, store: &Store, node: &NodeId, at: Duration) {
    let description = store.node(node).and_then(|node| node.description.as_ref());
    if description.is_some_and(|description| description.feature_level < FLOOR) {
        let expires = at.saturating_add(grace(HeartbeatTimes::of(store)));
        session.deadline = session.deadline.max(expires);
    }
}

impl Leader {
    /// Refuses a session to an agent below the floor, and keeps its node from going down.
    pub fn check_release(
        &mut self,
        store: &Store,
        node: &NodeId,
        description: &NodeDescription,
        uptime: Duration,
    ) -> Result<(), ControlError> {
        if description.feature_level >= FLOOR {
            return Ok(());
        }
        find(store.node(node), node)?;
        let description = report_limits::description(description)?;
        let checked = floor::check(&description.hostname, description.feature_level);

        let at = self.sessions.clock.tick(uptime);
        let session = self.sessions.nodes.entry(node.clone()).or_default();
        // Beside an open session, the request comes from a copy of the node's disk.
        if let Err(too_old) = &checked
            && session.id.is_none()
        {
            let expires = at.saturating_add(grace(HeartbeatTimes::of(store)));
            session.deadline = session.deadline.max(expires);
            session.refusal = Some(Refusal {
                hostname: description.hostname,
                engine_version: description.engine_version,
                feature_level: description.feature_level,
                message: too_old.to_string(),
                expires,
            });
        }
        Ok(checked?)
    }
}

#[cfg(test)]
mod tests;
