//! A simulated cluster: its hosts, and what runs on them. `manager`, `state_machine`, `transport`
//! and `requests` are the manager's side; `session`, `worker`, `volumes`, `ingress` and
//! `supervisor` are the agent's.

mod image_volume;
pub(crate) mod ingress;
pub(crate) mod manager;
pub(crate) mod operator_requests;
pub(crate) mod reachability;
pub(crate) mod requests;
mod sabotage;
pub(crate) mod scheduling_requests;
pub(crate) mod session;
pub(crate) mod sickness;
mod sleep;
pub(crate) mod state_machine;
pub(crate) mod supervisor;
pub(crate) mod transport;
pub(crate) mod volumes;
pub(crate) mod worker;

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use swarm_model::{
    id::{NodeId, TaskId},
    time::Timestamp,
    types::{Role, Task, TaskState},
};

use crate::{
    cluster::{manager::Process, volumes::Volumes, worker::Worker},
    env::{Env, Rng, clock, elapsed, lock, sleep},
    invariants::{history::SharedHistory, reachable_nodes_stay_up::Reach},
    network::{HostId, Network},
    raft_types::{Member, RaftId},
    storage::disk::Disk,
};

/// A host's clock differs from the true time by up to this many milliseconds.
const SKEW_MS: u64 = 1500;
/// A dead manager is started again after this many milliseconds.
const RESTART_MS: (u64, u64) = (50, 1500);

/// The latest state of a host's node that its agent has received.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DesiredRole {
    pub(crate) role: Role,
    /// The member it is, as the node object says.
    pub(crate) member: Option<RaftId>,
}

/// One host: an agent, a worker, perhaps a manager.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) id: HostId,
    pub(crate) node_id: NodeId,
    pub(crate) disk: Arc<Disk>,
    pub(crate) worker: Mutex<Worker>,
    pub(crate) desired_role: Mutex<Option<DesiredRole>>,
    /// The latest store index that its agent has received.
    pub(crate) received: Mutex<u64>,
    /// The time at which its agent has last sent a heartbeat.
    pub(crate) last_heartbeat: Mutex<Duration>,
    /// The member this host's manager is; written to disk by init and join.
    pub(crate) member: Mutex<Option<RaftId>>,
    process: Mutex<Option<Arc<Process>>>,
    starts_at: Mutex<Duration>,
    powered: AtomicBool,
    /// When it was last switched off, which stands for its boot's identifier.
    booted: Mutex<Duration>,
    /// The agent is dead until then. Its containers go on.
    agent_starts_at: Mutex<Duration>,
    /// The manager is suspended until then.
    thaws_at: Mutex<Duration>,
    /// How far the clock is off, in nanoseconds: at the beginning, and now.
    skew: i64,
    clock: AtomicI64,
    /// How far all clocks of the cluster were set forward together, in nanoseconds.
    leap: AtomicI64,
}

impl Host {
    fn new(env: &Arc<Env>, id: HostId) -> Self {
        let skew = env.below(2 * SKEW_MS);
        let skew = i64::try_from(skew).unwrap_or(0) - i64::try_from(SKEW_MS).unwrap_or(0);
        let skew = skew * 1_000_000;
        let node_id = NodeId::random(&mut Rng(env));
        let volumes = Volumes::new(Arc::clone(env), id, node_id.clone());
        Self {
            id,
            node_id,
            disk: Disk::new(Arc::clone(env)),
            worker: Mutex::new(Worker::new(volumes)),
            desired_role: Mutex::default(),
            received: Mutex::default(),
            last_heartbeat: Mutex::default(),
            member: Mutex::default(),
            process: Mutex::default(),
            starts_at: Mutex::default(),
            powered: AtomicBool::new(true),
            booted: Mutex::default(),
            agent_starts_at: Mutex::default(),
            thaws_at: Mutex::default(),
            skew,
            clock: AtomicI64::new(skew),
            leap: AtomicI64::new(0),
        }
    }

