//! A simulated cluster for this crate's tests.

use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    assignments::Activity,
    error::ControlError,
    id::{NetworkId, NodeId, ServiceId, TaskId},
    store::{Capacity, Change, Object, Store, Transaction},
    time::Timestamp,
    types::{
        Availability, CertificateIssuer, ClusterSpec, Condition, ConditionKind, Culprit, FileKind,
        FileReference, Node, NodeState, Role, Service, ServiceSpec, Task, TaskState, TaskStatus,
        Version,
    },
};

use crate::{
    control::{self, InitRequest, NewNode},
    fixtures::id,
    fixtures::{SeededRandom, at, file_spec, network_spec, node},
    leader::{Decided, Leader, Report, SessionId},
};

/// The state that agents report next for a task that is wanted.
pub(crate) type Conduct = fn(&Task, Timestamp) -> TaskState;

/// Everything works at once.
pub(crate) fn healthy(task: &Task, _now: Timestamp) -> TaskState {
    task.desired_state
}

/// The tasks of an image whose tag begins with `bad` are prepared, and fail at their start.
pub(crate) fn bad_images_fail(task: &Task, _now: Timestamp) -> TaskState {
    let is_bad = task.spec.container.image.contains(":bad");
    if is_bad && task.desired_state >= TaskState::Running {
        TaskState::Failed
    } else {
        task.desired_state
    }
}

/// A store, its leader and simulated agents. Time passes and messages arrive only when a test calls
/// a method for it.
pub(crate) struct Cluster {
    pub(crate) store: Store,
    pub(crate) leader: Leader,
    pub(crate) now: Timestamp,
    /// Grows with `now`, except when the clock is [set](Self::set_clock).
    pub(crate) uptime: Duration,
    pub(crate) rng: SeededRandom,
    /// Transactions that were applied: what the real leader writes to Raft.
    pub(crate) commits: u64,
    /// Tasks that were made, forgotten ones included.
    pub(crate) tasks_made: u64,
    /// How tasks fare on their nodes.
    pub(crate) conduct: Conduct,
    /// Nodes whose agents do not respond.
    pub(crate) silent: Vec<NodeId>,
    /// Nodes whose hosts reply to probes although their agents are silent.
    pub(crate) stalled: Vec<NodeId>,
    /// Nodes on which every start fails, with the culprit that their agents name.
    pub(crate) broken: Vec<(NodeId, Culprit)>,
    /// Nodes whose kernels are not programmed.
    pub(crate) stuck: Vec<NodeId>,
    /// Nodes that report every service that may sleep as in use.
    pub(crate) busy: Vec<NodeId>,
    /// The author of the next requests.
    pub(crate) author: &'static str,
    /// Whether tasks run on after the managers have told them to stop.
    pub(crate) ignores_stops: bool,
    /// Whether the leader examines all slots of a service in every step.
    pub(crate) is_forgetful: bool,
}

impl Cluster {
    /// A cluster of ready nodes; the first is the manager.
    pub(crate) fn new(nodes: &[&str]) -> Self {
        let mut rng = SeededRandom::new(42);
        let mut cluster = Self {
            store: Store::new(),
            leader: Leader::new(Duration::ZERO, None),
            now: at(0),
            uptime: Duration::ZERO,
            rng: SeededRandom::new(7),
            commits: 0,
            tasks_made: 0,
            conduct: healthy,
            silent: Vec::new(),
            stalled: Vec::new(),
            stuck: Vec::new(),
            busy: Vec::new(),
            broken: Vec::new(),
            author: "admin",
            ignores_stops: false,
            is_forgetful: false,
        };
        let first = nodes.first().copied().unwrap_or("n1");
        let request = init_request(first);
        cluster.commit(control::bootstrap(request, at(0), &mut rng).unwrap());
        for name in nodes.iter().skip(1) {
            let new = new_node(name, Role::Worker);
            let transaction = control::add_node(&cluster.store, new, at(0)).unwrap();
            cluster.commit(transaction);
        }
        for name in nodes {
            cluster.register(name);
        }
        cluster.settle();
        cluster
    }

