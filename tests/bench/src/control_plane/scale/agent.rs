//! A simulated agent: a node with a certificate of its own and the real agent's session, over gRPC
//! and TLS. Its containers start and stop at once, and its data path takes everything; it reports
//! and acknowledges what a real agent does.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};

use swarm_agent_core::worker::{Outcome, conclude, task_step};
use swarm_agent_session::{KnownManager, Session, SessionStatus, WorkerCommand};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Delta},
    id::{NodeId, TaskId},
    types::{ContainerStatus, NodeDescription, Resources, Task, TaskState, TaskStatus},
};
use swarm_proto::{
    client::{AgentEvent, Hello},
    now,
    tls::Identity,
    wire::AssignmentsPart,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
};

/// How the hostnames of the simulated nodes begin.
pub(super) const HOSTNAME: &str = "node-";

/// What all agents together have seen.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Sessions that were opened since the start.
    pub(super) sessions: usize,
    /// Tasks that were assigned since the start.
    pub(super) assigned: usize,
    /// Tasks that began to run since the start.
    pub(super) started: usize,
    /// Tasks that were stopped since the start.
    pub(super) stopped: usize,
    /// Agents that have acknowledged the change that is [watched](Board::watch).
    pub(super) acknowledged: usize,
    /// Elections that have begun.
    elections: usize,
    /// Agents that got assignments in a new session since the last one began.
    pub(super) returned: usize,
    /// Those of them that got no snapshot.
    pub(super) resumed: usize,
}

/// Where the agents note what the benchmark waits for.
#[derive(Debug, Default)]
pub(super) struct Board {
    pub(super) counts: watch::Sender<Counts>,
    /// A task and whether it is to be seen as draining.
    watched: RwLock<Option<(TaskId, bool)>>,
    removed_peers: Mutex<BTreeSet<NodeId>>,
}

impl Board {
    /// Counts the agents that acknowledge this state of an endpoint from now on.
    pub(super) fn watch(&self, task: TaskId, draining: bool) {
        let mut watched = self.watched.write().unwrap_or_else(PoisonError::into_inner);
        self.counts.send_modify(|counts| counts.acknowledged = 0);
        *watched = Some((task, draining));
    }

    /// The nodes that some agent has seen go down since the last election began.
    pub(super) fn removed_peers(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.removed_peers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the agents that return from now on.
    pub(super) fn begin_election(&self) {
        self.removed_peers().clear();
        self.counts.send_modify(|counts| {
            counts.elections += 1;
            (counts.returned, counts.resumed) = (0, 0);
        });
    }

    fn is_watched(&self, delta: &Delta) -> bool {
        let watched = self.watched.read().unwrap_or_else(PoisonError::into_inner);
        let Some((task, draining)) = &*watched else {
            return false;
        };
        delta.upserts.iter().any(|item| match item {
            Assignment::Endpoint(endpoint) => {
                endpoint.task.as_ref() == Some(task) && endpoint.draining == *draining
            }
            Assignment::Task(_)
            | Assignment::Network(_)
            | Assignment::Service(_)
            | Assignment::Peer(_)
            | Assignment::ThisNode(_)
            | Assignment::IngressAddress(_)
            | Assignment::File(_)
            | Assignment::Container(_)
            | Assignment::Volume(_)
            | Assignment::Holder(_)
            | Assignment::Bans(_) => false,
        })
    }
}

/// What the benchmark makes an agent do.
#[derive(Debug)]
enum Instruction {
    /// Report a changed health of the container of its task on the ingress network.
    Health { unhealthy: bool },
    /// Fall silent, with the connection open: a host without power. Replies with how many tasks
    /// have to run elsewhere.
    Die(oneshot::Sender<usize>),
}

/// A running agent. It ends when it is dropped.
#[derive(Debug)]
pub(super) struct Agent {
    instructions: mpsc::UnboundedSender<Instruction>,
    sessions: watch::Receiver<SessionStatus>,
    life: JoinHandle<()>,
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.life.abort();
    }
}

impl Agent {
    /// The agent of a new node. `number` chooses its names and addresses.
    pub(super) fn start(
        identity: Arc<Identity>,
        manager: SocketAddr,
        number: usize,
        board: Arc<Board>,
    ) -> Self {
        let (instructions, inbox) = mpsc::unbounded_channel();
        let (worker, commands) = mpsc::unbounded_channel();
        let session = session(identity, manager, number, worker);
        let life = Worker {
            reports: None,
            is_new_session: false,
            elections: 0,
            number,
            board,
            instructions: inbox,
            tasks: BTreeMap::new(),
        };
        Self {
            instructions,
            sessions: session.sessions.subscribe(),
            life: tokio::spawn(life.live(session, commands)),
        }
    }