    /// The host's clock.
    pub(crate) fn now(&self) -> Timestamp {
        clock(self.clock.load(Ordering::Relaxed) + self.leap.load(Ordering::Relaxed))
    }

    /// Sets the clock forward or back, compared with what it showed at the beginning.
    pub(crate) fn set_clock(&self, milliseconds: i64) {
        let clock = self.skew + milliseconds * 1_000_000;
        self.clock.store(clock, Ordering::Relaxed);
    }

    /// Whether the host's agent runs.
    pub(crate) fn has_agent(&self) -> bool {
        self.is_powered() && *lock(&self.agent_starts_at) <= elapsed()
    }

    /// Ends the agent for a while.
    pub(crate) fn kill_agent(&self, lasts: Duration) {
        *lock(&self.agent_starts_at) = elapsed() + lasts;
    }

    /// Suspends the manager for a while: messages to it and from it wait.
    pub(crate) fn freeze(&self, lasts: Duration) {
        *lock(&self.thaws_at) = elapsed() + lasts;
    }

    pub(crate) fn is_frozen(&self) -> bool {
        *lock(&self.thaws_at) > elapsed()
    }

    /// Returns when the manager is not suspended.
    pub(crate) async fn thawed(&self) {
        while self.is_frozen() {
            let rest = lock(&self.thaws_at).saturating_sub(elapsed());
            sleep(rest).await;
        }
    }

    pub(crate) fn addr(&self) -> IpAddr {
        let last = u8::try_from(self.id + 1).unwrap_or(u8::MAX);
        IpAddr::from([192, 0, 2, last])
    }

    pub(crate) fn manager_addr(&self) -> SocketAddr {
        SocketAddr::new(self.addr(), 2377)
    }

    pub(crate) fn as_member(&self) -> Member {
        Member {
            node_id: self.node_id.to_string(),
            addr: self.manager_addr().to_string(),
        }
    }

    pub(crate) fn is_powered(&self) -> bool {
        self.powered.load(Ordering::Relaxed)
    }
}

/// Everything in one simulation.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) env: Arc<Env>,
    pub(crate) network: Network,
    pub(crate) history: Arc<SharedHistory>,
    pub(crate) hosts: Vec<Host>,
    /// Whether faults happen and clients write.
    pub(crate) chaos: AtomicBool,
    /// Which nodes can reach the leader.
    pub(crate) reach: Arc<Mutex<Reach>>,
}

impl Cluster {
    pub(crate) fn new(env: Arc<Env>, hosts: usize) -> Arc<Self> {
        let reach = Arc::default();
        Arc::new(Self {
            network: Network::new(Arc::clone(&env)),
            history: SharedHistory::new(Arc::clone(&env), Arc::clone(&reach)),
            reach,
            hosts: (0..hosts).map(|id| Host::new(&env, id)).collect(),
            chaos: AtomicBool::new(false),
            env,
        })
    }

    pub(crate) fn host(&self, id: HostId) -> &Host {
        &self.hosts[id]
    }

    /// Where a member is.
    pub(crate) fn host_at(&self, member: &Member) -> Option<HostId> {
        let addr = member.addr.parse().ok()?;
        let host = self.hosts.iter().find(|host| host.manager_addr() == addr);
        host.map(|host| host.id)
    }

    pub(crate) fn host_of(&self, node: &NodeId) -> Option<&Host> {
        self.hosts.iter().find(|host| host.node_id == *node)
    }

    /// The manager that runs on a host.
    pub(crate) fn process(&self, host: HostId) -> Option<Arc<Process>> {
        let process = lock(&self.host(host).process).clone();
        process.filter(|process| process.is_alive())
    }

    /// The last manager process of a host, running or not.
    pub(crate) fn dead_process(&self, host: HostId) -> Option<Arc<Process>> {
        let mut process = lock(&self.host(host).process);
        process.take_if(|process| !process.is_alive())
    }

    pub(crate) fn set_process(&self, host: HostId, process: Option<Arc<Process>>) {
        *lock(&self.host(host).process) = process;
    }

