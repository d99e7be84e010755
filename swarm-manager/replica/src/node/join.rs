//! How the leader adds and removes managers. It changes Raft's membership and the node object one
//! after the other.

use std::net::SocketAddr;

use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    feature_level, floor,
    id::{NodeId, Random},
    store::Store,
    types::{FeatureLevel, ManagerStatus, Role},
};

use crate::{
    node::{RaftNode, write::write},
    platform::Platform,
    types::{Member, RaftId},
};

/// A Raft ID that no member has had, with near certainty: 48 random bits.
pub fn new_raft_id(random: &mut dyn Random) -> RaftId {
    random.below(1 << 48) + 1
}

impl<P: Platform> RaftNode<P> {
    /// Handles both calls of a joining manager. With `raft_id` 0 the manager gets a number. With
    /// that number it then becomes a voter, and its node object records this. Calls may be
    /// repeated; a member that repeats one with a different address has moved. The membership is
    /// not changed before `reachable` has confirmed the new address. `reads` is the highest feature
    /// level that the manager can read.
    pub async fn join(
        &self,
        node: &NodeId,
        addr: SocketAddr,
        raft_id: RaftId,
        reads: FeatureLevel,
        reachable: impl Future<Output = Result<(), ControlError>> + Send,
    ) -> Result<RaftId, ControlError> {
        self.linearize().await?;
        self.check_wanted(node)?;
        floor::check(&format!("the manager at {addr}"), reads)?;
        feature_level::check_join(&self.store().read(), reads)?;
        if raft_id == 0 {
            return Ok(new_raft_id(&mut self.platform().random()));
        }
        self.note_joining(raft_id);
        let _alone = self.changing.lock().await;
        // The node may have been demoted while this call has waited.
        self.check_wanted(node)?;
        let member = Member {
            node_id: node.to_string(),
            addr: addr.to_string(),
        };
        self.admit_member(node, raft_id, member, reachable).await?;
        let status = ManagerStatus::new(raft_id, addr);
        self.record_manager(node, Some(status)).await?;
        tracing::info!(%node, raft_id, %addr, "manager joined");
        Ok(raft_id)
    }

    fn check_wanted(&self, node: &NodeId) -> Result<(), ControlError> {
        let store = self.store().read();
        let known = store.node(node);
        if known.is_none_or(|node| node.spec.role != Role::Manager) {
            return Err(ControlError::new(
                Code::PermissionDenied,
                format!("node {node} has not been promoted to manager"),
            ));
        }
        Ok(())
    }

    /// Makes a manager a voter, or records its new address.
    async fn admit_member(
        &self,
        node: &NodeId,
        raft_id: RaftId,
        member: Member,
        reachable: impl Future<Output = Result<(), ControlError>> + Send,
    ) -> Result<(), ControlError> {
        let voters = self.voters();
        if voters.get(&raft_id) == Some(&member) {
            return Ok(());
        }
        // The address is checked before a voter is removed, so that a mistyped address does not
        // cost a vote.
        // A learner has passed that check, and its link may be full.
        let is_learner = self.members().get(&raft_id) == Some(&member);
        if !is_learner && let Err(refusal) = reachable.await {
            self.remove_unjoined_node(node).await;
            return Err(refusal);
        }
        match voters.get(&raft_id) {
            Some(known) if known.node_id == member.node_id => {
                tracing::info!(%node, from = %known.addr, to = %member.addr, "manager has moved");
                if raft_id == self.raft_id() {
                    return self.set_address(raft_id, member).await;
                }
                // openraft keeps using the address that a member was added with. The member is
                // therefore removed and added again; its log stays.
                self.remove_voter(raft_id).await?;
            }
            Some(_) | None => {}
        }
        let members = self.members();
        let others = (members.iter())
            .filter(|(id, known)| **id != raft_id && known.node_id == member.node_id);
        for (other, known) in others {
            // The node lost its state and rejoins with a new number. Its old member will never
            // reply again.
            tracing::warn!(%node, raft_id = other, addr = %known.addr, "removing a node's old member");
            self.remove_member(*other).await?;
        }
        self.add_voter(raft_id, member).await
    }

    /// Notes a change of the membership in its node, to which the controllers may be writing too.
    async fn record_manager(
        &self,
        node: &NodeId,
        status: Option<ManagerStatus>,
    ) -> Result<(), ControlError> {
        let decide = |store: &Store, now| {
            let transaction = control::set_manager(store, node, status.clone(), now)?;
            Ok(((), transaction))
        };
        write(self, decide).await.map(drop)
    }

    /// Removes a node from the list of nodes if it could not join as what it asked for.
    async fn remove_unjoined_node(&self, node: &NodeId) {
        let decide = |store: &Store, now| {
            let transaction = control::remove_unjoined_node(store, node, now)?;
            Ok(((), transaction))
        };
        if let Err(error) = write(self, decide).await {
            tracing::warn!(%node, %error, "cannot remove the node of a failed join; it stays in the node list");
        }
    }

    /// Removes a manager that leaves on its own request.
    pub async fn leave(&self, node: &NodeId) -> Result<(), ControlError> {
        self.linearize().await?;
        let _alone = self.changing.lock().await;
        let voters = self.voters();
        let own = voters
            .iter()
            .find(|(_, member)| member.node_id == node.as_str());
        let Some((raft_id, _)) = own else {
            self.remove_unjoined_node(node).await;
            return Ok(());
        };
        if voters.len() == 1 {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                "the last manager cannot leave: its cluster ends with it",
            ));
        }
        self.remove_member(*raft_id).await?;
        self.record_manager(node, None).await
    }
}