    /// Waits for its first session.
    pub(super) async fn until_connected(&mut self) -> anyhow::Result<()> {
        self.sessions.wait_for(|status| status.opened > 0).await?;
        Ok(())
    }

    pub(super) fn report_health(&self, unhealthy: bool) -> anyhow::Result<()> {
        Ok(self.instructions.send(Instruction::Health { unhealthy })?)
    }

    /// Returns how many tasks have to run elsewhere.
    pub(super) async fn die(&self) -> anyhow::Result<usize> {
        let (reply, lost) = oneshot::channel();
        self.instructions.send(Instruction::Die(reply))?;
        Ok(lost.await?)
    }
}

/// Takes the place of the agent's worker.
struct Worker {
    /// Leads to the last session.
    reports: Option<mpsc::UnboundedSender<AgentEvent>>,
    /// Whether that has brought no delta yet.
    is_new_session: bool,
    /// The last election that it has returned from.
    elections: usize,
    number: usize,
    board: Arc<Board>,
    instructions: mpsc::UnboundedReceiver<Instruction>,
    tasks: BTreeMap<TaskId, Running>,
}

/// A task as its node knows it.
struct Running {
    status: TaskStatus,
    /// Whether other nodes know its address.
    has_endpoint: bool,
}

fn hello(identity: &Identity, number: usize) -> Hello {
    let host = u32::try_from(number).unwrap_or(u32::MAX);
    let address = Ipv4Addr::from(u32::from(Ipv4Addr::new(172, 20, 0, 0)).saturating_add(host));
    Hello {
        description: NodeDescription {
            hostname: format!("{HOSTNAME}{number}"),
            resources: Resources {
                nano_cpus: 64_000_000_000,
                memory_bytes: 256 << 30,
            },
            engine_version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level: swarm_model::feature_level::CURRENT,
            tls: identity.facts(),
            ..NodeDescription::default()
        },
        data_path_addr: Some(IpAddr::V4(address)),
        resume: None,
    }
}

/// Leaves the peers and endpoints of a long message undecoded. While 5,000 nodes join, their agents
/// get 75 million of them, which real ones decode on 5,000 hosts. A watched endpoint comes alone.
fn skip_bulk(part: &mut AssignmentsPart) {
    const LONG: usize = 16;
    // The first byte of an encoded assignment: the number of its field, and the type "message".
    const ENDPOINT: u8 = (3 << 3) | 2;
    const PEER: u8 = (5 << 3) | 2;
    if part.upserts.len() >= LONG {
        part.upserts
            .retain(|item| !matches!(item.first(), Some(&(ENDPOINT | PEER))));
    }
}

/// The session of a host on which nothing changes but its tasks.
fn session(
    identity: Arc<Identity>,
    addr: SocketAddr,
    number: usize,
    worker: mpsc::UnboundedSender<WorkerCommand>,
) -> Session {
    let node_id = NodeId::default();
    Session {
        hello: hello(&identity, number),
        facts: watch::channel(identity.facts()).1,
        identity,
        managers: watch::Sender::new(vec![KnownManager { node_id, addr }]),
        worker,
        filter: Some(skip_bulk),
        held_ports: watch::channel(Vec::new()).1,
        warnings: watch::channel(Vec::new()).1,
        ejections: watch::channel(Vec::new()).1,
        findings: watch::Sender::default().subscribe(),
        tunnel_keys: watch::channel(Vec::new()).1,
        announcements: watch::Sender::default().subscribe(),
        addresses: watch::channel(Vec::new()).1,
        plugins: watch::Sender::default().subscribe(),
        missing_devices: watch::channel(Vec::new()).1,
        engine_labels: watch::channel(swarm_model::types::Labels::new()).1,
        shutting_down: watch::channel(false).1,
        redirected: watch::channel(()).1,
        trust: watch::Sender::default(),
        roles: mpsc::unbounded_channel().0,
        sessions: watch::Sender::default(),
        stop: watch::channel(false).1,
    }
}

impl Worker {
    async fn live(
        mut self,
        session: Session,
        mut commands: mpsc::UnboundedReceiver<WorkerCommand>,
    ) {
        let mut open = Box::pin(session.keep_open());
        loop {
            tokio::select! {
                () = &mut open => return,
                Some(order) = self.instructions.recv() => match order {
                    Instruction::Health { unhealthy } => self.report_health(unhealthy),
                    Instruction::Die(reply) => {
                        // The task of the global service, the only one with an endpoint, belongs to
                        // this node alone.
                        let runs = |task: &&Running| !task.has_endpoint && task.status.state == TaskState::Running;
                        let _waits = reply.send(self.tasks.values().filter(runs).count());
                        std::future::pending::<()>().await;
                    }
                },
                Some(command) = commands.recv() => match command {
                    WorkerCommand::Connected(reports) => self.connect(reports),
                    WorkerCommand::Assignments(delta) => self.follow(delta),
                    WorkerCommand::Clear(_done) | WorkerCommand::ShutDown(_done) => return,
                },
            }
        }
    }

