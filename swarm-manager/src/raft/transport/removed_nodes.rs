//! Fetches the nodes that were removed while this manager was offline. It queries all managers it
//! knows before it accepts their messages or counts their votes (`docs/internals/consensus.md`,
//! rule 9), because one of them may itself have been removed.

use std::{io, sync::Arc};

use futures::future::join_all;
use swarm_manager_replica::timing::REMOVAL_SYNC_TIMEOUT;
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
    types::RemovedNodes,
};
use swarm_proto::{
    Wire as _,
    client::within,
    tls::{self, Identity},
    wire::{self, raft_client::RaftClient},
};

use crate::raft::{
    platform::Process,
    storage::{StateDb, blocking},
    types::Member,
};

/// Asks the other managers for removed nodes and stores their replies.
#[derive(Debug)]
pub(crate) struct RemovalSync {
    requester: Requester,
    db: StateDb,
}

/// Sends the requests. It has no access to the disk: a request that is still open when this manager
/// stops must not keep the state directory locked.
#[derive(Clone, Debug)]
struct Requester {
    node: swarm_manager_replica::RaftNode<Process>,
    identity: Arc<Identity>,
    one_at_a_time: Arc<tokio::sync::Mutex<()>>,
}

impl RemovalSync {
    pub(crate) fn new(
        node: swarm_manager_replica::RaftNode<Process>,
        db: StateDb,
        identity: Arc<Identity>,
    ) -> Arc<Self> {
        let requester = Requester {
            node,
            identity,
            one_at_a_time: Arc::default(),
        };
        Arc::new(Self { requester, db })
    }

    /// Queries the other managers if this one may have been offline. The requests continue when the
    /// caller stops waiting. A heartbeat has a shorter timeout than these, and the next one then
    /// finds the result.
    pub(crate) async fn catch_up(self: &Arc<Self>) {
        if !self.requester.node.needs_removal_sync() {
            return;
        }
        let (requester, removals) = (self.requester.clone(), Arc::downgrade(self));
        let asked = tokio::spawn(async move {
            if requester.query_all().await
                && let Some(removals) = removals.upgrade()
                && let Err(error) = removals.note().await
            {
                tracing::error!(%error, "cannot store the removed nodes that other managers reported");
            }
        });
        if let Err(error) = asked.await {
            tracing::error!(%error, "cannot query the other managers for removed nodes");
        }
    }

    async fn note(&self) -> io::Result<()> {
        let (db, store) = (self.db.clone(), self.requester.node.store().clone());
        blocking(move || db.note_reported(|| store.reported_removals())).await
    }
}

impl Requester {
    /// Queries all other managers and returns whether a reply contained something new. Managers
    /// that are known to be removed are not asked, because they could name others wrongly. A
    /// manager that does not respond in time is skipped: if one of three managers fails, the other
    /// two must be able to continue with each other.
    async fn query_all(&self) -> bool {
        let _one_at_a_time = self.one_at_a_time.lock().await;
        if !self.node.needs_removal_sync() {
            return false; // the previous caller has asked
        }
        let this = self.node.raft_id();
        let members = self.node.members().into_iter();
        let others = members.filter(|(id, member)| *id != this && !self.was_removed(member));
        let replies = join_all(others.map(|(_, member)| self.query(member))).await;
        let mut removed = RemovedNodes::default();
        for (member, reply) in replies {
            match reply {
                Ok(known) => {
                    removed.learn(&known);
                }
                Err(error) => {
                    tracing::debug!(node = member.node_id, %error, "a manager did not report the removed nodes");
                }
            }
        }
        self.node.finish_removal_sync(&removed)
    }

    fn was_removed(&self, member: &Member) -> bool {
        let node = member.node_id.parse();
        node.is_ok_and(|node| self.node.store().was_removed(&node))
    }

    async fn query(&self, member: Member) -> (Member, Result<RemovedNodes, ControlError>) {
        let reply = self.request(&member).await;
        (member, reply)
    }

    async fn request(&self, member: &Member) -> Result<RemovedNodes, ControlError> {
        let unusable = |text: String| ControlError::new(Code::Unavailable, text);
        let node: NodeId = member
            .node_id
            .parse()
            .map_err(|error| unusable(format!("{error}")))?;
        let channel = tls::exact_node(member.addr.clone(), &node, &self.identity)
            .map_err(|error| unusable(error.to_string()))?;
        let mut remote = RaftClient::new(channel);
        let removed = within(
            REMOVAL_SYNC_TIMEOUT + self.node.slack(),
            remote.get_removed_nodes(wire::Empty {}),
        )
        .await?;
        RemovedNodes::from_wire(removed).map_err(|error| unusable(error.to_string()))
    }
}