    pub(crate) fn commit(&mut self, transaction: Transaction) {
        if !transaction.is_empty() {
            self.commits += 1;
            self.tasks_made += made(&transaction);
            // Every commit has a time of its own, so that tasks are ordered by age.
            self.now = self.now + Duration::from_micros(1);
            self.store.apply(self.commits, transaction).unwrap();
        }
    }

    /// An agent opens a session.
    pub(crate) fn register(&mut self, name: &str) {
        self.register_through(name, None);
    }

    /// An agent opens a session that this manager forwards to the leader.
    pub(crate) fn register_through(&mut self, name: &str, relay: Option<&str>) {
        let description = node(name).description.unwrap();
        let (id, session) = (id::<NodeId>(name), SessionId(name.to_string()));
        // Each node needs an address of its own, outside the pools of overlay networks.
        let [second, third, last, ..] =
            swarm_model::hash::of_bytes(&[name.as_bytes()]).to_be_bytes();
        let addr = Some(core::net::IpAddr::from([100, second, third, last]));
        self.silent.retain(|silent| *silent != id);
        let report = Report::Registered {
            session,
            description,
            addr,
            data_path_addr: addr,
            relay: relay.map(crate::fixtures::id),
        };
        self.send_report(&id, &report);
    }

    /// What the leader decides on one report of an agent.
    pub(crate) fn decide(&self, node: &NodeId, report: &Report) -> Decided {
        let reports = [(node, report)].into_iter();
        self.leader.decide_reports(&self.store, reports, self.now)
    }

    /// An agent reports.
    pub(crate) fn send_report(&mut self, node: &NodeId, report: &Report) {
        let decided = self.decide(node, report);
        assert_eq!(decided.outcomes, [Ok(())], "{report:?}");
        self.commit(decided.transaction);
        self.leader
            .open_sessions(&self.store, decided.sessions, self.uptime);
    }

    /// The leader's next transaction, which is not committed.
    pub(crate) fn propose(&mut self) -> Option<Transaction> {
        if self.is_forgetful {
            self.leader.tracker.clear();
        }
        let (store, now, uptime) = (&self.store, self.now, self.uptime);
        self.leader
            .step(store, now, uptime, &mut self.rng)
            .transaction
    }

    /// Gives the leader's transactions another size.
    pub(crate) fn set_capacity(&mut self, capacity: Capacity) {
        self.leader = core::mem::take(&mut self.leader).with_capacity(capacity);
    }

    /// Lets the leader decide until it has nothing to write.
    pub(crate) fn settle(&mut self) {
        for _ in 0..1000 {
            let Some(transaction) = self.propose() else {
                return;
            };
            assert!(transaction.changes.len() < Capacity::default().objects + 10);
            self.commit(transaction);
        }
        panic!("the leader never comes to rest");
    }

    /// Lets agents report on their tasks, and the leader react, until nothing changes any more.
    pub(crate) fn run(&mut self) {
        self.settle();
        for _ in 0..100 {
            let before = self.commits;
            let nodes: Vec<NodeId> = self.store.nodes().map(|node| node.id.clone()).collect();
            for node in &nodes {
                if self.silent.contains(node) {
                    continue;
                }
                let session = SessionId(name_of(node));
                self.leader
                    .heartbeat(&self.store, node, &session, self.uptime);
                let tasks = self.store.tasks_of_node(node);
                let reports: Vec<_> = tasks.filter_map(|task| self.obey(task)).collect();
                self.send_report(node, &Report::Tasks(reports));
                if !self.stuck.contains(node) {
                    self.leader.programmed(node, self.store.index());
                    self.report_use(node, None);
                }
            }
            self.settle();
            for node in self.leader.take_host_probes().into_keys() {
                if self.stalled.contains(&node) {
                    self.leader.host_replied(&node, self.uptime);
                }
            }
            if self.commits == before {
                return;
            }
        }
        panic!("the cluster never comes to rest");
    }

