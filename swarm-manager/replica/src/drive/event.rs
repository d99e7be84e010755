//! The events that the sessions of agents send to the leader's loop, and the handle for sending
//! them.

use std::net::IpAddr;

use swarm_manager_core::leader::{Left, SessionId};
use swarm_model::{
    assignments::AttachRequest,
    error::{Code, ControlError},
    id::{NetworkId, NodeId, TaskId},
    types::{NodeDescription, TaskStatus},
    volumes::VolumeReport,
};
use tokio::sync::{mpsc, oneshot, watch};

/// An event from the session of an agent.
#[derive(Debug)]
pub enum Event {
    /// The agent of a node is starting, and cannot open a session yet.
    Starting(NodeId),
    /// An agent starts a session.
    Register(Box<Registration>),
    /// An agent sent a heartbeat. The reply says whether its session is still the current one.
    Heartbeat {
        /// The agent's node.
        node: NodeId,
        /// The session that the heartbeat arrived on.
        session: SessionId,
        /// Receives the reply.
        current: oneshot::Sender<bool>,
    },
    /// The host of a node whose agent is late has replied to a probe.
    HostReplied(NodeId),
    /// A session ended.
    Closed {
        /// The agent's node.
        node: NodeId,
        /// The session that ended.
        session: SessionId,
        /// How it ended.
        why: Left,
    },
    /// An agent reports states of tasks.
    Statuses {
        /// The node that runs the tasks.
        node: NodeId,
        /// The states, in the order in which they were reached.
        reports: Vec<(TaskId, TaskStatus)>,
    },
    /// An agent reports that facts about its host have changed.
    Description {
        /// The agent's node.
        node: NodeId,
        /// The new facts.
        description: Box<NodeDescription>,
    },
    /// An agent reports a fact about a volume.
    Volume {
        /// The agent's node.
        node: NodeId,
        /// The fact.
        report: VolumeReport,
    },
    /// An agent reports the use of services that may sleep.
    Activities {
        /// The agent's node.
        node: NodeId,
        /// One for each service.
        reports: Vec<swarm_model::assignments::Activity>,
    },
    /// A node's kernel has programmed a newer index of the store, and the barrier waits for that.
    Programmed {
        /// The agent's node.
        node: NodeId,
        /// Index of that state.
        index: u64,
    },
    /// An agent sets the networks of a standalone container.
    Attach {
        /// The agent's node.
        node: NodeId,
        /// The container and its networks.
        request: AttachRequest,
        /// Receives the result once the request is committed or refused.
        reply: oneshot::Sender<Result<(), ControlError>>,
    },
    /// See [`DriveHandle::until_programmed`].
    Await(Awaited),
}

/// A wait until the nodes on some networks have programmed a state of the store.
#[derive(Debug)]
pub struct Awaited {
    pub(super) networks: Vec<NetworkId>,
    pub(super) index: u64,
    /// Dropped at the end of the wait.
    pub(super) done: oneshot::Sender<()>,
}

/// The start of a session.
#[derive(Debug)]
pub struct Registration {
    /// The agent's node.
    pub node: NodeId,
    /// Identifier of the session. It is never used again.
    pub session: SessionId,
    /// Facts about the host.
    pub description: NodeDescription,
    /// The address that the agent connects from.
    pub addr: Option<IpAddr>,
    /// Address of the node's data path.
    pub data_path_addr: Option<IpAddr>,
    /// The manager that forwards the session; `None` if the agent is connected to this one.
    pub relay: Option<NodeId>,
    /// Receives the result once the registration is committed or refused.
    pub reply: oneshot::Sender<Result<(), ControlError>>,
}

/// Sends events to the loop.
#[derive(Clone, Debug)]
pub struct DriveHandle {
    pub(super) events: mpsc::Sender<Event>,
    pub(super) leading: watch::Receiver<bool>,
    pub(super) awaited: watch::Receiver<u64>,
}

impl DriveHandle {
    /// Sends an event to the loop. The loop drops it if this manager is not the leader.
    pub async fn send(&self, event: Event) -> Result<(), ControlError> {
        self.events
            .send(event)
            .await
            .map_err(|_| ControlError::new(Code::Unavailable, "the manager is stopping"))
    }

    /// Whether the loop is acting as the leader. This becomes false when another manager is elected
    /// or no majority replies. All sessions end with it.
    pub fn leading(&self) -> watch::Receiver<bool> {
        self.leading.clone()
    }

    /// The highest index of the store that the loop waits for nodes' kernels to reflect. A session
    /// reports what its node's reflects up to that, see
    /// [`swarm_manager_core::dispatch::Progress::take_update`].
    pub fn awaited(&self) -> watch::Receiver<u64> {
        self.awaited.clone()
    }

    /// Starts a session.
    pub async fn register(
        &self,
        make: impl FnOnce(oneshot::Sender<Result<(), ControlError>>) -> Registration,
    ) -> Result<(), ControlError> {
        let (reply, response) = oneshot::channel();
        self.send(Event::Register(Box::new(make(reply)))).await?;
        response.await.map_err(|_| ControlError::no_leader())?
    }

    /// Sets the networks of a standalone container of the node.
    pub async fn attach(&self, node: NodeId, request: AttachRequest) -> Result<(), ControlError> {
        let (reply, response) = oneshot::channel();
        self.send(Event::Attach {
            node,
            request,
            reply,
        })
        .await?;
        response.await.map_err(|_| ControlError::no_leader())?
    }

    /// Returns when the nodes on these networks have programmed the store at `index`, or this
    /// manager no longer leads.
    pub async fn until_programmed(&self, networks: Vec<NetworkId>, index: u64) {
        let (done, ended) = oneshot::channel();
        let awaited = Awaited {
            networks,
            index,
            done,
        };
        if self.send(Event::Await(awaited)).await.is_ok() {
            drop(ended.await); // nothing is ever sent
        }
    }

    /// Counts a heartbeat and returns whether the session is still the current one.
    pub async fn heartbeat(&self, node: NodeId, session: SessionId) -> bool {
        let (current, response) = oneshot::channel();
        let event = Event::Heartbeat {
            node,
            session,
            current,
        };
        self.send(event).await.is_ok() && response.await.unwrap_or(false)
    }
}
