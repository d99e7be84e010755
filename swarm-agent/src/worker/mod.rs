//! The worker: takes the node's assignments from a session and makes the data path, the names that tasks resolve and one runner per
//! task follow them. It saves what must survive a restart, and reports the tasks' states. While no manager answers, it continues
//! with the last assignments.

mod adoption;
mod names;
mod notifications;
mod persist;
mod runner;
mod shutdown;
pub(crate) mod spec;
mod sweep;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use crate::network::host_endpoint::{HostPairError, Presence};
pub(crate) use crate::state::tasks::LocalTasks;
use crate::state::tasks::{LocalTask, free_local_address};
use persist::Memory;
use runner::{Runner, rejected};
use shutdown::Shutdown;
use swarm_agent_executor::{Container, ContainerFile, ContainerId, Executor};
use swarm_agent_net::{Netlink, Sandboxes, dns::SharedNames, sockets::abort_connections};
pub(crate) use swarm_agent_session::WorkerCommand as Command;
use swarm_core::{
    datapath,
    dispatch::{self, Assignment, AssignmentKey, Assignments, Delta, Heard, Notice},
    id::{NetworkId, TaskId},
    model::{Network, NodeDescription, Task, TaskState},
    worker::adopt,
};
use swarm_proto::client::AgentEvent;
pub(crate) use sweep::{remove_containers, remove_namespaces, stop_containers};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, error, warn};

use crate::{
    network::{datapath::DataPlane, dns_standby::StandIn},
    state::{StateDir, StateError},
};

/// Time between two looks for containers that belong to no task.
const SWEEP_PERIOD: Duration = Duration::from_mins(1);

/// Most commands, or notices, that are taken at once.
const MAX_COMMANDS: usize = 64;

/// What runners use of the host.
#[derive(Debug)]
pub(crate) struct HostServices {
    /// The host, as templates of services name it.
    pub(crate) description: NodeDescription,
    /// The host's address for packets between nodes.
    pub(crate) address: IpAddr,
    /// Runs containers.
    pub(crate) executor: Arc<dyn Executor>,
    /// Makes task networks.
    pub(crate) sandboxes: Sandboxes,
    /// Programs the kernel's maps.
    pub(crate) plane: DataPlane,
    /// The host's own interfaces.
    pub(crate) netlink: Netlink,
    /// The host's resolv.conf.
    pub(crate) resolv_conf: PathBuf,
    /// Answers the tasks' DNS requests while no agent runs.
    pub(crate) stand_in: StandIn,
    /// Longest IP packet of a task, in bytes.
    pub(crate) task_mtu: u32,
}

/// What runners and the sweep tell the worker.
#[derive(Debug)]
enum Report {
    /// The task's status changed.
    Status(Task, LocalTask),
    /// The task has ended and its runner with it.
    Forgotten(Task),
    /// These containers are on this node. The answer names those that are to end.
    Containers(Vec<Container>, oneshot::Sender<Vec<sweep::Stray>>),
}

/// A task's runner as the worker sees it.
#[derive(Debug)]
struct Handle {
    orders: watch::Sender<TaskState>,
    names: Arc<SharedNames>,
}

impl Handle {
    fn order(&self, state: TaskState) {
        let changed = |desired: &mut TaskState| std::mem::replace(desired, state) != state;
        self.orders.send_if_modified(changed);
    }
}

/// The worker.
#[derive(Debug)]
pub(crate) struct Worker {
    memory: Memory,
    host: Arc<HostServices>,
    assignments: Assignments,
    /// Whether the assignments are those of some session, now or before a restart. Until then nothing that runs here is touched:
    /// neither its containers nor the kernel's maps.
    assigned: bool,
    local: LocalTasks,
    /// Whether a manager has sent the assignments to this agent. Saved ones lack secrets and configs.
    has_files: bool,
    /// Whether an earlier agent may have started containers that this one has not seen, because they could not be listed.
    unseen: bool,
    running: BTreeMap<TaskId, Handle>,
    reports: mpsc::UnboundedSender<Report>,
    session: Option<mpsc::UnboundedSender<AgentEvent>>,
    /// The host's own address on the ingress network, once its interface exists, and what keeps it.
    host_pair: Option<(datapath::LocalInterface, AbortOnDropHandle<()>)>,
    /// The tasks of this node that have ended without the managers' knowledge.
    notice: watch::Sender<Notice>,
    /// Those of other nodes.
    heard: Heard,
    received: mpsc::Sender<notifications::Received>,
    started: Instant,
    shortcuts: datapath::Shortcuts,
    /// The sweep that is under way, or was last.
    sweep: Option<AbortOnDropHandle<()>>,
    /// Answered when the last runner has ended.
    clearing: Option<oneshot::Sender<()>>,
    /// Set once the host goes down.
    shutdown: Option<Shutdown>,
}