    /// An agent reports on the services that may sleep, perhaps with a client that waits for them.
    pub(crate) fn report_use(&mut self, node: &NodeId, client: Option<&str>) {
        let reports = self.store.services().filter_map(|service| {
            Some(Activity {
                service: service.id.clone(),
                serial: service.sleep.as_ref()?.serial,
                is_active: self.busy.contains(node),
                client: client.map(String::from),
                ports: [80, 9100].into(),
            })
        });
        (self.leader).note_activities(&self.store, node, reports.collect(), self.uptime);
    }

    /// What the task's agent reports next.
    fn obey(&self, task: &Task) -> Option<(TaskId, TaskStatus)> {
        let state = task.status.state;
        if state.is_terminal() || state < TaskState::Assigned {
            return None;
        }
        let next = if task.is_wanted() {
            (self.conduct)(task, self.now)
        } else if self.ignores_stops {
            state
        } else {
            TaskState::Shutdown
        };
        let mut status = TaskStatus {
            timestamp: self.now,
            state: next,
            ..TaskStatus::default()
        };
        let broken = self.broken.iter().find(|it| it.0 == task.node);
        if let Some((_, culprit)) =
            broken.filter(|_| task.is_wanted() && next >= TaskState::Running)
        {
            // The node's clock is far behind.
            (status.state, status.timestamp) = (TaskState::Failed, Timestamp(1));
            status.set_conditions([
                Condition::new(ConditionKind::StartFailed, "no start").caused_by(*culprit)
            ]);
        }
        (next > state).then(|| (task.id.clone(), status))
    }

    /// Another manager leads from now on, and every agent opens a session with it.
    pub(crate) fn change_leader(&mut self) {
        self.leader = Leader::new(self.uptime, None);
        let nodes: Vec<NodeId> = self.store.nodes().map(|node| node.id.clone()).collect();
        for node in nodes {
            self.register(&name_of(&node));
        }
    }

    /// Lets time pass, in steps that are short enough for every heartbeat.
    pub(crate) fn pass(&mut self, duration: Duration) {
        let until = self.now + duration;
        while self.now < until {
            self.now = self.now + Duration::from_millis(500);
            self.uptime += Duration::from_millis(500);
            self.run();
        }
    }

    /// Sets the leader's clock forward or back.
    pub(crate) fn set_clock(&mut self, seconds: i64) {
        self.now = Timestamp(
            self.now
                .0
                .checked_add_signed(seconds * 1_000_000_000)
                .unwrap(),
        );
    }

    /// A task reports that it ended.
    pub(crate) fn report(&mut self, task: &TaskId, state: TaskState, err: &str) {
        let node = self.store.task(task).unwrap().node.clone();
        let status = TaskStatus {
            timestamp: self.now,
            state,
            err: err.to_string(),
            ..TaskStatus::default()
        };
        self.send_report(&node, &Report::Tasks([(task.clone(), status)].into()));
    }

    pub(crate) fn create(&mut self, spec: ServiceSpec) -> Result<ServiceId, ControlError> {
        let (id, transaction) =
            control::create_service(&self.store, spec, self.now, &mut self.rng)?;
        self.request(transaction);
        Ok(id)
    }

    /// Commits a user's transaction as a manager does, and lets the leader react.
    pub(crate) fn request(&mut self, transaction: Transaction) {
        let transaction = control::record_releases(&self.store, transaction.by(self.author));
        self.commit(transaction);
        self.settle();
    }

    pub(crate) fn update(&mut self, id: &ServiceId, change: impl FnOnce(&mut ServiceSpec)) {
        self.try_update(id, change).unwrap();
    }

    pub(crate) fn try_update(
        &mut self,
        id: &ServiceId,
        change: impl FnOnce(&mut ServiceSpec),
    ) -> Result<(), ControlError> {
        let service = self.store.service(id).unwrap();
        let (version, mut spec) = (service.meta.version, service.spec.clone());
        change(&mut spec);
        let transaction =
            control::update_service(&self.store, id, version, spec, false, self.author, self.now)?;
        self.request(transaction);
        Ok(())
    }

    /// `service rollback`.
    pub(crate) fn roll_back(&mut self, id: &ServiceId) {
        let service = self.service(id);
        let (version, spec) = (service.meta.version, service.spec.clone());
        let transaction =
            control::update_service(&self.store, id, version, spec, true, self.author, self.now);
        self.request(transaction.unwrap());
    }

