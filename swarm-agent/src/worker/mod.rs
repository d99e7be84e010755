//! The worker: takes the node's assignments from a session and makes the network, the names that
//! tasks resolve and one runner per task follow them. It saves what must survive a restart, and
//! reports the tasks' states. While no manager is reachable, it continues with the last
//! assignments.

mod acknowledge;
mod admission;
mod adoption;
mod data_status;
mod ingress_address;
mod leader_link;
mod names;
mod notifications;
mod path_probes;
mod persist;
pub(crate) mod registry_auth;
mod runner;
mod shutdown;
mod sleep;
pub(crate) mod spec;
mod sweep;
#[cfg(test)]
mod tests;
mod volumes;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use swarm_agent_core::{
    datapath::Owner,
    notifications::{Notification, PeerNotifications, avoid, withdraw},
    sleep::{GivenUp, give_up},
};
use swarm_agent_executor::{Container, Executor, KeyedLock};
use swarm_agent_net::dns::SharedNames;
pub(crate) use swarm_agent_session::WorkerCommand as Command;
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments, Delta},
    id::TaskId,
    types::{NodeDescription, Task, TaskState},
};
use swarm_proto::client::AgentEvent;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, error, warn};

use crate::{
    network::Network,
    state::{LocalTask, LocalTasks, StateDir, StateError},
};
pub(crate) use adoption::restore_leases;
pub(crate) use ingress_address::IngressAddresses;
pub(crate) use leader_link::LeaderLink;
use persist::Persister;
use shutdown::Shutdown;
pub(crate) use sweep::{remove_containers, stop_containers};
pub(crate) use volumes::{VolumeRecords, Volumes, users_of};

/// Time between two sweeps for containers that belong to no task.
const SWEEP_PERIOD: Duration = Duration::from_mins(1);

/// How long the data path waits for new assignments to be saved.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Most commands, or notifications, that are taken at once.
const MAX_COMMANDS: usize = 64;

/// What runners use of the host.
#[derive(Debug)]
pub(crate) struct WorkerContext {
    /// The host, as templates of services name it.
    pub(crate) description: NodeDescription,
    /// Runs containers.
    pub(crate) executor: Arc<dyn Executor>,
    /// Connects them.
    pub(crate) network: Arc<Network>,
    /// Brings images from other nodes.
    pub(crate) leader: LeaderLink,
    /// The host's resolv.conf.
    pub(crate) resolv_conf: PathBuf,
    /// Keeps tasks from mounting a volume without its data.
    pub(crate) volumes: Volumes,
    /// Holds the ingress addresses.
    pub(crate) ingress: IngressAddresses,
    /// Held for each exclusive device of a task while that starts.
    pub(crate) starting_devices: KeyedLock,
}

/// What runners and the sweep report to the worker.
#[derive(Debug)]
enum Report {
    /// The task's status changed.
    Status(Box<Task>, Box<LocalTask>),
    /// The task has ended and its runner with it.
    Forgotten(Box<Task>),
    /// These containers are on this node. The reply names those that are to end.
    Containers(Vec<Container>, oneshot::Sender<Vec<sweep::Stray>>),
}

/// A task's runner as the worker sees it.
#[derive(Debug)]
struct Handle {
    desired_state: watch::Sender<TaskState>,
    names: Arc<SharedNames>,
    /// Whether they are those of a task with a health check. `None` until they follow
    /// [`Worker::named`].
    named_as_checked: Option<bool>,
}

impl Handle {
    fn set_desired_state(&self, state: TaskState) {
        let changed = |desired: &mut TaskState| std::mem::replace(desired, state) != state;
        self.desired_state.send_if_modified(changed);
    }
}

/// The worker.
#[derive(Debug)]
pub(crate) struct Worker {
    persister: Persister,
    host: Arc<WorkerContext>,
    assignments: Assignments,
    /// The assignments that the names of the tasks were last made from.
    named: Assignments,
    /// Whether the assignments are those of some session, now or before a restart. Until then
    /// nothing that runs here is touched: neither its containers nor the kernel's maps.
    assigned: bool,
    /// Whether a disk that is slow or frozen has yet to take the assignments. Meanwhile the data path
    /// and the names follow them, and tasks and volumes do not.
    awaits_disk: bool,
    local: LocalTasks,
    /// Whether a manager has sent the assignments to this agent. Saved ones lack secrets and
    /// configs.
    has_files: bool,
    /// Whether an earlier agent may have started containers that this one has not seen, because
    /// they could not be listed.
    unseen: bool,
    running: BTreeMap<TaskId, Handle>,
    reports: mpsc::UnboundedSender<Report>,
    session: Option<mpsc::UnboundedSender<AgentEvent>>,
    /// The tasks of this node that have ended without the managers' knowledge.
    own_notification: watch::Sender<Notification>,
    /// Those of other nodes.
    peer_notifications: PeerNotifications,
    /// Exchanges both with the other nodes.
    _exchange: AbortOnDropHandle<()>,
    started: Instant,
    /// Waits to acknowledge the last assignments, see [`acknowledge`].
    acknowledgement: Option<AbortOnDropHandle<()>>,
    /// The sweep that is in progress, or was last.
    sweep: Option<AbortOnDropHandle<()>>,
    /// Notified when the last runner has ended.
    clearing: Option<oneshot::Sender<()>>,
    /// Set once the host goes down.
    shutdown: Option<Shutdown>,
    /// For [`sleep`], which returns the services whose clients have waited in vain.
    sleep_inputs: watch::Sender<sleep::Inputs>,
    given_up: watch::Sender<GivenUp>,
}

