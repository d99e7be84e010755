//! Raft membership changes and leadership transfer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    ChangeMembers, Instant as _, RaftMetrics, async_runtime::watch::WatchReceiver as _,
    type_config::TypeConfigExt as _,
};
use swarm_manager_core::{
    control::{RaftMember, UnreadableMember, check_quorum_without},
    leader::Lost,
};
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
};

use crate::{
    node::{
        RaftNode,
        errors::{refused, timed_out},
    },
    platform::Platform,
    timing::{
        CATCH_UP_ROUND, CATCH_UP_TIMEOUT, FIRST_REPLIES_TIMEOUT, HAND_OVER_TIMEOUT, JOIN_SILENCE,
        LOST_AFTER, METRICS_PAUSE, TRANSFER_TARGET_CONTACT, UNREACHABLE_AFTER, WRITE_DRAIN_TIMEOUT,
        WRITE_TIMEOUT,
    },
    types::{Member, RaftId},
};

/// How many entries a voter may be behind and still take over the leadership.
const MAX_TRANSFER_LAG: u64 = 500;

impl<P: Platform> RaftNode<P> {
    /// Makes another manager a voter. It is first added as a learner, and stays one until it has
    /// caught up: a voter that is behind could stop all writes. The call may then be repeated.
    pub async fn add_voter(&self, id: RaftId, member: Member) -> Result<(), ControlError> {
        if self.members().get(&id) != Some(&member) {
            self.remove_member(id).await?;
            self.change_members(ChangeMembers::AddNodes(BTreeMap::from([(id, member)])))
                .await?;
        }
        let caught_up = P::Types::timeout(CATCH_UP_TIMEOUT, self.until_caught_up(id)).await;
        if !caught_up.unwrap_or(false) {
            let text = "the joining manager has not caught up yet";
            return Err(ControlError::new(Code::DeadlineExceeded, text));
        }
        self.change_members(ChangeMembers::AddVoterIds(BTreeSet::from([id])))
            .await
    }

    /// Waits round after round until the learner has what the leader had when the round began, and
    /// ends with the first short one (the Raft dissertation, 4.2.1). Returns false if this manager no
    /// longer replicates to the learner.
    async fn until_caught_up(&self, id: RaftId) -> bool {
        let matched = |metrics: &RaftMetrics<P::Types>| {
            let last = metrics.replication.as_ref()?.get(&id)?;
            Some(last.map_or(0, |log| log.index))
        };
        // openraft replies to the change of the membership before its metrics have the learner.
        let is_known = |metrics: &RaftMetrics<P::Types>| {
            matched(metrics).is_some() || metrics.replication.is_none()
        };
        let wait = self.raft().wait(None);
        if wait.metrics(is_known, "a new learner").await.is_err() {
            return false;
        }
        // A distant voter would cost the leader its lease, unless that has grown before.
        while !self.store().links().is_measured(id) && self.members().contains_key(&id) {
            P::Types::sleep(METRICS_PAUSE).await;
        }
        loop {
            let (began, goal) = (P::Types::now(), self.progress().last);
            let is_over =
                |metrics: &RaftMetrics<P::Types>| matched(metrics).is_none_or(|it| it >= goal);
            let wait = self.raft().wait(None);
            let ended = wait.metrics(is_over, "a learner's log").await;
            if !ended.is_ok_and(|metrics| matched(&metrics).is_some()) {
                return false;
            }
            if began.elapsed() <= CATCH_UP_ROUND + 2 * self.store().latency(id) {
                return true;
            }
        }
    }

    /// Waits until this manager has applied the log entry that makes it a voter, and returns
    /// whether that happened in time. Before that it knows neither the other members nor the
    /// cluster's settings.
    pub async fn await_membership(&self, limit: Duration) -> bool {
        let is_voter = |metrics: &RaftMetrics<P::Types>| {
            let membership = &metrics.membership_config;
            let since = membership.log_id().map(|id| id.index);
            let counts = membership.voter_ids().any(|id| id == self.raft_id());
            counts && metrics.last_applied.map(|id| id.index) >= since
        };
        let wait = self.raft().wait(Some(limit));
        wait.metrics(is_voter, "its own membership").await.is_ok()
    }