    /// Hosts with a manager, including those whose manager is down.
    pub(crate) fn managers(&self) -> Vec<HostId> {
        let hosts = self.hosts.iter();
        hosts
            .filter(|host| lock(&host.member).is_some())
            .map(|host| host.id)
            .collect()
    }

    /// The manager that says it leads, if there is one.
    pub(crate) fn leader(&self) -> Option<Arc<Process>> {
        let processes = self.hosts.iter().filter_map(|host| self.process(host.id));
        processes
            .max_by_key(|process| process.leads())
            .filter(|process| process.leads().is_some())
    }

    /// The manager process dies; what was not synced may be lost.
    pub(crate) fn kill(&self, host: HostId) {
        let pause = self.env.millis(RESTART_MS.0, RESTART_MS.1);
        self.kill_for(host, pause);
    }

    /// Delays the restart of a manager that has died by itself.
    pub(crate) fn pause(&self, host: HostId) {
        let pause = self.env.millis(RESTART_MS.0, RESTART_MS.1);
        let mut starts_at = lock(&self.host(host).starts_at);
        *starts_at = (*starts_at).max(elapsed() + pause);
    }

    pub(crate) fn kill_for(&self, host: HostId, pause: Duration) {
        self.host(host).disk.crash();
        *lock(&self.host(host).starts_at) = elapsed() + pause;
    }

    /// Switches a host off, which ends everything that runs there, or on.
    pub(crate) fn power(&self, host: HostId, on: bool) {
        let host = self.host(host);
        host.powered.store(on, Ordering::Relaxed);
        if !on {
            *lock(&host.booted) = elapsed();
            host.disk.crash();
            lock(&host.worker).power_loss(host.now());
        }
    }

    /// Sets all clocks forward to a time. Each stays as far off as it is.
    pub(crate) fn leap_to(&self, time: Timestamp) {
        self.env.trace(format_args!("all clocks leap to {time}"));
        let leap = i64::try_from(time.since(clock(0)).as_nanos()).unwrap_or(0);
        for host in &self.hosts {
            host.leap.store(leap, Ordering::Relaxed);
        }
    }

    /// Sets all clocks forward.
    pub(crate) fn leap(&self, by: Duration) {
        self.env.trace(format_args!("all clocks leap by {by:?}"));
        let by = i64::try_from(by.as_nanos()).unwrap_or(0);
        for host in &self.hosts {
            host.leap.fetch_add(by, Ordering::Relaxed);
        }
    }

    /// Whether a manager that is not running may be started.
    pub(crate) fn may_start(&self, host: HostId) -> bool {
        let host = self.host(host);
        host.is_powered() && *lock(&host.starts_at) <= elapsed()
    }

    /// Breaks the reference cycle between the cluster and its processes, so that both are freed.
    pub(crate) fn break_cycles(&self) {
        for host in &self.hosts {
            lock(&host.process).take();
        }
    }

    pub(crate) fn is_chaos(&self) -> bool {
        self.chaos.load(Ordering::Relaxed)
    }

    /// The tasks whose containers run, on all hosts.
    pub(crate) fn containers(&self) -> Vec<Task> {
        let mut tasks = Vec::new();
        for host in &self.hosts {
            tasks.extend(lock(&host.worker).running_tasks().cloned());
        }
        tasks
    }

    /// A host with a container of the service.
    pub(crate) fn host_running(&self, service: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| {
            let worker = lock(&host.worker);
            (worker.running_tasks()).any(|task| task.service_annotations.name == service)
        })
    }

    /// Whether the host reaches no other.
    pub(crate) fn is_isolated(&self, host: HostId) -> bool {
        (0..self.hosts.len()).all(|other| other == host || !self.network.is_open(host, other))
    }

    /// Tasks that run on a node, whatever the managers believe.
    pub(crate) fn runs(&self, node: &NodeId) -> BTreeSet<TaskId> {
        let host = self.host_of(node);
        host.map_or_default(|host| lock(&host.worker).in_state(TaskState::Running))
    }
}