impl Worker {
    /// Starts the worker with what an earlier agent saved. Files that cannot be read are not
    /// needed: the managers send the assignments again, and containers name their tasks. If
    /// the files `may_be_copy` of another machine's, nothing starts before that.
    pub(crate) async fn start(
        state: StateDir,
        host: Arc<WorkerContext>,
        may_be_copy: bool,
    ) -> mpsc::UnboundedSender<Command> {
        let (commands, inbox) = mpsc::unbounded_channel();
        let (reports, outcomes) = mpsc::unbounded_channel();
        let (received, notifications) = mpsc::channel(MAX_COMMANDS);
        let own_notification = watch::Sender::default();
        let exchange =
            notifications::run(Arc::clone(&host), own_notification.subscribe(), received);
        let assignments = readable(state.assignments(), "the last assignments").flatten();
        let assignments = assignments.filter(|_| !may_be_copy);
        let mut worker = Self {
            assigned: assignments.is_some(),
            assignments: assignments.unwrap_or_default(),
            named: Assignments::new(),
            local: readable(state.local_tasks(), "the last states of the tasks")
                .unwrap_or_default(),
            awaits_disk: false,
            has_files: false,
            unseen: false,
            persister: Persister::new(state),
            host,
            running: BTreeMap::new(),
            reports,
            session: None,
            own_notification,
            peer_notifications: PeerNotifications::default(),
            _exchange: AbortOnDropHandle::new(swarm_loops::spawn("notifications", exchange)),
            started: Instant::now(),
            acknowledgement: None,
            sweep: None,
            clearing: None,
            shutdown: None,
            sleep_inputs: watch::Sender::default(),
            given_up: watch::Sender::default(),
        };
        worker.adopt_containers().await;
        restore_leases(&worker.local, &worker.host.network);
        if worker.assigned {
            worker.adopt_tasks().await;
        }
        swarm_loops::spawn("worker", worker.run(inbox, outcomes, notifications));
        commands
    }

