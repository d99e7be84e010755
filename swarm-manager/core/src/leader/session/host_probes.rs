//! Probes of hosts whose agents are late. Containers outlive their agent, so the leader has to tell
//! a stopped or stalled agent from a lost host. The shell connects to the swarm's port: a kernel
//! accepts or refuses that, and a lost host does neither.
//!
//! A stalled agent gets the time of a stopped one. After that the node is down, with the condition
//! [`ConditionKind::HostReplies`] for as long as its host does. A host that has once been silent is
//! not probed again, because its containers have ended, and another machine may get its address.

use alloc::collections::BTreeMap;
use core::{mem, net::IpAddr, time::Duration};

use swarm_model::{
    id::NodeId,
    time::Timestamp,
    types::{Condition, ConditionKind, Node, NodeState},
};

use super::{HEARTBEAT_FAILURE, Session, Sessions, flapping::set_reason, moved};
use crate::{dispatch::HeartbeatTimes, leader::Leader};

/// The heartbeat intervals before a node's deadline in which its host is probed. A punctual agent
/// is at least four away from it.
const PROBED_INTERVALS: u32 = 3;

/// The leader's knowledge of a node's host. The times are by the sessions' clock.
#[derive(Debug, Default)]
pub(super) struct Host {
    probed: Option<Duration>,
    replied: Option<Duration>,
    /// Whether the node's deadline was extended because only its agent is silent.
    has_stalled_agent: bool,
}

pub(super) fn condition() -> Condition {
    let text = "the host replies, its agent does not";
    Condition::new(ConditionKind::HostReplies, text)
}

/// The address of the node's session, unless a NAT gateway would reply there in its place.
fn address(node: &Node) -> Option<IpAddr> {
    let description = node.description.as_ref()?;
    match node.status.addr {
        Some(addr) if addr.is_loopback() => None,
        Some(addr) if description.addresses.contains(&addr) => Some(addr),
        Some(_) | None => node.status.data_path_addr,
    }
}

impl Host {
    pub(super) fn replies(&self, times: HeartbeatTimes, at: Duration) -> bool {
        self.replied
            .is_some_and(|replied| at.saturating_sub(replied) <= times.silence)
    }

    /// The probe that is due, at most one in half a heartbeat interval.
    pub(super) fn probe(
        &mut self,
        node: &Node,
        times: HeartbeatTimes,
        at: Duration,
    ) -> Option<(NodeId, IpAddr)> {
        let is_recent = |probed| at.saturating_sub(probed) < times.interval / 2;
        if self.probed.is_some_and(is_recent) {
            return None;
        }
        self.probed = Some(at);
        Some((node.id.clone(), address(node)?))
    }
}

impl Session {
    pub(super) fn is_late(&self, times: HeartbeatTimes, at: Duration) -> bool {
        self.deadline.saturating_sub(at) <= times.interval.saturating_mul(PROBED_INTERVALS)
    }

    /// Treats a silent session on a host that replies as a closed one. Returns the node if it has to
    /// be stored.
    pub(super) fn spare_stalled(
        &mut self,
        node: &Node,
        times: HeartbeatTimes,
        at: Duration,
        now: Timestamp,
    ) -> Option<Node> {
        if node.status.state != NodeState::Ready {
            return None;
        }
        if self.deadline <= at && !self.host.has_stalled_agent && self.host.replies(times, at) {
            self.host.has_stalled_agent = true;
            self.id = None;
            self.deadline = at.saturating_add(times.grace.saturating_sub(times.silence));
        }

        (self.host.has_stalled_agent && at < self.deadline).then(|| {
            let mut stalled = moved(node, NodeState::Disconnected, "", now);
            set_reason(&mut stalled, Some(condition()));
            stalled
        })
    }
}

impl Sessions {
    /// Probes the host of a node that runs unattended. Returns the node without that condition once
    /// the host has been silent for the grace period, so that a few lost probes start no second writer.
    pub(super) fn watch_host(
        &mut self,
        node: &Node,
        times: HeartbeatTimes,
        at: Duration,
    ) -> Option<Node> {
        let host = &mut self.nodes.entry(node.id.clone()).or_default().host;
        let replied = *host.replied.get_or_insert(at);
        if at.saturating_sub(replied) < times.grace {
            self.due_probes.extend(host.probe(node, times, at));
            return None;
        }

        let mut lost = node.clone();
        let reason = Condition {
            since: node.absent_since(),
            ..Condition::other(HEARTBEAT_FAILURE)
        };
        set_reason(&mut lost, Some(reason));
        Some(lost)
    }
}

impl Leader {
    /// The hosts to probe after a step. Each reply goes to [`Self::host_replied`].
    pub fn take_host_probes(&mut self) -> BTreeMap<NodeId, IpAddr> {
        mem::take(&mut self.sessions.due_probes)
    }

    /// Notes that the kernel of a node's host has accepted or refused a connection.
    pub fn host_replied(&mut self, node: &NodeId, uptime: Duration) {
        let at = self.sessions.clock.tick(uptime);
        if let Some(session) = self.sessions.nodes.get_mut(node) {
            session.host.replied = Some(at);
        }
    }
}
