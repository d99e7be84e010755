//! This manager's part in elections: its votes, and the changes of its role.

use openraft::{
    WatchSender as _,
    alias::WatchReceiverOf,
    async_runtime::watch::WatchReceiver as _,
    errors::RaftError,
    metrics::RaftServerMetrics,
    raft::{VoteRequest, VoteResponse},
    type_config::TypeConfigExt as _,
};

use crate::{
    messages::Candidacy,
    node::RaftNode,
    platform::{Platform, Raft},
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

/// Keeps a manager from starting elections until it is dropped.
pub(super) struct Abstention<'n, P: Platform>(&'n RaftNode<P>);

impl<P: Platform> Drop for Abstention<'_, P> {
    fn drop(&mut self) {
        self.0.raft.runtime_config().elect(true);
    }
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
        self.raft.vote(self.vote_request(candidacy)).await
    }

    /// Handles a request for a pre-vote.
    pub async fn pre_vote(
        &self,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<P::Types>, RaftError<P::Types>> {
        let reply = self.raft.pre_vote(self.vote_request(candidacy)).await?;
        Ok(self.backoff.filter(reply))
    }

    fn vote_request(&self, candidacy: Candidacy) -> VoteRequest<P::Types> {
        candidacy.into_request(self.raft.server_metrics().borrow_watched().vote)
    }

    pub(super) fn abstain(&self) -> Abstention<'_, P> {
        self.raft.runtime_config().elect(false);
        Abstention(self)
    }
}
