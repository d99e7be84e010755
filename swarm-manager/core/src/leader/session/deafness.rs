//! A leader that no other node can connect to. Its own Raft connections work, so it would stay the
//! leader, and take the tasks of all healthy nodes.
//!
//! The leader suspects itself if only its own agent is punctual, while enough managers reply to Raft
//! to go on without it. It then marks no node as down, and hands the leadership over.

use core::time::Duration;

use swarm_model::{id::NodeId, store::Draft};

use super::{Session, Sessions};
use crate::{dispatch::HeartbeatTimes, leader::Leader};

/// The heartbeat intervals before a node's deadline in which it counts as silent.
const SILENT_INTERVALS: u32 = 2;

/// A leader's suspicion of itself. The times are by the sessions' clock.
#[derive(Debug, Default)]
pub(super) struct Deafness {
    /// The leader's own Raft ID, while it may hand over.
    own: Option<u64>,
    since: Option<Duration>,
}

impl Session {
    /// An agent that has closed its session probably restarts, and has half its grace period for that.
    fn is_silent(&self, times: HeartbeatTimes, at: Duration) -> bool {
        let margin = if self.id.is_some() || self.is_expected {
            times.interval.saturating_mul(SILENT_INTERVALS)
        } else {
            times.grace / 2
        };
        self.deadline.saturating_sub(at) <= margin
    }
}

impl Sessions {
    /// Returns whether the leader suspects itself now.
    pub(super) fn suspect_self(
        &mut self,
        draft: &Draft<'_>,
        times: HeartbeatTimes,
        at: Duration,
    ) -> bool {
        let is_deaf = self.is_deaf(draft, times, at);
        let since = self.deafness.since.unwrap_or(at);
        self.deafness.since = is_deaf.then_some(since);
        is_deaf
    }

    fn is_deaf(&self, draft: &Draft<'_>, times: HeartbeatTimes, at: Duration) -> bool {
        let mut heard = (self.nodes.iter()).filter(|(_, session)| !session.is_silent(times, at));
        let (Some(own), Some((node, session)), None) =
            (self.deafness.own, heard.next(), heard.next())
        else {
            return false;
        };
        let raft_id = |node: &NodeId| Some(draft.node(node)?.manager.as_ref()?.raft_id);
        if session.id.is_none() || raft_id(node) != Some(own) {
            return false;
        }

        let managers = || draft.nodes().filter(|other| other.manager.is_some());
        let replying = managers()
            .filter(|other| other.id != *node && !self.lost_managers.contains_key(&other.id));
        replying.count() > managers().count() / 2
            && managers().all(|other| self.nodes.contains_key(&other.id))
    }
}

impl Leader {
    /// The same leader, which hands over if it is deaf. `own` is its Raft ID. The caller passes `None`
    /// if it has done so lately, because managers with one fault would otherwise take turns for ever.
    #[must_use]
    pub fn with_hand_over(mut self, own: Option<u64>) -> Self {
        self.sessions.deafness.own = own;
        self
    }

    /// Whether the leadership is to be handed over now. That is true once: if it fails, silent nodes
    /// are marked as down as usual.
    pub fn take_hand_over(&mut self) -> bool {
        let sessions = &mut self.sessions;
        let is_due = (sessions.deafness.since.zip(sessions.times)).is_some_and(|(since, times)| {
            sessions.clock.counted.saturating_sub(since) >= times.silence
        });
        if is_due {
            sessions.deafness = Deafness::default();
        }
        is_due
    }
}