    fn connect(&mut self, reports: mpsc::UnboundedSender<AgentEvent>) {
        self.reports = Some(reports);
        self.is_new_session = true;
        self.count(|counts| counts.sessions += 1);
        let known = self.tasks.iter();
        let known = known.map(|(id, task)| (id.clone(), task.status.clone()));
        self.report(AgentEvent::TaskStatuses(known.collect()));
    }

    fn report(&self, report: AgentEvent) {
        if let Some(reports) = &self.reports {
            drop(reports.send(report)); // the next session begins with all states
        }
    }

    fn count(&self, change: impl FnOnce(&mut Counts)) {
        self.board.counts.send_modify(change);
    }

    fn follow(&mut self, delta: Delta) {
        if std::mem::take(&mut self.is_new_session) {
            self.board.counts.send_modify(|counts| {
                if std::mem::replace(&mut self.elections, counts.elections) < counts.elections {
                    counts.returned += 1;
                    counts.resumed += usize::from(!delta.snapshot);
                }
            });
        }
        let is_watched = self.board.is_watched(&delta);
        self.report(AgentEvent::Programmed(delta.index));
        if is_watched {
            self.count(|counts| counts.acknowledged += 1);
        }
        for key in delta.removals {
            if let AssignmentKey::Task(id) = key {
                self.tasks.remove(&id);
            } else if let AssignmentKey::Peer(node) = key {
                self.board.removed_peers().insert(node);
            }
        }
        for item in delta.upserts {
            if let Assignment::Task(task) = item {
                self.run(&task);
            }
        }
    }

    /// Takes a task to the state that the managers want. Each state on the way is a report of its
    /// own, as it is of a real agent.
    fn run(&mut self, task: &Task) {
        let known = self.tasks.get(&task.id).map(|known| known.status.clone());
        if known.is_none() {
            self.count(|counts| counts.assigned += 1);
        }
        let mut status = known.unwrap_or_else(|| task.status.clone());
        loop {
            let action = task_step(status.state, task.desired_state);
            if status.state == TaskState::Running && task.desired_state == TaskState::Running {
                break;
            }
            let Some((state, message, conditions)) = conclude(action, Outcome::Done) else {
                break;
            };
            status.timestamp = now();
            status.state = state;
            message.clone_into(&mut status.message);
            status.set_conditions(conditions);
            if state == TaskState::Running {
                self.count(|counts| counts.started += 1);
            } else if state == TaskState::Shutdown {
                self.count(|counts| counts.stopped += 1);
            }
            let report = vec![(task.id.clone(), status.clone())];
            self.report(AgentEvent::TaskStatuses(report));
        }
        let running = Running {
            status,
            has_endpoint: !task.attachments.is_empty(),
        };
        self.tasks.insert(task.id.clone(), running);
    }

    fn report_health(&mut self, unhealthy: bool) {
        let serves =
            |task: &&mut Running| task.has_endpoint && task.status.state == TaskState::Running;
        let mut tasks = self.tasks.iter_mut();
        let Some((id, task)) = tasks.find(|(_, task)| serves(task)) else {
            note(self.number, &"no task with an endpoint runs here");
            return;
        };
        task.status.container = Some(ContainerStatus {
            unhealthy,
            ..ContainerStatus::default()
        });
        self.board.watch(id.clone(), unhealthy);
        let report = vec![(id.clone(), task.status.clone())];
        self.report(AgentEvent::TaskStatuses(report));
    }
}

#[expect(clippy::print_stderr, reason = "explains a benchmark that fails")]
pub(super) fn note(number: usize, what: &dyn std::fmt::Display) {
    eprintln!("node {number}: {what}");
}

#[cfg(test)]
mod tests {
    use swarm_model::assignments::{EndpointInfo, Peer};
    use swarm_proto::client::session::encode;

    use super::*;

    #[test]
    fn only_the_peers_and_endpoints_of_long_messages_are_skipped() {
        let items = [
            Assignment::Task(Task::default()),
            Assignment::Peer(Peer::default()),
            Assignment::Endpoint(EndpointInfo::default()),
        ];
        for (sent, left) in [(3, 3), (30, 10)] {
            let mut part = AssignmentsPart {
                upserts: items.iter().cycle().take(sent).map(encode).collect(),
                ..AssignmentsPart::default()
            };
            skip_bulk(&mut part);
            assert_eq!(part.upserts.len(), left);
        }
    }
}