    /// The images of the running tasks that are wanted, sorted.
    pub(crate) fn images(&self, id: &ServiceId) -> Vec<&str> {
        let running = self.running(id).into_iter();
        let mut images: Vec<&str> = running.map(|task| &*task.spec.container.image).collect();
        images.sort_unstable();
        images
    }

    pub(crate) fn create_network(&mut self, name: &str) -> NetworkId {
        let spec = network_spec(name);
        let (id, transaction) =
            control::create_network(&self.store, spec, self.now, &mut self.rng).unwrap();
        self.commit(transaction);
        self.settle();
        id
    }

    pub(crate) fn create_file(&mut self, kind: FileKind, name: &str) -> FileReference {
        let (store, now) = (&self.store, self.now);
        let made = control::create_file(store, kind, file_spec(name), now, &mut self.rng);
        let (file, transaction) = made.unwrap();
        self.commit(transaction);
        FileReference {
            file,
            name: name.to_string(),
            target: name.to_string(),
            ..FileReference::default()
        }
    }

    pub(crate) fn edit_node(&mut self, name: &str, edit: impl FnOnce(&mut Node)) {
        let mut node = self.store.node(&id::<NodeId>(name)).unwrap().clone();
        edit(&mut node);
        let version = node.meta.version;
        self.commit(Transaction::new(self.now).put(Object::Node(node), version));
        self.settle();
    }

    pub(crate) fn node_state(&self, name: &str) -> NodeState {
        self.store.node(&id::<NodeId>(name)).unwrap().status.state
    }

    pub(crate) fn service(&self, id: &ServiceId) -> &Service {
        self.store.service(id).unwrap()
    }

    /// The tasks of a service by slot and age, one line each:
    /// `slot node observed/desired specification [flags]`.
    pub(crate) fn table(&self, service: &ServiceId) -> Vec<String> {
        let mut tasks: Vec<&Task> = self.store.tasks_of_service(service).collect();
        tasks.sort_by_key(|task| (task.slot, task.spec_version, task.meta.created_at));
        tasks.into_iter().map(line).collect()
    }

    /// Running tasks that are wanted, by slot.
    pub(crate) fn running(&self, service: &ServiceId) -> Vec<&Task> {
        let mut tasks: Vec<&Task> = self
            .store
            .tasks_of_service(service)
            .filter(|task| task.is_wanted() && task.status.state == TaskState::Running)
            .collect();
        tasks.sort_by_key(|task| (task.slot, task.node.clone()));
        tasks
    }
}

pub(crate) fn init_request(first: &str) -> InitRequest {
    InitRequest {
        spec: ClusterSpec::default(),
        default_address_pools: Vec::new(),
        subnet_size: 24,
        data_path_port: 4789,
        root_cert_pem: String::from("certificate"),
        root_key_pem: String::from("key"),
        root_cert_digest: "ab".repeat(32),
        root_issuer: CertificateIssuer::default(),
        node: new_node(first, Role::Manager),
    }
}

pub(crate) fn new_node(name: &str, role: Role) -> NewNode {
    NewNode {
        id: id(name),
        role,
        availability: Availability::Active,
        addr: None,
        manager: (role == Role::Manager).then(|| (1, "192.0.2.1:2377".parse().unwrap())),
    }
}

pub(crate) fn name_of(node: &NodeId) -> String {
    node.as_str().trim_end_matches('0').to_string()
}

fn line(task: &Task) -> String {
    let node = if task.node.is_empty() {
        String::from("-")
    } else {
        name_of(&task.node)
    };
    let (state, desired) = (task.status.state.name(), task.desired_state.name());
    let draining = if task.draining { " draining" } else { "" };
    let version = task.spec_version;
    format!(
        "{} {node} {state}/{desired} v{version}{draining}",
        task.slot
    )
}

fn made(transaction: &Transaction) -> u64 {
    let changes = transaction.changes.iter();
    let made = changes.filter(|change| {
        matches!(
            change,
            Change::Put {
                object: Object::Task(_),
                expect: Some(Version(0))
            }
        )
    });
    u64::try_from(made.count()).unwrap()
}