    /// Records the new address of a member.
    pub(crate) async fn set_address(&self, id: RaftId, member: Member) -> Result<(), ControlError> {
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        self.change_members(change).await
    }

    /// Removes a voter or a learner. Does nothing if there is no such member.
    pub async fn remove_member(&self, id: RaftId) -> Result<(), ControlError> {
        if self.voters().contains_key(&id) {
            return self.remove_voter(id).await;
        }
        if self.members().contains_key(&id) {
            let removal = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
            return self.change_members(removal).await;
        }
        Ok(())
    }

    async fn change_members(
        &self,
        change: ChangeMembers<RaftId, Member>,
    ) -> Result<(), ControlError> {
        self.check_lease()?;
        let change = self.raft().change_membership(change, false);
        match P::Types::timeout(WRITE_TIMEOUT, change).await {
            Ok(Ok(_written)) => Ok(()),
            Ok(Err(error)) => Err(refused(&error)),
            Err(_elapsed) => Err(timed_out()),
        }
    }

    /// Completes a membership change that was interrupted between its two log entries. Until then a
    /// commit needs a majority of both the old and the new members.
    pub(crate) async fn leave_joint_config(&self) -> Result<(), ControlError> {
        if self.membership().get_joint_config().len() < 2 {
            return Ok(());
        }
        tracing::info!("completing an interrupted membership change");
        let no_change = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.change_members(no_change).await
    }

    /// The nodes whose managers have not replied to this leader for a while. It has led since the
    /// uptime `began`.
    pub(crate) fn lost_managers(&self, began: Duration) -> BTreeMap<NodeId, Lost> {
        let led = self.uptime().saturating_sub(began);
        let heartbeat = self.raft().metrics().borrow_watched().heartbeat.clone();
        let heartbeat = heartbeat.unwrap_or_default();
        let is_lost = |id: &RaftId| {
            let last = heartbeat.get(id).copied().flatten();
            let silence = last.map_or(led, |moment| moment.elapsed().min(led));
            *id != self.raft_id() && silence >= LOST_AFTER + self.slack()
        };
        let refusing = self.store().refusing();
        let lost = |(id, member): (RaftId, Member)| {
            let how = if refusing.contains(&id) {
                Lost::Refused
            } else {
                Lost::Silent
            };
            Some((member.node_id.parse().ok()?, how))
        };
        let members = self.members().into_iter();
        members
            .filter(|(id, _member)| is_lost(id))
            .filter_map(lost)
            .collect()
    }

    /// Waits until enough of the other voters reply to continue without member `id`. The wait is
    /// short; it is needed because a new leader has not received any replies yet.
    async fn await_quorum_without(&self, id: RaftId) -> Result<(), ControlError> {
        let mut metrics = self.raft().metrics();
        let check = || {
            let voters = self.voters().into_keys().collect();
            check_quorum_without(&voters, &self.responsive(), &id)
        };
        let enough = async { while check().is_err() && metrics.changed().await.is_ok() {} };
        if P::Types::timeout(FIRST_REPLIES_TIMEOUT + self.slack(), enough)
            .await
            .is_err()
        {
            tracing::debug!(
                raft_id = id,
                "timed out waiting for replies from enough managers"
            );
        }
        check()
    }

    /// This leader and the members that replied recently.
    fn responsive(&self) -> BTreeSet<RaftId> {
        let heartbeat = self.raft().metrics().borrow_watched().heartbeat.clone();
        let last_reply = heartbeat.into_iter().flatten();
        let others = last_reply.filter_map(|(id, last)| {
            let lately =
                last.is_some_and(|moment| moment.elapsed() < UNREACHABLE_AFTER + self.slack());
            lately.then_some(id)
        });
        others.chain([self.raft_id()]).collect()
    }

    /// Removes a voter if the remaining ones still form a quorum. A leader that removes itself must
    /// hand over first.
    pub(crate) async fn remove_voter(&self, id: RaftId) -> Result<(), ControlError> {
        self.await_quorum_without(id).await?;
        self.change_members(ChangeMembers::RemoveVoters(BTreeSet::from([id])))
            .await
    }