    async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<Command>,
        mut outcomes: mpsc::UnboundedReceiver<Report>,
        mut notifications: mpsc::Receiver<notifications::Received>,
    ) {
        let volumes = Volumes::run(Arc::clone(&self.host));
        let _volumes = AbortOnDropHandle::new(swarm_loops::spawn("volumes", volumes));
        let host = Arc::clone(&self.host);
        let ingress = async move { host.ingress.run(&host.network).await };
        let _ingress = AbortOnDropHandle::new(swarm_loops::spawn("ingress-address", ingress));
        let mut lost = self.host.ingress.lost.subscribe();
        let (mut inputs, mut given_up) = (self.sleep_inputs.subscribe(), self.given_up.subscribe());
        inputs.mark_changed();
        let sleepers = sleep::run(Arc::clone(&self.host), inputs, self.given_up.clone());
        let _sleepers = AbortOnDropHandle::new(swarm_loops::spawn("sleep", sleepers));
        let mut sweeps = interval(SWEEP_PERIOD);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut commands, mut batch) = (Vec::new(), Vec::new());
        loop {
            self.persister.save(&self.assignments, &self.local);
            tokio::select! {
                count = inbox.recv_many(&mut commands, MAX_COMMANDS) => match count {
                    0 => return,
                    _ => self.follow_commands(commands.drain(..)).await,
                },
                Some(report) = outcomes.recv() => self.report(report).await,
                _ = notifications.recv_many(&mut batch, MAX_COMMANDS) => self.receive_notifications(batch.drain(..)).await,
                _ = sweeps.tick() => {
                    self.start_sweep();
                    if self.peer_notifications.expire(self.started.elapsed()) {
                        self.follow().await;
                    }
                }
                Ok(()) = lost.changed(), if !self.assignments.is_empty() => drop(self.follow().await),
                Ok(()) = given_up.changed(), if !self.assignments.is_empty() => drop(self.follow().await),
                () = Shutdown::next_poll(self.shutdown.as_mut()) => self.poll_shutdown().await,
                () = self.persister.written() => self.resume_after_write().await,
            }
        }
    }

    /// Executes commands. Generations of assignments that follow each other are programmed
    /// together.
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
                self.host.volumes.connected(session.clone());
                (self.sleep_inputs).send_modify(|it| it.session = Some(session.clone()));
                self.session = Some(session);
                let all = self
                    .local
                    .iter()
                    .map(|(id, task)| (id.clone(), task.status.clone()));
                let all: Vec<_> = all.collect();
                self.send_event(AgentEvent::TaskStatuses(all));
            }
            Command::Assignments(delta) => self.assign(vec![delta]).await,
            Command::ShutDown(done) => {
                self.shutdown = Some(Shutdown::begin(done));
                self.host.ingress.shut_down();
                if self.assigned {
                    self.follow().await;
                }
            }
            Command::Clear(done) => {
                self.assignments.clear();
                self.awaits_disk = false;
                self.session = None;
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
        let is_own = |it: &Assignment| {
            matches!(
                it,
                Assignment::Task(_) | Assignment::Container(_) | Assignment::Volume(_)
            )
        };
        let has_own = deltas.iter().any(|delta| delta.upserts.iter().any(is_own));
        let mut bans = Vec::new();
        for mut delta in deltas {
            if delta.snapshot {
                bans.clear();
            }
            bans.extend(delta.take_bans());
            swarm_model::assignments::apply(&mut self.assignments, delta);
        }
        self.host.network.bans().assign(bans, snapshot).await;
        self.persister.assignments_changed();
        if has_own && !self.awaits_disk {
            // An agent that finds a container without knowing its task would end it, and without
            // its network it would cut it off. With an older record it would undo a volume's stamp.
            let saved = self.persister.save_all(&self.assignments, &self.local);
            let limit = if self.assigned {
                SAVE_TIMEOUT
            } else {
                Duration::MAX
            };
            self.awaits_disk = timeout(limit, saved).await.is_err();
        }
        let programmed = if std::mem::replace(&mut self.assigned, true) {
            self.follow().await
        } else {
            self.adopt_tasks().await
        };
        self.host.ingress.assigned_by(self.session.clone());
        if programmed && let Some(session) = self.session.clone() {
            let plane = self.host.network.plane().clone();
            self.acknowledgement = acknowledge::send(plane, session, index).await;
        }
        if snapshot {
            self.start_sweep();
        }
    }

    /// Lets the tasks follow the assignments once the disk responds again.
    async fn resume_after_write(&mut self) {
        if std::mem::take(&mut self.awaits_disk) {
            self.persister
                .save_all(&self.assignments, &self.local)
                .await;
            self.follow().await;
        }
    }

    async fn report(&mut self, report: Report) {
        match report {
            Report::Status(task, local) => {
                self.send_event(AgentEvent::TaskStatuses(vec![(
                    task.id.clone(),
                    local.status.clone(),
                )]));
                // The managers have taken a task out of service before they stop it.
                let is_unplanned = is_finished(&local) && local.status.state != TaskState::Shutdown;
                // Until now its names assumed that it has no health check.
                let is_checked = local.status.state == TaskState::Ready && local.has_health_check();
                if local.status.state.is_terminal() {
                    self.host.volumes.task_ended(&task);
                }
                self.local.insert(task.id, *local);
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
        self.persister.tasks_changed();
        self.finish_clearing().await;
    }

    /// Takes the tasks out of service of which other nodes say that they have ended.
    async fn receive_notifications(
        &mut self,
        notifications: impl Iterator<Item = notifications::Received>,
    ) {
        let (mut has_changed, uptime) = (false, self.started.elapsed());
        for (sender, tasks) in notifications {
            has_changed |=
                self.peer_notifications
                    .receive(&self.assignments, sender, &tasks, uptime);
        }
        if has_changed {
            self.follow().await;
        }
    }

    async fn finish_clearing(&mut self) {
        if self.running.is_empty()
            && let Some(done) = self.clearing.take()
        {
            // Nothing is written after the files have been removed.
            self.persister
                .save_all(&self.assignments, &self.local)
                .await;
            if done.send(()).is_err() {
                warn!("the leave no longer waits for the tasks to end");
            }
        }
    }

    /// Makes data path, names and runners follow the assignments. Returns whether the kernel's maps
    /// are programmed.
    async fn follow(&mut self) -> bool {
        if self.shutdown.as_ref().is_some_and(Shutdown::is_over) {
            return false; // the data path is being removed
        }
        if !self.awaits_disk {
            self.host.volumes.follow(&self.assignments);
        }
        let in_service = Arc::new(self.in_service());
        let programmed = match self.host.network.assign(Arc::clone(&in_service)).await {
            Ok(()) => true,
            Err(problem) => {
                error!(error = %problem, "cannot program the data path");
                false
            }
        };
        if programmed {
            let live = (self.local.iter()).filter(|(_, it)| !it.status.state.is_terminal());
            let containers = live.map(|(id, it)| (id.clone(), it.container_id.clone()));
            self.sleep_inputs.send_modify(|inputs| {
                (inputs.set, inputs.containers) = (Arc::clone(&in_service), containers.collect());
            });
        }
        if self.awaits_disk {
            self.follow_names(&in_service);
            return programmed;
        }
        let tasks: Vec<Task> = swarm_model::assignments::tasks(&self.assignments)
            .cloned()
            .collect();
        for task in tasks {
            self.set_desired_state(task);
        }
        for (id, handle) in &self.running {
            if !in_service.contains_key(&AssignmentKey::Task(id.clone())) {
                handle.desired_state.send_replace(TaskState::Remove);
            }
        }
        self.follow_names(&in_service);
        programmed
    }

    /// The assignments without the tasks that are known to have ended, or go down with this host.
    /// The other nodes are notified of this node's.
    fn in_service(&self) -> Assignments {
        let is_ending = |task: &LocalTask| self.shutdown.is_some() || is_finished(task);
        let own = self.local.iter().filter(|(_, task)| is_ending(task));
        let own = own.map(|(id, _)| id);
        self.own_notification
            .send_replace(Notification::of(&self.assignments, own.clone()));
        let ended = own.chain(self.peer_notifications.ended());
        let mut set = withdraw(&self.assignments, ended);
        for node in self.host.ingress.lost.borrow().iter().flatten() {
            avoid(&mut set, node);
        }
        give_up(&mut set, &self.given_up.borrow());
        set
    }

    /// Passes the desired state on to the task's runner. A task without a runner gets one.
    fn set_desired_state(&mut self, task: Task) {
        if let Some(handle) = self.running.get(&task.id) {
            // While the host goes down, nothing starts and no stop is taken back.
            if self.shutdown.is_none() || task.desired_state >= TaskState::Shutdown {
                handle.set_desired_state(task.desired_state);
            }
            return;
        }
        if self.shutdown.is_none()
            && let Some(runner) = self.runner(task)
        {
            swarm_loops::spawn("task", runner.run());
        }
    }

    fn send_event(&self, event: AgentEvent) {
        if let Some(session) = &self.session
            && session.send(event).is_err()
        {
            // The session has ended. The next one starts with a report of all tasks.
            debug!("report kept for the next session");
        }
    }

    /// Looks for containers that belong to no task, unless the last sweep still runs.
    fn start_sweep(&mut self) {
        let in_progress = self
            .sweep
            .as_ref()
            .is_some_and(|sweep| !sweep.is_finished());
        if self.assigned && !self.awaits_disk && !in_progress {
            let sweep = sweep::run(Arc::clone(&self.host.executor), self.reports.clone());
            self.sweep = Some(AbortOnDropHandle::new(swarm_loops::spawn("sweep", sweep)));
        }
    }

    /// Chooses the containers that are to end, and removes the namespaces that no task uses.
    async fn strays(&mut self, found: &[Container]) -> Vec<sweep::Stray> {
        // Without a runner: an earlier agent was killed after the assignment had been taken back
        // and before the task was forgotten.
        let running = &self.running;
        self.local.retain(|id, _| running.contains_key(id));
        let (network, known) = (&self.host.network, |name: &str| {
            self.local.contains_key(name)
        });
        let is_stale = |owner: &Owner| matches!(owner, Owner::Task(_)) && !known(owner.name());
        network.addresses().retain(|owner| !is_stale(owner));
        network.pools().retain(|owner, _| !is_stale(owner));
        for problem in network.remove_unused_namespaces(known).await {
            warn!(problem, "cannot remove the namespace of a removed task");
        }
        sweep::strays(found, &self.local)
    }
}

/// Whether a task serves no more: it has ended, or it is unhealthy and has its grace period.
fn is_finished(task: &LocalTask) -> bool {
    let container = task.status.container.as_ref();
    task.status.state.is_terminal() || container.is_some_and(|container| container.unhealthy)
}

/// What a file held; `None` if it cannot be read.
fn readable<T>(read: Result<T, StateError>, what: &str) -> Option<T> {
    read.inspect_err(|problem| error!(error = %problem, "cannot read {what}"))
        .ok()
}
