//! An agent's session with the managers, with typed messages in both directions. This module joins
//! the parts of a delta, so that the agent receives only complete ones.

use std::{
    collections::VecDeque,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use prost::Message as _;
use swarm_model::{
    assignments::{Assignment, AttachRequest, Delta, Resume},
    error::{Code, ControlError},
    floor::TooOld,
    id::{NodeId, TaskId},
    limits::{shorten, shorten_conditions},
    time::Timestamp,
    types::{
        AttachedContainer, Availability, CertificateIssuer, NodeDescription, Role, TaskStatus,
    },
    volumes::VolumeReport,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Channel};

use crate::{
    ConvertError, MAX_ASSIGNMENT_BYTES_PER_MESSAGE, MAX_ASSIGNMENTS_PER_MESSAGE, MAX_MESSAGE_BYTES,
    Wire,
    client::{CALL_TIMEOUT, read, unreadable, within},
    convert::{from_list, list},
    status,
    tls::{Identity, first_manager},
    wire::{self, manager_message::Kind},
};

/// Maximal number of the agent's messages that wait for the connection.
const OUTGOING_QUEUE: usize = 64;

/// How long the leader waits for nodes to program the addresses of a standalone container.
pub const ATTACH_WAIT: Duration = Duration::from_secs(5);

/// The first message of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct Hello {
    /// Facts about the host.
    pub description: NodeDescription,
    /// Address of the node on the underlay network. `None` means the address that the session comes
    /// from.
    pub data_path_addr: Option<IpAddr>,
    /// What the agent has from earlier sessions; `None` asks for a snapshot.
    pub resume: Option<Resume>,
}

/// The first message of a manager.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct Welcome {
    /// The calling node, according to its certificate.
    pub node_id: NodeId,
    /// Identifier of this session.
    pub session_id: String,
    /// The interval at which the agent must send heartbeats. After five missed ones the node's
    /// state becomes "down".
    pub heartbeat_interval: Duration,
    /// Whether the leader acknowledges heartbeats, as every one above the floor does. Agents of
    /// 0.6.0 rely on the flag.
    pub acks_heartbeats: bool,
}

/// The address of a manager.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct ManagerInfo {
    /// The manager's node.
    pub node_id: NodeId,
    /// The address at which other nodes reach it.
    pub addr: SocketAddr,
    /// Whether it is the leader.
    pub leader: bool,
}

/// A message from a manager after the welcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManagerEvent {
    /// The next change of the assignments, complete.
    Assignments(Delta),
    /// The addresses of the managers, for the agent's next session.
    Managers(Vec<ManagerInfo>),
    /// The operator changed the node's specification.
    NodeChanged {
        /// The requested role. If it differs from the certificate's, the node must renew the
        /// certificate.
        role: Role,
        /// Whether the node may get tasks.
        availability: Availability,
    },
    /// The agent must send heartbeats at this interval from now on.
    HeartbeatChanged(Duration),
    /// The trusted roots or the expected issuer have changed.
    Trust(Trust),
    /// The leader has received a heartbeat.
    HeartbeatAcked,
    /// The cluster's port, at the start of a session and after a change.
    DataPathPort(u16),
    /// The time over which agents spread their reconnects, at the start of a session and after a
    /// change.
    ReconnectWindow(Duration),
}

/// The roots that a node must trust, and the issuer that its certificate must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct Trust {
    /// The root certificate, PEM. During a rotation both the old and the new one.
    pub ca_pem: String,
    /// If the node's certificate has another issuer, the node must renew it.
    pub issuer: CertificateIssuer,
}

