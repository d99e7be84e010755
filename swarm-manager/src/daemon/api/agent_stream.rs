//! The lifetime of a stream on which an agent listens to the leader, for log requests or calls.

use swarm_model::{
    error::{Code, ControlError, Reason},
    id::NodeId,
    store::Store,
};
use tokio::sync::mpsc;
use tonic::Status;

use super::refuse;
use crate::daemon::Running;

/// Resolves when the stream is over: the agent has closed it, this manager stops or no longer
/// leads, or the node was removed. In the last two cases the agent is sent the reason.
pub(super) async fn until_closed<T>(
    running: &Running,
    node: &NodeId,
    stream: &mpsc::Sender<Result<T, Status>>,
) {
    let reason = tokio::select! {
        () = stream.closed() => return,
        () = running.stop.cancelled() => return,
        () = deposed(running) => ControlError::new(Code::Unavailable, "this manager no longer leads"),
        () = until_store(running, |store| store.node(node).is_none()) => not_a_member(node),
    };
    if stream.try_send(Err(refuse(reason))).is_err() {
        tracing::debug!(%node, "cannot send the agent the reason why its stream ends");
    }
}

/// Resolves when this manager no longer leads.
pub(super) async fn deposed(running: &Running) {
    let mut leading = running.drive.leading();
    if leading.wait_for(|leads| !leads).await.is_err() {
        tracing::debug!("the manager is shutting down");
    }
}

/// Resolves when a condition holds, or when the store is closed.
pub(super) async fn until_store(running: &Running, holds: impl Fn(&Store) -> bool) {
    let mut applied = running.raft.store().watch();
    while !holds(&running.raft.store().read()) {
        if applied.changed().await.is_err() {
            return;
        }
    }
}

pub(super) fn not_a_member(node: &NodeId) -> ControlError {
    let text = format!("node {node} is not a member of this swarm");
    ControlError::new(Code::PermissionDenied, text).because(Reason::NotMember)
}
