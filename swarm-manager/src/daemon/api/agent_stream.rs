//! The streams on which agents listen to the leader, for log requests or calls, and their lifetime.

use std::collections::BTreeMap;

use swarm_model::{
    error::{Code, ControlError, Reason},
    id::NodeId,
    store::Store,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::refuse;
use crate::daemon::Running;

/// The leader's end of a response stream.
pub(super) type Outgoing<T> = mpsc::Sender<Result<T, Status>>;
/// The end that a service returns as its response.
pub(super) type ResponseStream<T> = ReceiverStream<Result<T, Status>>;

/// The agents that listen for messages of type `T`, with the latest stream of each.
///
/// It has no lock of its own: its owner changes it together with the work that agents are offered.
#[derive(Debug, Default)]
pub(super) struct Listeners<T> {
    by_node: BTreeMap<NodeId, Listener<T>>,
}

impl<T: Clone> Listeners<T> {
    /// Opens a stream in which `capacity` messages can wait. It replaces the node's earlier one.
    pub(super) fn register(
        &mut self,
        node: NodeId,
        capacity: usize,
    ) -> (Listener<T>, ResponseStream<T>) {
        let (sender, receiver) = mpsc::channel(capacity);
        let listener = Listener { node, sender };
        self.by_node.insert(listener.node.clone(), listener.clone());
        (listener, ReceiverStream::new(receiver))
    }

    /// Removes a stream that has ended. Returns false if its agent has opened another one since.
    pub(super) fn remove(&mut self, ended: &Listener<T>) -> bool {
        let latest = self.get(&ended.node);
        let is_latest = latest.is_some_and(|latest| latest.sender.same_channel(&ended.sender));
        if is_latest {
            self.by_node.remove(&ended.node);
        }
        is_latest
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<&Listener<T>> {
        self.by_node.get(node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Listener<T>> {
        self.by_node.values()
    }
}

/// One stream of an agent.
#[derive(Clone, Debug)]
pub(super) struct Listener<T> {
    pub(super) node: NodeId,
    pub(super) sender: Outgoing<T>,
}

impl<T> Listener<T> {
    /// Queues a message without waiting. Returns false if the queue is full or the agent has gone.
    pub(super) fn offer(&self, message: T) -> bool {
        self.sender.try_send(Ok(message)).is_ok()
    }

    /// Resolves when the stream is over: the agent has closed it, this manager stops or no longer
    /// leads, or the node was removed. In the last two cases the agent is sent the reason.
    pub(super) async fn until_closed(&self, running: &Running) {
        let node = &self.node;
        let reason = tokio::select! {
            () = self.sender.closed() => return,
            () = running.stop.cancelled() => return,
            () = deposed(running) => ControlError::new(Code::Unavailable, "this manager no longer leads"),
            () = until_store(running, |store| store.node(node).is_none()) => not_a_member(node),
        };

        if self.sender.try_send(Err(refuse(reason))).is_err() {
            tracing::debug!(%node, "cannot send the agent the reason why its stream ends");
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_ends_late_does_not_remove_the_one_that_replaced_it() {
        let node = NodeId::default();
        let mut listeners = Listeners::default();
        let (first, first_stream) = listeners.register(node.clone(), 1);
        let (second, second_stream) = listeners.register(node.clone(), 1);

        assert!(!listeners.remove(&first));
        assert!(listeners.get(&node).unwrap().offer(7));
        assert!(first_stream.into_inner().is_empty());
        assert_eq!(second_stream.into_inner().try_recv().unwrap().unwrap(), 7);

        assert!(listeners.remove(&second));
        assert!(listeners.get(&node).is_none());
    }

    #[test]
    fn an_offer_fails_while_the_queue_is_full_and_after_the_agent_has_gone() {
        let (listener, stream) = Listeners::default().register(NodeId::default(), 1);
        let mut agent = stream.into_inner();

        assert!(listener.offer(1));
        assert!(!listener.offer(2));
        assert_eq!(agent.try_recv().unwrap().unwrap(), 1);

        drop(agent);
        assert!(!listener.offer(3));
    }
}