/// A message from an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub enum AgentEvent {
    /// The first message.
    Hello(Hello),
    /// The agent is alive.
    Heartbeat,
    /// States of the node's tasks.
    TaskStatuses(Vec<(TaskId, TaskStatus)>),
    /// The kernel's maps contain the assignments of the delta with this index.
    Programmed(u64),
    /// Facts about the host have changed.
    Description(NodeDescription),
    /// The agent ends the session on purpose.
    Goodbye,
    /// A fact about a volume on the node's disk.
    Volume(VolumeReport),
    /// The use of services that may sleep.
    Activities(Vec<swarm_model::assignments::Activity>),
}

/// Client of `swarm.v1.Dispatcher`.
#[derive(Clone, Debug)]
pub struct DispatcherClient {
    inner: wire::dispatcher_client::DispatcherClient<Channel>,
}

impl DispatcherClient {
    /// Makes a client that uses a channel from [`crate::tls`] to any manager.
    pub fn new(channel: Channel) -> Self {
        Self {
            inner: wire::dispatcher_client::DispatcherClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES),
        }
    }

    /// Connects to the first of these managers that accepts the connection, and returns its
    /// address.
    pub async fn connect(
        managers: &[SocketAddr],
        identity: &Arc<Identity>,
    ) -> Result<(SocketAddr, Self), ControlError> {
        Self::connect_busy(managers, identity, Duration::ZERO).await
    }

    /// Like [`connect`](Self::connect), for managers that may be silent for `tolerance`.
    pub async fn connect_busy(
        managers: &[SocketAddr],
        identity: &Arc<Identity>,
        tolerance: Duration,
    ) -> Result<(SocketAddr, Self), ControlError> {
        let (manager, channel) = first_manager(managers, identity, tolerance).await?;
        Ok((manager, Self::new(channel)))
    }

    /// Reports to the leader that this node's agent is starting.
    pub async fn starting(&self) -> Result<(), ControlError> {
        let mut rpc = self.inner.clone();
        within(CALL_TIMEOUT, rpc.starting(wire::Empty {}))
            .await
            .map(drop)
    }

    /// Reports to the leader that this machine has the identity of a node that runs elsewhere.
    pub async fn report_duplicate(&self) -> Result<(), ControlError> {
        let mut rpc = self.inner.clone();
        within(CALL_TIMEOUT, rpc.report_duplicate(wire::Empty {}))
            .await
            .map(drop)
    }

    /// Sets the attachable networks of one of this node's standalone containers.
    pub async fn attach(&self, request: &AttachRequest) -> Result<AttachedContainer, ControlError> {
        let mut rpc = self.inner.clone();
        read(within(CALL_TIMEOUT + ATTACH_WAIT, rpc.attach(request.to_wire())).await?)
    }

    /// Opens a session: sends the hello and waits for the welcome.
    pub async fn open(
        &self,
        hello: Hello,
    ) -> Result<(Welcome, SessionSender, SessionReceiver), ControlError> {
        let (sender, outgoing) = mpsc::channel(OUTGOING_QUEUE);
        let sender = SessionSender { outgoing: sender };
        sender.send(&AgentEvent::Hello(hello)).await?;
        let mut rpc = self.inner.clone();
        let call = rpc.session(ReceiverStream::new(outgoing));
        let mut incoming = within(CALL_TIMEOUT, call).await?;
        let first = tokio::time::timeout(CALL_TIMEOUT, incoming.message())
            .await
            .map_err(|_| {
                ControlError::new(
                    Code::DeadlineExceeded,
                    "the manager did not accept the session in time",
                )
            })?
            .map_err(|refusal| status::from_status(&refusal))?;
        let Some(Kind::Welcome(welcome)) = first.and_then(|m| m.kind) else {
            return Err(unreadable(&ConvertError::Missing.within("welcome")));
        };
        if !welcome.acks_heartbeats {
            return Err(old_leader());
        }

        let receiver = SessionReceiver {
            incoming,
            held: VecDeque::new(),
            parts: Delta::default(),
            digest: None,
            leader_clock: None,
            filter: None,
        };
        Ok((read(welcome)?, sender, receiver))
    }
}

fn old_leader() -> ControlError {
    TooOld::of_unknown_release("the leader").into()
}

