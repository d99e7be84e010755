//! Asks other managers for their leader: before `--force-new-cluster`, so that it does not split the
//! swarm, and before a manager gives up its side of a split.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use swarm_model::{
    error::{Code, ControlError},
    requests::port_conflicts::name,
};
use swarm_proto::{client::within, tls::Identity, wire};

use super::remote;
use crate::{
    daemon::{Manager, Running},
    raft::types::{Member, RaftId},
};

/// A manager that takes longer to reply counts as stopped.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The leader of the manager at `addr`, if it has one with a quorum.
async fn leader_of(addr: &str, identity: &Arc<Identity>) -> Result<Option<RaftId>, ControlError> {
    let mut manager = remote(addr, identity)?;
    let reply = within(REPLY_TIMEOUT, manager.get_leader(wire::Empty {})).await?;
    Ok(Some(reply.raft_id).filter(|id| *id != 0))
}

/// Refuses while another manager replies as part of a quorum.
pub(super) async fn check_no_quorum(running: &Running) -> Result<(), ControlError> {
    let mut others = running.raft.voters();
    others.remove(&running.raft.this().raft_id);
    let has_leader = async |member: &Member| {
        let reply = leader_of(&member.addr, &running.identity).await;
        matches!(reply, Ok(Some(_leader)))
    };
    let replies = join_all(others.values().map(has_leader)).await;
    let Some((member, _)) = others
        .values()
        .zip(replies)
        .find(|(_, has_leader)| *has_leader)
    else {
        return Ok(());
    };
    let store = running.raft.store().read();
    let node = member.node_id.parse().ok().and_then(|id| store.node(&id));
    let host = node.map_or(member.addr.as_str(), name);
    let text = format!(
        "cannot force a new cluster: the manager {host} replies as part of a quorum, and the swarm would be split. Stop or demote the other managers first"
    );
    Err(ControlError::new(Code::FailedPrecondition, text))
}

impl Manager {
    /// Succeeds if the manager at `addr` has a leader that is no member of this cluster.
    pub(crate) async fn check_split(&self, addr: &str) -> Result<(), ControlError> {
        let running = self.running()?;
        let leader = leader_of(addr, &running.identity).await?;
        if leader.is_some_and(|id| !running.raft.members().contains_key(&id)) {
            return Ok(());
        }
        let text = format!("{addr} has no leader of another cluster");
        Err(ControlError::new(Code::FailedPrecondition, text))
    }
}
