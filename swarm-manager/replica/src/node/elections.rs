//! This manager's part in elections: its votes, and the changes of its role.

use std::time::Duration;

use openraft::{
    Instant as _, ServerState, WatchSender as _,
    alias::WatchReceiverOf,
    async_runtime::watch::WatchReceiver as _,
    errors::{Fatal, RaftError},
    metrics::RaftServerMetrics,
    raft::{TransferLeaderRequest, VoteResponse},
    type_config::TypeConfigExt as _,
};
use swarm_model::error::ControlError;

use crate::{
    lease::Lease,
    messages::Candidacy,
    node::RaftNode,
    platform::{Platform, Raft},
    timing::LEASE,
    types::Vote,
};

/// See [`RaftNode::roles`].
pub(crate) type Roles<P> =
    WatchReceiverOf<<P as Platform>::Types, RaftServerMetrics<<P as Platform>::Types>>;

/// Relays openraft's server metrics until Raft stops, without the time of the last contact. That
/// changes with each message of the leader, and would wake every stream that a follower forwards.
pub(super) fn watch_roles<P: Platform>(raft: &Raft<P>) -> Roles<P> {
    let mut metrics = raft.server_metrics();
    let (sender, roles) = P::Types::watch_channel(metrics.borrow_watched().clone());
    drop(P::Types::spawn(async move {
        while metrics.changed().await.is_ok() {
            let mut now = metrics.borrow_watched().clone();
            now.last_leader_contact = None;
            sender.send_if_different(now);
        }
    }));
    roles
}

impl<P: Platform> RaftNode<P> {
    /// Notifies of changes of the vote, the leader and the membership.
    pub(crate) fn roles(&self) -> Roles<P> {
        self.roles.clone()
    }

    /// Handles a request for a vote.
    pub async fn vote(
        &self,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<P::Types>, RaftError<P::Types>> {
        let lease = self.lease().await?;
        let mut request = candidacy.into_request(lease.vote);
        let is_from_leader = candidacy.vote.leader_id.node_id == lease.vote.leader_id.node_id;
        if lease.left().is_zero() {
            // A transfer overrides the rest of openraft's lease, and nothing else.
            request.leadership_transfer_from = Some(lease.vote);
        } else if request.leadership_transfer_from.is_none() && !is_from_leader {
            return Ok(VoteResponse::new(lease.vote, None, false));
        }
        self.raft.vote(request).await
    }

    /// Handles a request for a pre-vote, by openraft's rules but with the shorter lease.
    pub async fn pre_vote(
        &self,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<P::Types>, RaftError<P::Types>> {
        let lease = self.lease().await?;
        let mut reply = self
            .raft
            .pre_vote(candidacy.into_request(lease.vote))
            .await?;
        if reply.vote == lease.vote {
            reply.vote_granted = lease.left().is_zero()
                && candidacy.last_log_id >= reply.last_log_id
                && candidacy.vote >= reply.vote;
        }
        Ok(self.backoff.filter(reply))
    }

    /// Requests pre-votes, after the lease of this manager's `vote` has expired.
    pub(crate) async fn campaign(&self, vote: Vote) -> Result<(), Fatal<P::Types>> {
        let leader = vote.leader_id.node_id;
        if vote.committed && leader != self.raft_id {
            // The announcement of a transfer to any other member only ends openraft's lease.
            let announcement = TransferLeaderRequest::new(vote, leader, None);
            let _always_accepted = self.raft.handle_transfer_leader(announcement).await?;
        }
        self.raft.trigger().elect(true).await
    }

    /// The lease, after all messages that have arrived.
    pub(crate) async fn lease(&self) -> Result<Lease, Fatal<P::Types>> {
        let (id, length) = (self.raft_id, LEASE + self.slack());
        let read = self.raft.with_raft_state(move |state| Lease {
            vote: *state.vote_ref(),
            role: state.server_state,
            is_only_voter: state.membership_state.effective().voter_ids().eq([id]),
            silence: state
                .vote_last_modified()
                .map_or(Duration::MAX, |at| at.elapsed()),
            length,
        });
        let mut lease = read.await?;
        if lease.role == ServerState::Leader {
            lease.silence = self.quorum_silence().unwrap_or(lease.silence);
        }
        Ok(lease)
    }

    /// The age of the last heartbeat that a majority has acknowledged. A new leader has none.
    pub(super) fn quorum_silence(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.voter_ids().count() == 1 {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.map(|last| last.elapsed())
    }

    /// Refuses a write after the leader's lease, so that its caller can send it to the next leader.
    pub(super) fn check_lease(&self) -> Result<(), ControlError> {
        match self.quorum_silence() {
            Some(silence) if silence >= LEASE + self.slack() => Err(ControlError::no_leader()),
            Some(_) | None => Ok(()),
        }
    }
}