/// The end of a session whose manager has closed it without a reason.
pub fn closed() -> ControlError {
    ControlError::new(Code::Unavailable, "the manager closed the session")
}

/// Sends the agent's messages. Cheap to clone. The session ends when all clones have been dropped.
#[derive(Clone, Debug)]
pub struct SessionSender {
    outgoing: mpsc::Sender<wire::AgentMessage>,
}

impl SessionSender {
    /// Queues a message. Fails if the session has ended. Long lists of task states are sent in
    /// several messages.
    pub async fn send(&self, event: &AgentEvent) -> Result<(), ControlError> {
        let AgentEvent::TaskStatuses(reports) = event else {
            return self.queue(event).await;
        };
        for part in split_statuses(reports) {
            self.queue(&part).await?;
        }
        Ok(())
    }

    async fn queue(&self, event: &AgentEvent) -> Result<(), ControlError> {
        self.outgoing
            .send(event.to_wire())
            .await
            .map_err(|_| ControlError::new(Code::Unavailable, "the session has ended"))
    }
}

/// Takes assignments out of a message before they are decoded.
pub type AssignmentFilter = fn(&mut wire::AssignmentsPart);

/// Receives the manager's messages.
#[derive(Debug)]
pub struct SessionReceiver {
    incoming: Streaming<wire::ManagerMessage>,
    /// The messages that [`Self::check_leader`] has read ahead.
    held: VecDeque<wire::ManagerMessage>,
    /// The parts of a delta that is not complete yet.
    parts: Delta,
    digest: Option<u64>,
    leader_clock: Option<Timestamp>,
    filter: Option<AssignmentFilter>,
}

impl SessionReceiver {
    /// The same receiver, which decodes only the assignments that a filter leaves.
    #[must_use]
    pub fn filtered(self, filter: Option<AssignmentFilter>) -> Self {
        Self { filter, ..self }
    }

    /// The digest of the delta that [`next`](Self::next) has just returned, see
    /// [`swarm_model::assignments::Held`].
    pub const fn digest(&self) -> Option<u64> {
        self.digest
    }

    /// The leader's clock at its last acknowledgement of a heartbeat.
    pub const fn leader_clock(&self) -> Option<Timestamp> {
        self.leader_clock
    }