impl Worker {
    /// Starts the worker with what an earlier agent saved. Files that cannot be read are not needed: the managers send the
    /// assignments again, and containers name their tasks.
    pub(crate) async fn start(
        state: StateDir,
        host: Arc<HostServices>,
    ) -> mpsc::UnboundedSender<Command> {
        let (commands, inbox) = mpsc::unbounded_channel();
        let (reports, outcomes) = mpsc::unbounded_channel();
        let (received, notices) = mpsc::channel(MAX_COMMANDS);
        let assignments = readable(state.assignments(), "the last assignments").flatten();
        let mut worker = Self {
            assigned: assignments.is_some(),
            assignments: assignments.unwrap_or_default(),
            local: readable(state.local_tasks(), "the last states of the tasks")
                .unwrap_or_default(),
            has_files: false,
            unseen: false,
            memory: Memory::new(state),
            host,
            running: BTreeMap::new(),
            reports,
            session: None,
            host_pair: None,
            notice: watch::Sender::default(),
            heard: Heard::default(),
            received,
            started: Instant::now(),
            shortcuts: datapath::Shortcuts::default(),
            sweep: None,
            clearing: None,
            shutdown: None,
        };
        worker.adopt_containers().await;
        if worker.assigned {
            worker.adopt_tasks().await;
        }
        tokio::spawn(worker.run(inbox, outcomes, notices));
        commands
    }

