//! Asks the managers for the addresses of this node's standalone containers on attachable networks.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use swarm_agent_core::network_encryption::peers_of;
use swarm_agent_session::SessionStatus;
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments, AttachRequest},
    error::{Code, ControlError},
    id::NodeId,
    types::{AttachedContainer, Attachment, Network},
};
use swarm_proto::client::DispatcherClient;
use tokio::{sync::watch, time::timeout};
use tracing::warn;

use super::certificates::Certificates;
use crate::state::KnownManager;

/// How long a container waits for a session, for its assignment, and for tunnels.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the managers have not set a container's networks.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AttachError {
    #[error("this node is not part of a swarm")]
    NoSwarm,
    /// The same request may succeed later.
    #[error("no manager of the swarm is available: {0}")]
    NoManager(String),
    #[error("{}", .0.rpc_text())]
    Refused(ControlError),
}

impl From<ControlError> for AttachError {
    fn from(error: ControlError) -> Self {
        match error.code {
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::FailedPrecondition
            | Code::Unimplemented => Self::Refused(error),
            Code::Unauthenticated
            | Code::Aborted
            | Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Unknown => Self::NoManager(error.message),
        }
    }
}

/// This node's connection to the managers, as far as attachments need it.
#[derive(Debug)]
pub(crate) struct Attacher {
    pub(super) node: NodeId,
    pub(super) managers: watch::Receiver<Vec<KnownManager>>,
    pub(super) certificates: watch::Receiver<Option<Arc<Certificates>>>,
    pub(super) sessions: watch::Receiver<SessionStatus>,
    pub(super) live_peers: watch::Receiver<BTreeSet<NodeId>>,
}

impl Attacher {
    /// Sends a request, and returns what the container has now. Fails at once without a session.
    pub(crate) async fn send(
        &self,
        request: &AttachRequest,
    ) -> Result<AttachedContainer, AttachError> {
        let unavailable = |reason: &str| Err(AttachError::NoManager(reason.to_owned()));
        let Some(certificates) = self.certificates.borrow().clone() else {
            return unavailable("the swarm is locked");
        };
        let session = self.sessions.borrow().clone();
        if !session.open {
            return unavailable(format!("this node has no session. {}", session.last_error).trim());
        }
        let managers: Vec<SocketAddr> = self.managers.borrow().iter().map(|it| it.addr).collect();
        let (_, client) = DispatcherClient::connect(&managers, certificates.identity()).await?;
        Ok(client.attach(request).await?)
    }

    /// Sends a request for further networks, and waits until this node can carry the container's
    /// packets. Returns its networks in the order of the request.
    pub(crate) async fn attach(
        mut self,
        request: &AttachRequest,
        mut assignments: watch::Receiver<Arc<Assignments>>,
    ) -> Result<Vec<(Network, Attachment)>, AttachError> {
        // The agent may have just started. `send` says why there is no session.
        drop(timeout(STEP_TIMEOUT, self.sessions.wait_for(|it| it.open)).await);
        let attached = self.send(request).await?;
        let key = AssignmentKey::Container(attached.id.clone());
        let expected = Assignment::Container(attached.clone());
        let has_arrived = |all: &Arc<Assignments>| all.get(&key) == Some(&expected);
        let late = || AttachError::NoManager("the assignments have not arrived in time".to_owned());
        let arrived = timeout(STEP_TIMEOUT, assignments.wait_for(has_arrived)).await;
        let assigned = arrived
            .ok()
            .and_then(Result::ok)
            .map(|all| Arc::clone(&all));
        let assigned = assigned.ok_or_else(late)?;
        let mut peers = peers_of(&assigned, &attached.attachments);
        peers.remove(&self.node);
        let tunnels = self.live_peers.wait_for(|live| live.is_superset(&peers));
        if timeout(STEP_TIMEOUT, tunnels).await.is_err() {
            warn!(
                container = attached.id,
                "not all WireGuard tunnels are up; first packets may be lost"
            );
        }
        let with_network = |attachment: Attachment| {
            let key = AssignmentKey::Network(attachment.network.clone());
            let Some(Assignment::Network(network)) = assigned.get(&key) else {
                // It was removed at the same time.
                let text = format!("network {} not found", attachment.network);
                return Err(ControlError::new(Code::NotFound, text).into());
            };
            Ok((network.clone(), attachment))
        };
        attached.attachments.into_iter().map(with_network).collect()
    }
}