    /// Fails if the leader's release is below the floor. Such a leader does not say so, but its
    /// acknowledgement of a heartbeat lacks its clock. The caller must send heartbeats meanwhile.
    /// All messages are kept for [`next`](Self::next).
    pub async fn check_leader(&mut self) -> Result<(), ControlError> {
        loop {
            let message = self.receive().await?.ok_or_else(closed)?;
            let has_clock = if let Some(Kind::HeartbeatAck(ack)) = &message.kind {
                Some(ack.now_ns.is_some())
            } else {
                None
            };
            self.held.push_back(message);

            match has_clock {
                Some(true) => return Ok(()),
                Some(false) => return Err(old_leader()),
                None => {}
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<wire::ManagerMessage>, ControlError> {
        let received = self.incoming.message().await;
        received.map_err(|refusal| status::from_status(&refusal))
    }

    /// The next event. `None` when the manager has closed the session. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<ManagerEvent>, ControlError> {
        loop {
            let message = match self.held.pop_front() {
                Some(held) => Some(held),
                None => self.receive().await?,
            };
            let Some(message) = message else {
                return Ok(None);
            };
            if let Some(event) = self.accept(message).map_err(|error| unreadable(&error))? {
                return Ok(Some(event));
            }
        }
    }

    fn accept(
        &mut self,
        message: wire::ManagerMessage,
    ) -> Result<Option<ManagerEvent>, ConvertError> {
        let Some(kind) = message.kind else {
            return Ok(None); // a later release added this kind of message
        };
        Ok(match kind {
            Kind::Welcome(_) => None, // only the first welcome matters
            Kind::Assignments(mut part) => {
                self.digest = part.digest;
                if let Some(filter) = self.filter {
                    filter(&mut part);
                }
                collect_part(&mut self.parts, part)?
            }
            Kind::Managers(managers) => Some(ManagerEvent::Managers(from_list(managers.managers)?)),
            Kind::NodeChanged(change) => Some(ManagerEvent::NodeChanged {
                role: Wire::from_wire(change.role)?,
                availability: Wire::from_wire(change.availability)?,
            }),
            Kind::HeartbeatChanged(change) => Some(ManagerEvent::HeartbeatChanged(
                Wire::from_wire(change.heartbeat_interval_ns)?,
            )),
            Kind::Trust(trust) => Some(ManagerEvent::Trust(Wire::from_wire(trust)?)),
            Kind::DataPathPort(port) => Some(ManagerEvent::DataPathPort(Wire::from_wire(port)?)),
            Kind::ReconnectWindowNs(window) => {
                Some(ManagerEvent::ReconnectWindow(Wire::from_wire(window)?))
            }
            Kind::HeartbeatAck(ack) => {
                self.leader_clock = ack.now_ns.map(Timestamp);
                Some(ManagerEvent::HeartbeatAcked)
            }
        })
    }
}

/// Adds a part to its delta and returns the delta once it is complete. Unknown kinds of assignments
/// from a later release are ignored.
fn collect_part(
    parts: &mut Delta,
    part: wire::AssignmentsPart,
) -> Result<Option<ManagerEvent>, ConvertError> {
    parts.index = part.index;
    parts.snapshot |= part.snapshot;
    for item in part.upserts {
        let item = wire::Assignment::decode(item)?;
        if item.kind.is_some() {
            parts.upserts.push(Assignment::from_wire(item)?);
        }
    }
    let mut removals = part.removals;
    removals.retain(|key| key.kind.is_some());
    parts.removals.extend(from_list(removals)?);
    Ok(part
        .last
        .then(|| ManagerEvent::Assignments(std::mem::take(parts))))
}

/// An assignment as it is sent.
pub fn encode(item: &Assignment) -> Bytes {
    item.to_wire().encode_to_vec().into()
}

/// Splits task states into messages of limited size. A manager ends the session at a message that
/// is too large, and the next session would send it again.
fn split_statuses(reports: &[(TaskId, TaskStatus)]) -> impl Iterator<Item = AgentEvent> {
    reports.chunks(MAX_ASSIGNMENTS_PER_MESSAGE).map(|part| {
        let mut part = part.to_vec();
        for (_task, status) in &mut part {
            shorten(&mut status.message);
            shorten(&mut status.err);
            shorten_conditions(&mut status.conditions);
        }
        AgentEvent::TaskStatuses(part)
    })
}

/// Splits a delta into messages of limited size.
pub fn split_delta(delta: Delta<Bytes>, digest: Option<u64>) -> Vec<wire::ManagerMessage> {
    let removals = delta.removals.chunks(MAX_ASSIGNMENTS_PER_MESSAGE);
    let mut parts: Vec<wire::AssignmentsPart> = chunks_by_size(delta.upserts)
        .into_iter()
        .map(|upserts| wire::AssignmentsPart {
            upserts,
            ..wire::AssignmentsPart::default()
        })
        .chain(removals.map(|keys| wire::AssignmentsPart {
            removals: list(keys),
            ..wire::AssignmentsPart::default()
        }))
        .collect();
    if parts.is_empty() {
        parts.push(wire::AssignmentsPart::default());
    }
    for part in &mut parts {
        part.index = delta.index;
        part.snapshot = delta.snapshot;
    }
    if let Some(last) = parts.last_mut() {
        last.last = true;
        last.digest = digest;
    }
    parts
        .into_iter()
        .map(|part| wire::ManagerMessage {
            kind: Some(Kind::Assignments(part)),
        })
        .collect()
}

/// Splits assignments into chunks that are limited in number and in bytes. An assignment above the
/// limit gets its own chunk.
fn chunks_by_size(items: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let mut chunks: Vec<Vec<Bytes>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let size = item.len();
        match chunks.last_mut() {
            Some(chunk)
                if chunk.len() < MAX_ASSIGNMENTS_PER_MESSAGE
                    && bytes + size <= MAX_ASSIGNMENT_BYTES_PER_MESSAGE =>
            {
                chunk.push(item);
                bytes += size;
            }
            Some(_) | None => {
                chunks.push(vec![item]);
                bytes = size;
            }
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use swarm_model::{assignments::AssignmentKey, types::Network};

    use super::*;

    #[test]
    fn long_errors_of_many_tasks_fit_into_messages() {
        let status = TaskStatus {
            err: "ü".repeat(50_000),
            ..TaskStatus::default()
        };
        let reports = vec![(TaskId::default(), status); 300];
        let sizes: Vec<usize> = split_statuses(&reports)
            .map(|part| part.to_wire().encoded_len())
            .collect();
        assert_eq!(sizes.len(), 2);
        assert!(sizes[0] < 2 << 20, "{sizes:?}");
    }

    /// A delta that needs several messages is received unchanged, and only after its last part.
    #[test]
    fn the_parts_of_a_delta_are_joined() {
        let key = |n: u64| AssignmentKey::Task(format!("{n:025}").parse().unwrap());
        let network = Assignment::Network(Network::default());
        let delta = Delta {
            index: 7,
            snapshot: true,
            upserts: vec![network.clone()],
            removals: (0..1000).map(key).collect(),
        };
        let mut parts = Delta::default();
        let mut seen = Vec::new();
        let messages = split_delta(
            Delta {
                index: delta.index,
                snapshot: delta.snapshot,
                upserts: vec![encode(&network)],
                removals: delta.removals.clone(),
            },
            None,
        );
        assert_eq!(messages.len(), 5);
        for message in messages {
            let Some(Kind::Assignments(part)) = message.kind else {
                panic!("only assignments are sent");
            };
            seen.push(collect_part(&mut parts, part).unwrap());
        }
        assert_eq!(seen.pop(), Some(Some(ManagerEvent::Assignments(delta))));
        assert!(seen.iter().all(Option::is_none));
        assert_eq!(parts, Delta::default());
    }

    /// A few assignments with large specifications are split by size.
    #[test]
    fn large_assignments_are_sent_in_separate_messages() {
        let item = |bytes: usize| Bytes::from(vec![0; bytes]);
        let limit = MAX_ASSIGNMENT_BYTES_PER_MESSAGE;
        let sizes = |items: Vec<Bytes>| -> Vec<usize> {
            chunks_by_size(items).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(vec![item(limit / 3 + 1); 5]), [2, 2, 1]);
        assert_eq!(sizes(vec![item(limit * 2), item(1), item(1)]), [1, 2]);
        assert_eq!(sizes(vec![item(1); 300]), [256, 44]);
        assert_eq!(sizes(Vec::new()), [0; 0]);
    }

    #[test]
    fn unknown_kinds_of_assignments_are_ignored() {
        let part = wire::AssignmentsPart {
            index: 1,
            last: true,
            upserts: vec![Bytes::new()],
            removals: vec![wire::AssignmentKey { kind: None }],
            ..wire::AssignmentsPart::default()
        };
        let delta = Delta {
            index: 1,
            ..Delta::default()
        };
        let whole = collect_part(&mut Delta::default(), part).unwrap();
        assert_eq!(whole, Some(ManagerEvent::Assignments(delta)));
    }

    #[test]
    fn an_empty_delta_is_sent_as_one_message() {
        let delta = Delta {
            index: 1,
            snapshot: true,
            ..Delta::default()
        };
        assert_eq!(split_delta(delta, None).len(), 1);
    }
}
