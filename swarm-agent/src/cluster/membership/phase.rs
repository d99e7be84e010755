//! This host's membership in a swarm. One change of it is in progress at a time (init, join, leave
//! and changes of role take seconds); readers see what the last finished change left, without
//! waiting.

use std::{
    collections::BTreeSet,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use swarm_agent_session::SessionStatus;
use swarm_api::system::facts::{Membership, MembershipState};
use swarm_model::{id::NodeId, types::Role};
use tokio::sync::{Mutex, MutexGuard, watch};
use tracing::error;

use crate::{
    cluster::{
        attachments::{AttachError, Attacher},
        certificates::Certificates,
        membership::join::Attempt,
        node::{Node, NodeError},
    },
    state::{KnownManager, NodeState},
    worker::{LeaderLink, VolumeRecords},
};

/// The host's place in a swarm, with everything that runs for it.
pub(crate) enum Phase {
    Inactive,
    Pending(Attempt),
    Active(Box<Node>),
    Error { text: String, expired: bool },
}

impl Phase {
    /// The node could not be started.
    pub(crate) fn failed(error: &NodeError) -> Self {
        error!(%error, "cannot start the node");
        Self::Error {
            text: error.to_string(),
            expired: error.is_expired(),
        }
    }

    fn view(&self) -> View {
        match self {
            Self::Inactive => View::Inactive,
            Self::Pending(attempt) => View::Pending(attempt.clone()),
            Self::Active(node) => View::Active(Box::new(ActiveView {
                state: node.state.clone(),
                role: node.role,
                managers: node.managers.subscribe(),
                certificates: node.certificates.clone(),
                sessions: node.sessions.clone(),
                live_peers: node.live_peers.clone(),
                manager_error: node.manager_error(),
                leader: node.leader.clone(),
                volumes: node.volumes.clone(),
            })),
            Self::Error { text, expired } => View::Error {
                text: text.clone(),
                expired: *expired,
            },
        }
    }
}

/// What can be read of a phase while it is being changed.
enum View {
    Inactive,
    Pending(Attempt),
    Active(Box<ActiveView>),
    Error { text: String, expired: bool },
}

struct ActiveView {
    state: NodeState,
    role: Role,
    managers: watch::Receiver<Vec<KnownManager>>,
    certificates: watch::Receiver<Option<Arc<Certificates>>>,
    sessions: watch::Receiver<SessionStatus>,
    live_peers: watch::Receiver<BTreeSet<NodeId>>,
    manager_error: Option<watch::Receiver<String>>,
    leader: LeaderLink,
    volumes: VolumeRecords,
}

impl View {
    /// What the Engine API shows. Whether the manager responds is not known here: see
    /// `LocalHost::membership`.
    fn membership(&self) -> Membership {
        let without_node = |state, error, certificate_expired| Membership {
            state,
            error,
            certificate_expired,
            ..Membership::default()
        };
        match self {
            Self::Inactive => Membership::default(),
            Self::Pending(attempt) => {
                without_node(MembershipState::Pending, attempt.last_error(), false)
            }
            Self::Error { text, expired } => {
                without_node(MembershipState::Error, text.clone(), *expired)
            }
            Self::Active(node) => Membership {
                state: MembershipState::Active,
                node_id: node.state.node_id.clone(),
                node_addr: Some(node.state.advertise_addr.ip()),
                manager: node.role == Role::Manager,
                certificate_expired: (node.certificates.borrow().as_ref())
                    .is_some_and(|certificates| certificates.expired()),
                managers: (node.managers.borrow().iter())
                    .map(|manager| (manager.node_id.clone(), manager.addr))
                    .collect(),
                error: (node.manager_error.as_ref())
                    .map_or_default(|trouble| trouble.borrow().clone()),
                ..Membership::default()
            },
        }
    }
}

/// The phase of this host, shared by all that change or show it.
pub(crate) struct SharedPhase {
    phase: Mutex<Phase>,
    view: parking_lot::Mutex<View>,
}

impl SharedPhase {
    pub(crate) fn new(phase: Phase) -> Self {
        Self {
            view: parking_lot::Mutex::new(phase.view()),
            phase: Mutex::new(phase),
        }
    }

    /// Waits for the change that is in progress and begins the next one.
    pub(crate) async fn lock(&self) -> Change<'_> {
        Change {
            phase: self.phase.lock().await,
            view: &self.view,
        }
    }

    /// What the last finished change left. Never waits.
    pub(crate) fn membership(&self) -> Membership {
        let view = self.view.lock();
        view.membership()
    }

    /// What attaches standalone containers to the swarm's networks.
    pub(crate) fn attacher(&self) -> Result<Attacher, AttachError> {
        let view = self.view.lock();
        match &*view {
            View::Active(node) => Ok(Attacher {
                node: node.state.node_id.clone(),
                managers: node.managers.clone(),
                certificates: node.certificates.clone(),
                sessions: node.sessions.clone(),
                live_peers: node.live_peers.clone(),
            }),
            View::Inactive => Err(AttachError::NoSwarm),
            View::Pending(attempt) => Err(AttachError::NoManager(attempt.last_error())),
            View::Error { text, .. } => Err(AttachError::NoManager(text.clone())),
        }
    }

    /// What connects this node to the leader; `None` unless the host is a node.
    pub(crate) fn leader(&self) -> Option<LeaderLink> {
        let view = self.view.lock();
        match &*view {
            View::Active(node) => Some(node.leader.clone()),
            View::Inactive | View::Pending(_) | View::Error { .. } => None,
        }
    }

    /// The records of the volumes that this node has a part in; none unless the host is a node.
    pub(crate) fn volumes(&self) -> VolumeRecords {
        let view = self.view.lock();
        match &*view {
            View::Active(node) => node.volumes.clone(),
            View::Inactive | View::Pending(_) | View::Error { .. } => VolumeRecords::default(),
        }
    }

    /// The sessions of this node with its managers; `None` unless the host is a node.
    pub(crate) fn sessions(&self) -> Option<watch::Receiver<SessionStatus>> {
        let view = self.view.lock();
        match &*view {
            View::Active(node) => Some(node.sessions.clone()),
            View::Inactive | View::Pending(_) | View::Error { .. } => None,
        }
    }
}

/// A change of the phase. Others see its outcome from the moment it is dropped.
pub(crate) struct Change<'a> {
    phase: MutexGuard<'a, Phase>,
    view: &'a parking_lot::Mutex<View>,
}

impl Deref for Change<'_> {
    type Target = Phase;

    fn deref(&self) -> &Phase {
        &self.phase
    }
}

impl DerefMut for Change<'_> {
    fn deref_mut(&mut self) -> &mut Phase {
        &mut self.phase
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        *self.view.lock() = self.phase.view();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn what_a_finished_change_left_is_seen_while_the_next_one_is_in_progress() {
        let phase = SharedPhase::new(Phase::Inactive);
        let mut change = phase.lock().await;
        assert_eq!(phase.membership(), Membership::default());
        let node = Node::bare(testing::node_state(), Role::Manager, None);
        *change = Phase::Active(Box::new(node));
        drop(change);
        // The lock is held for a while, for example until the managers have confirmed the role of a
        // node that has just joined.
        let _next = phase.lock().await;
        let seen = phase.membership();
        assert_eq!((seen.state, seen.manager), (MembershipState::Active, true));
    }
}