    /// Hands the leadership to another voter that is up to date. Returns `None` if there is none.
    ///
    /// Writes in flight are finished first, and new ones are refused until the end. A write that
    /// meets the transfer itself would leave its caller without a response.
    pub async fn transfer_leadership(&self) -> Option<RaftId> {
        self.transfer_target()?;
        let alone = Arc::clone(&self.writing).write_owned();
        let finished = P::Types::timeout(WRITE_DRAIN_TIMEOUT + self.slack(), alone).await;
        if finished.is_err() {
            tracing::warn!("transferring the leadership with writes still in flight");
        }
        let target = self.transfer_target()?;
        if let Err(error) = self.raft().trigger().transfer_leader(target).await {
            tracing::warn!(%error, "cannot transfer the leadership");
            return None;
        }
        let other = |metrics: &RaftMetrics<P::Types>| {
            metrics
                .current_leader
                .is_some_and(|id| id != self.raft_id())
        };
        let wait = self.raft().wait(Some(HAND_OVER_TIMEOUT + self.slack()));
        match wait.metrics(other, "another leader").await {
            Ok(_) => Some(target),
            Err(error) => {
                tracing::warn!(%error, "the leadership transfer timed out");
                None
            }
        }
    }

    /// Chooses the voter to hand over to: of those that replied to the latest heartbeats, the one
    /// whose log is longest. Handing over to a voter that does not reply would cost an election.
    fn transfer_target(&self) -> Option<RaftId> {
        let metrics = self.raft().metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let (replication, heartbeat) = (metrics.replication?, metrics.heartbeat?);
        let responds = |id: &RaftId| {
            let last_reply = heartbeat.get(id).copied().flatten();
            last_reply
                .is_some_and(|moment| moment.elapsed() < TRANSFER_TARGET_CONTACT + self.slack())
        };
        let matched = |id: &RaftId| {
            let matched = replication.get(id).copied().flatten();
            matched.map_or(0, |log| log.index)
        };
        let voters = metrics.membership_config.voter_ids();
        voters
            .filter(|id| *id != self.raft_id() && responds(id))
            .filter(|id| last.saturating_sub(matched(id)) < MAX_TRANSFER_LAG)
            .max_by_key(matched)
    }

    /// The voters and their addresses.
    pub fn voters(&self) -> BTreeMap<RaftId, Member> {
        let membership = self.membership();
        membership
            .voter_ids()
            .filter_map(|id| Some((id, membership.get_node(&id)?.clone())))
            .collect()
    }

    /// The number under which a node is a voter, or otherwise a learner.
    pub fn member_of(&self, node: &NodeId) -> Option<RaftId> {
        let mut members = self.voters().into_iter().chain(self.members());
        members
            .find(|(_, member)| member.node_id == node.as_str())
            .map(|(id, _)| id)
    }

    /// The voters and learners with their addresses.
    pub fn members(&self) -> BTreeMap<RaftId, Member> {
        let membership = self.membership();
        let members = membership.nodes().map(|(id, member)| (*id, member.clone()));
        members.collect()
    }

    /// Notes that a learner's manager wants to become a voter.
    pub(crate) fn note_joining(&self, id: RaftId) {
        let now = self.uptime();
        let mut joining = self.joining.lock();
        joining.retain(|_, at| now.saturating_sub(*at) < JOIN_SILENCE);
        joining.insert(id, now);
    }

    /// The Raft members in the core's form. This manager has led since the uptime `began`.
    pub(crate) fn members_for_core(
        &self,
        began: Duration,
    ) -> Result<Vec<RaftMember>, UnreadableMember> {
        let voters = self.voters();
        let joining = self.joining.lock();
        let members = self.members().into_iter();
        members
            .map(|(raft_id, member)| {
                let voter = voters.contains_key(&raft_id);
                let asked = joining.get(&raft_id).map_or(began, |at| began.max(*at));
                let is_joining = !voter && self.uptime().saturating_sub(asked) < JOIN_SILENCE;
                let read = RaftMember::read(raft_id, &member.node_id, &member.addr, voter)?;
                Ok(RaftMember { is_joining, ..read })
            })
            .collect()
    }
}