    async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<Command>,
        mut outcomes: mpsc::UnboundedReceiver<Report>,
        mut notices: mpsc::Receiver<notifications::Received>,
    ) {
        let mut sweeps = interval(SWEEP_PERIOD);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut commands, mut heard) = (Vec::new(), Vec::new());
        loop {
            self.memory.save(&self.assignments, &self.local);
            tokio::select! {
                count = inbox.recv_many(&mut commands, MAX_COMMANDS) => match count {
                    0 => return,
                    _ => self.follow_commands(commands.drain(..)).await,
                },
                Some(report) = outcomes.recv() => self.report(report).await,
                _ = notices.recv_many(&mut heard, MAX_COMMANDS) => self.hear(heard.drain(..)).await,
                _ = sweeps.tick() => {
                    self.start_sweep();
                    if self.heard.expire(self.started.elapsed()) {
                        self.follow().await;
                    }
                }
                () = Shutdown::next_look(self.shutdown.as_mut()) => self.look_at_shutdown().await,
                () = self.memory.written() => {}
            }
        }
    }

    /// Does what the worker was told. Generations of assignments that follow each other are programmed together.
    async fn follow_commands(&mut self, commands: impl Iterator<Item = Command>) {
        let mut deltas = Vec::new();
        for command in commands {
            if let Command::Assignments(delta) = command {
                deltas.push(delta);
            } else {
                self.assign(std::mem::take(&mut deltas)).await;
                self.command(command).await;
            }
        }
        self.assign(deltas).await;
    }

    async fn command(&mut self, command: Command) {
        match command {
            Command::Connected(session) => {
                self.session = Some(session);
                let all = self
                    .local
                    .iter()
                    .map(|(id, task)| (id.clone(), task.status.clone()));
                let all: Vec<_> = all.collect();
                self.tell(AgentEvent::TaskStatuses(all));
            }
            Command::Assignments(delta) => self.assign(vec![delta]).await,
            Command::ShutDown(done) => {
                self.shutdown = Some(Shutdown::begin(done));
                if self.assigned {
                    self.follow().await;
                }
            }
            Command::Clear(done) => {
                self.assignments.clear();
                self.session = None;
                self.host_pair = None;
                self.follow().await;
                self.clearing = Some(done);
                self.finish_clearing().await;
            }
        }
    }

    async fn assign(&mut self, deltas: Vec<Delta>) {
        let Some(index) = deltas.last().map(|last| last.index) else {
            return;
        };
        let snapshot = deltas.iter().any(|delta| delta.snapshot);
        self.has_files |= snapshot;
        let is_task = |item: &Assignment| matches!(item, Assignment::Task(_));
        let tasks = deltas.iter().any(|delta| delta.upserts.iter().any(is_task));
        for delta in deltas {
            dispatch::apply(&mut self.assignments, delta);
        }
        self.memory.assignments_changed();
        if tasks {
            // An agent that finds a container without knowing its task would end it.
            self.memory.save_all(&self.assignments, &self.local).await;
        }
        let programmed = if std::mem::replace(&mut self.assigned, true) {
            self.follow().await
        } else {
            self.adopt_tasks().await
        };
        if programmed {
            self.tell(AgentEvent::Programmed(index));
        }
        if snapshot {
            self.start_sweep();
        }
    }

    async fn report(&mut self, report: Report) {
        match report {
            Report::Status(task, local) => {
                self.tell(AgentEvent::TaskStatuses(vec![(
                    task.id.clone(),
                    local.status.clone(),
                )]));
                // The managers have taken a task out of service before they stop it.
                let is_unplanned = is_finished(&local) && local.status.state != TaskState::Shutdown;
                // Until now its names assumed that it has no health check.
                let is_checked = local.status.state == TaskState::Ready && local.has_health_check();
                self.local.insert(task.id, local);
                if (is_unplanned || is_checked) && !task.attachments.is_empty() {
                    self.follow().await;
                }
            }
            Report::Forgotten(task) => {
                self.local.remove(&task.id);
                self.running.remove(&task.id);
            }
            Report::Containers(found, reply) => {
                let strays = self.strays(&found).await;
                if reply.send(strays).is_err() {
                    debug!("the sweep was given up");
                }
                return;
            }
        }
        self.memory.tasks_changed();
        self.finish_clearing().await;
    }

    /// Takes the tasks out of service of which other nodes say that they have ended.
    async fn hear(&mut self, notices: impl Iterator<Item = notifications::Received>) {
        let (mut is_news, uptime) = (false, self.started.elapsed());
        for (sender, tasks) in notices {
            is_news |= self.heard.hear(&self.assignments, sender, &tasks, uptime);
        }
        if is_news {
            self.follow().await;
        }
    }

    async fn finish_clearing(&mut self) {
        if self.running.is_empty()
            && let Some(done) = self.clearing.take()
        {
            // Nothing is written after the files have been removed.
            self.memory.save_all(&self.assignments, &self.local).await;
            if done.send(()).is_err() {
                warn!("nobody waits for the end of the tasks any more");
            }
        }
    }

    /// Makes data path, names and runners follow the assignments. Returns whether the kernel's maps are programmed.
    async fn follow(&mut self) -> bool {
        if self.shutdown.as_ref().is_some_and(Shutdown::is_over) {
            return false; // the data path is being removed
        }
        if let Err(problem) = self.follow_host_pair().await {
            error!(error = %problem, "processes of this host do not reach published ports");
        }
        let in_service = Arc::new(self.in_service());
        let programmed = match self.host.plane.assign(Arc::clone(&in_service)).await {
            Ok(()) => true,
            Err(problem) => {
                error!(error = %problem, "data path not programmed");
                false
            }
        };
        for (task, backends) in self.shortcuts.follow(&self.assignments) {
            tokio::spawn(abort_connections_to(backends, task, Arc::clone(&self.host)));
        }
        let tasks: Vec<Task> = dispatch::tasks(&self.assignments).cloned().collect();
        for task in tasks {
            self.order(task);
        }
        for (id, handle) in &self.running {
            match self.assignments.get(&AssignmentKey::Task(id.clone())) {
                Some(Assignment::Task(task)) => {
                    let is_checked = self.local.get(id).is_some_and(LocalTask::has_health_check);
                    let table = names::table(&in_service, task, is_checked);
                    handle.names.replace(table);
                }
                Some(_) | None => {
                    handle.orders.send_replace(TaskState::Remove);
                }
            }
        }
        self.host.stand_in.note_changes();
        programmed
    }

    /// The assignments without the tasks that are known to have ended, or go down with this host. The other nodes are told of this node's.
    fn in_service(&self) -> Assignments {
        let is_ending = |task: &LocalTask| self.shutdown.is_some() || is_finished(task);
        let has_ended = |task: &TaskId| self.local.get(task).is_some_and(is_ending);
        self.notice
            .send_replace(Notice::of(&self.assignments, has_ended));
        dispatch::withdraw(&self.assignments, |task| {
            has_ended(task) || self.heard.has_ended(task)
        })
    }

    /// Gives the host its address on the ingress network, through which its own processes reach published ports.
    async fn follow_host_pair(&mut self) -> Result<(), HostPairError> {
        let Some(interface) = crate::network::host_endpoint::wanted(&self.assignments) else {
            return match self.host_pair.take().map(drop) {
                Some(()) => crate::network::host_endpoint::end(&self.host).await,
                None => Ok(()),
            };
        };
        if self
            .host_pair
            .as_ref()
            .is_some_and(|(present, _)| *present == interface)
        {
            return Ok(());
        }
        let presence = Presence {
            host: Arc::clone(&self.host),
            interface: interface.clone(),
            notice: self.notice.subscribe(),
            received: self.received.clone(),
        };
        self.host_pair = None; // or the former address would be put back
        self.host_pair = Some((interface, presence.start().await?));
        Ok(())
    }

    /// Tells the task's runner which state the managers want. A task without a runner gets one.
    fn order(&mut self, task: Task) {
        if let Some(handle) = self.running.get(&task.id) {
            // While the host goes down, nothing starts and no stop is taken back.
            if self.shutdown.is_none() || task.desired_state >= TaskState::Shutdown {
                handle.order(task.desired_state);
            }
            return;
        }
        if self.shutdown.is_none()
            && let Some(runner) = self.runner(task)
        {
            tokio::spawn(runner.run());
        }
    }

    /// Makes the runner of a task. `None` if the node cannot take the task on, which is reported, or if its secrets are still to
    /// come from a manager.
    fn runner(&mut self, mut task: Task) -> Option<Runner> {
        let files = self.complete(&mut task);
        if files.is_err() && !self.has_files {
            return None;
        }
        let taken = files.and_then(|files| Ok((self.take_on(&task)?, files)));
        let (local, files) = match taken {
            Ok(taken) => taken,
            Err(err) => {
                self.tell(AgentEvent::TaskStatuses(vec![(
                    task.id.clone(),
                    rejected(err),
                )]));
                return None;
            }
        };
        let (orders, inbox) = watch::channel(task.desired_state);
        let table = names::table(&self.assignments, &task, local.has_health_check());
        let names = Arc::new(SharedNames::new(table));
        self.running.insert(
            task.id.clone(),
            Handle {
                orders,
                names: Arc::clone(&names),
            },
        );
        Some(Runner {
            may_run: self.unseen || local.status.state >= TaskState::Starting,
            networks: self.networks(&task),
            files,
            task,
            local,
            names,
            orders: inbox,
            reports: self.reports.clone(),
            host: Arc::clone(&self.host),
            pull_warning: None,
            resolver: None,
        })
    }

    /// What this node knows of the task. A new one gets its container's identifier; one that is on no overlay gets an address.
    fn take_on(&mut self, task: &Task) -> Result<LocalTask, String> {
        let mut local = match self.local.get(&task.id) {
            Some(known) => known.clone(),
            None => new_local_task(task)?,
        };
        let live = !local.status.state.is_terminal();
        if live && spec::needs_local_address(task) && local.local_address.is_none() {
            let full = || String::from("no free address on the node-local network 172.17.0.0/16");
            local.local_address = Some(free_local_address(&self.local).ok_or_else(full)?);
        }
        let known = self.local.insert(task.id.clone(), local.clone());
        if known.as_ref() != Some(&local) {
            self.memory.tasks_changed();
        }
        if known.is_none() && !live {
            let status = (task.id.clone(), local.status.clone());
            self.tell(AgentEvent::TaskStatuses(vec![status]));
        }
        Ok(local)
    }

    /// Fills in the templates of a task whose container is still to be made, and returns its secrets and configs. They are not
    /// on disk, so after a restart this node has them only when a manager has sent them again.
    fn complete(&self, task: &mut Task) -> Result<Vec<ContainerFile>, String> {
        let known = self.local.get(&task.id).map(|local| local.status.state);
        if known.unwrap_or(task.status.state) >= TaskState::Ready {
            return Ok(Vec::new());
        }
        spec::complete(task, &self.host.description, &self.assignments)
    }

    fn networks(&self, task: &Task) -> BTreeMap<NetworkId, Network> {
        let of_task = task.attachments.iter().filter_map(|attachment| {
            let key = AssignmentKey::Network(attachment.network.clone());
            match self.assignments.get(&key) {
                Some(Assignment::Network(network)) => Some((network.id.clone(), network.clone())),
                Some(_) | None => None,
            }
        });
        of_task.collect()
    }

    fn tell(&self, event: AgentEvent) {
        if let Some(session) = &self.session
            && session.send(event).is_err()
        {
            // The session has ended. The next one starts with a report of all tasks.
            debug!("report kept for the next session");
        }
    }

    /// Looks for containers that belong to no task, unless the last look still goes on.
    fn start_sweep(&mut self) {
        let under_way = self
            .sweep
            .as_ref()
            .is_some_and(|sweep| !sweep.is_finished());
        if self.assigned && !under_way {
            let sweep = sweep::run(Arc::clone(&self.host.executor), self.reports.clone());
            self.sweep = Some(AbortOnDropHandle::new(tokio::spawn(sweep)));
        }
    }

    /// Chooses the containers that are to end, and removes the namespaces that no task uses.
    async fn strays(&mut self, found: &[Container]) -> Vec<sweep::Stray> {
        // Without a runner: an earlier agent was killed after the assignment had been taken back and before the task was forgotten.
        let running = &self.running;
        self.local.retain(|id, _| running.contains_key(id));
        let known = |name: &str| self.local.contains_key(name);
        for problem in remove_namespaces(&self.host.sandboxes, |name| !known(name)).await {
            warn!(problem, "something of a removed task stays");
        }
        sweep::strays(found, &self.local)
    }
}

/// Whether a task serves no more: it has ended, or it is unhealthy and has its grace period.
fn is_finished(task: &LocalTask) -> bool {
    let container = task.status.container.as_ref();
    task.status.state.is_terminal() || container.is_some_and(|container| container.unhealthy)
}

/// Tells the processes of a task that wait for lost backends.
async fn abort_connections_to(backends: Vec<Ipv4Addr>, task: TaskId, host: Arc<HostServices>) {
    if let Ok(Some(namespace)) = host.sandboxes.namespace(task.as_str())
        && let Err(error) = abort_connections(&namespace, &backends).await
    {
        warn!(%task, %error, "connections to a lost backend stay open");
    }
}

/// A task that nothing is known of here.
fn new_local_task(task: &Task) -> Result<LocalTask, String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| format!("no random numbers: {error}"))?;
    let mut local = LocalTask::new(ContainerId::from_random(bytes).to_string());
    if task.status.state > TaskState::Assigned {
        // The managers have seen the task run here, and its container is gone: it must not run twice.
        local.status = task.status.clone();
        local.status.state = adopt(task.status.state, None);
    }
    Ok(local)
}

/// What a file held; `None` if it cannot be read.
fn readable<T>(read: Result<T, StateError>, what: &str) -> Option<T> {
    read.inspect_err(|problem| error!(error = %problem, "{what} cannot be read"))
        .ok()
}
