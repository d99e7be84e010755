//! A host's volumes. The decisions are those of the agent's own [`Keeper`]; this is the shell around
//! it. `jobs` carries out its jobs on the simulated disk, and `passes` those that cross the network.
//! `containers` has the tasks that write, and `backups` the calls of off-site backups.

pub(crate) mod backups;
mod containers;
mod jobs;
mod passes;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use swarm_agent_core::volumes::{
    Stamp,
    keeper::{
        Admission, Command, CopyError, Destination, Event, FreezePurpose, Frozen, Job, JobId,
        Keeper, RequestId,
    },
    standby,
};
use swarm_model::{
    assignments::{self, Assignments, VolumeInfo},
    id::{NodeId, TaskId},
    time::Timestamp,
    types::{Generation, Snapshot, Volume},
    volumes::{VolumeFact, VolumeReport},
};

use self::passes::{Fetch, Stream};
use crate::{
    cluster::Cluster,
    env::{Env, elapsed, lock, sleep, spawn},
    invariants::history::History,
    network::HostId,
    storage::volumes::{VolumeDisk, Writes},
};

const TICK: Duration = Duration::from_millis(100);
/// Chance per tick, in thousandths, that the kernel syncs the disk: about every 30 seconds.
const WRITE_BACK: u64 = 3;
/// Chance per tick, in thousandths, that an earlier message arrives again while faults happen.
const LATE: u64 = 250;

/// The invariants of a scenario about the disks of all hosts.
pub(crate) type Check = fn(&mut History, &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String>;

/// The memory of one agent's process.
#[derive(Debug)]
struct Agent {
    keeper: Keeper,
    /// The jobs that wait for the disk, with the earliest time for each.
    jobs: VecDeque<(JobId, Job, Duration)>,
    /// The passes that cross the network, and are not cancelled.
    fetching: BTreeSet<JobId>,
    /// The passes whose cancellation the keeper has yet to learn.
    cancelled: Vec<JobId>,
    /// The volumes whose next change is reported, with their fingerprints at the last survey.
    watched: BTreeMap<String, u64>,
    /// The destination and the number of each last live pass.
    live_passes: BTreeMap<(FreezePurpose, String), (Destination, u64)>,
    /// The snapshots of the last freezes.
    snapshots: BTreeMap<(FreezePurpose, String), (Frozen, Stream)>,
    /// The streams that [`swarm_agent_core::volumes::keeper::Action::Send`] has written.
    streams: BTreeMap<RequestId, (Option<Frozen>, Stream)>,
    /// The replies that their callers have yet to take.
    admitted: BTreeMap<RequestId, Admission>,
    sent: BTreeMap<RequestId, Result<(), CopyError>>,
    copied: BTreeMap<RequestId, Result<Vec<Snapshot>, CopyError>>,
    /// The requests of the tasks that are being admitted.
    admissions: BTreeMap<TaskId, Vec<RequestId>>,
    /// The seals that a planted bug has acknowledged before they are written.
    late_seals: BTreeMap<String, Stamp>,
    /// The passes whose cancellation a planted bug has dropped.
    uncancelled: Vec<(Fetch, Stream)>,
}

/// The volumes of a host.
#[derive(Debug)]
pub(crate) struct Volumes {
    env: Arc<Env>,
    host: HostId,
    node: NodeId,
    pub(crate) disk: VolumeDisk,
    /// The stored assignments.
    records: Vec<VolumeInfo>,
    /// The tasks that the managers want to run here.
    wanted: BTreeSet<TaskId>,
    agent: Agent,
    /// Counts the agents, so that none takes what was meant for an earlier one.
    incarnation: u64,
    /// Whether the agent has read the stored assignments.
    is_started: bool,
    /// Counts the requests to the keeper: for passes, admissions and backups.
    pub(crate) requests: u64,
    /// Whether containers still change the volumes that are seldom written to.
    pub(crate) has_quiet_writes: bool,
    /// The host's clock at the last tick.
    clock: Timestamp,
    /// Not reported to a manager yet.
    outbox: Vec<VolumeReport>,
    /// The last report by which this host has ended a phase of each volume's move.
    late_reports: BTreeMap<(String, bool), VolumeReport>,
    /// The passes that are to begin.
    fetches: Vec<Fetch>,
    /// The states that freezes have taken since the last tick.
    freezes: Vec<(String, Writes)>,
}

impl Agent {
    fn new(host: HostId, node: NodeId) -> Self {
        Self {
            keeper: Keeper::new(node, format!("host{host}")),
            jobs: VecDeque::new(),
            fetching: BTreeSet::new(),
            cancelled: Vec::new(),
            watched: BTreeMap::new(),
            live_passes: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            streams: BTreeMap::new(),
            admitted: BTreeMap::new(),
            sent: BTreeMap::new(),
            copied: BTreeMap::new(),
            admissions: BTreeMap::new(),
            late_seals: BTreeMap::new(),
            uncancelled: Vec::new(),
        }
    }
}

impl Volumes {
    pub(crate) fn new(env: Arc<Env>, host: HostId, node: NodeId) -> Self {
        Self {
            env,
            host,
            agent: Agent::new(host, node.clone()),
            node,
            disk: VolumeDisk::default(),
            records: Vec::new(),
            wanted: BTreeSet::new(),
            incarnation: 0,
            is_started: false,
            requests: 0,
            has_quiet_writes: true,
            clock: Timestamp::default(),
            outbox: Vec::new(),
            late_reports: BTreeMap::new(),
            fetches: Vec::new(),
            freezes: Vec::new(),
        }
    }

    /// Takes the assigned records.
    pub(crate) fn follow(&mut self, assignments: &Assignments) {
        let tasks = assignments::tasks(assignments);
        let wanted = tasks.filter(|task| task.is_wanted() && !task.draining);
        self.wanted = wanted.map(|task| task.id.clone()).collect();

        if !self.records.iter().eq(assignments::volumes(assignments)) {
            self.records = assignments::volumes(assignments).cloned().collect();
            self.step(Event::Assigned(self.records.clone()));
        }
    }

    /// Begins a session, in which every fact is reported again.
    pub(crate) fn connected(&mut self) {
        self.outbox.clear();
        self.step(Event::SessionOpened);
    }

    /// The reports for the managers.
    pub(crate) fn take_reports(&mut self) -> Vec<VolumeReport> {
        std::mem::take(&mut self.outbox)
    }

    pub(crate) fn power_loss(&mut self) {
        self.disk.power_loss();
        self.end_agent();
    }

    pub(crate) fn good_copy(&self, name: &str) -> Option<Generation> {
        standby::good_copy(name, |name| self.disk.slots(name))
    }

    fn assigned(&self, name: &str) -> Option<&Volume> {
        let mut volumes = self.records.iter().map(|info| &info.volume);
        volumes.find(|volume| volume.name == name)
    }

    /// Loses what the agent has only in memory.
    fn end_agent(&mut self) {
        if std::mem::take(&mut self.is_started) {
            self.agent = Agent::new(self.host, self.node.clone());
            self.incarnation += 1;
            self.outbox.clear();
            self.fetches.clear();
        }
    }

    /// Lets a new agent read its stored assignments and its disk.
    fn start_agent(&mut self) {
        if !std::mem::replace(&mut self.is_started, true) {
            self.step(Event::Assigned(self.records.clone()));
            self.step(Event::LeftoversFound(self.disk.leftovers()));
        }
    }

    fn next_request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    /// Gives the keeper an event, and takes its commands.
    fn step(&mut self, event: Event) {
        self.start_agent();
        for command in self.agent.keeper.step(event, elapsed()) {
            match command {
                Command::Start(id, job) => self.start(id, job),
                Command::Cancel(id) => self.cancel(id),
                Command::Report(report) => self.report(report),
                Command::Admitted(id, admission) => drop(self.agent.admitted.insert(id, admission)),
                Command::Sent(id, result) => drop(self.agent.sent.insert(id, result)),
                Command::Copied(id, result) => drop(self.agent.copied.insert(id, result)),
                Command::BackupProgress(..) => {}
            }
        }
    }

    fn report(&mut self, report: VolumeReport) {
        self.trace(&report.name, format_args!("reports {:?}", report.fact));
        let is_synced = report.fact == VolumeFact::Synced;
        if is_synced || report.fact == VolumeFact::Sealed {
            let key = (report.name.clone(), is_synced);
            self.late_reports.insert(key, report.clone());
        }
        self.outbox.push(report);
    }

    /// Lets reports arrive again, long after their move may have ended.
    fn repeat_reports(&mut self) {
        let late = self.late_reports.values().filter(|_| self.env.chance(LATE));
        self.outbox.extend(late.cloned());
    }

    /// One tick of a living agent.
    fn tick(&mut self) {
        self.start_agent();
        self.let_planted_bugs_act();
        self.finish_cancelled();
        self.report_changes();

        let wake_at = self.agent.keeper.wake_at();
        if wake_at.is_some_and(|due| due <= elapsed()) {
            self.step(Event::Timer);
        }
        self.work();
    }

    fn trace(&self, name: &str, what: std::fmt::Arguments<'_>) {
        let host = self.host;
        (self.env).trace(format_args!("host {host} volume {name} {what}"));
    }
}

/// Runs the keepers and the containers of all hosts, and checks the disks after each round.
pub(crate) async fn run(cluster: Arc<Cluster>, check: Check) {
    loop {
        sleep(TICK).await;
        for host in cluster.hosts.iter().filter(|host| host.is_powered()) {
            let volumes = &mut lock(&host.worker).volumes;
            volumes.clock = host.now();
            volumes.write(|mount, write| {
                let history = &mut *lock(&cluster.history.inner);
                let writes = history.volume_writes.entry(mount.volume.clone());
                writes.or_default().insert(write);
                let ledger = &mut history.scheduling.promises.data;
                ledger.acknowledge(&history.store, mount, write);
            });
            if cluster.env.chance(WRITE_BACK) {
                volumes.disk.write_back();
            }
            if !host.has_agent() {
                volumes.end_agent();
                continue;
            }

            if cluster.is_chaos() {
                volumes.repeat_reports();
            }
            volumes.tick();
            for fetch in volumes.fetches.drain(..) {
                spawn(passes::fetch(Arc::clone(&cluster), host.id, fetch));
            }
        }

        for host in &cluster.hosts {
            let freezes = std::mem::take(&mut lock(&host.worker).volumes.freezes);
            let history = &mut *lock(&cluster.history.inner);
            for (name, writes) in freezes {
                history
                    .scheduling
                    .promises
                    .standby
                    .note_freeze(&name, &writes);
            }
        }
        with_disks(&cluster, |disks| {
            let history = &mut *lock(&cluster.history.inner);
            let verdict = check(history, disks);
            history.record_verdict(verdict);
        });
    }
}

/// Reads the disks of all hosts at one moment.
pub(crate) fn with_disks<T>(
    cluster: &Cluster,
    read: impl FnOnce(&BTreeMap<&NodeId, &VolumeDisk>) -> T,
) -> T {
    let workers: Vec<_> = cluster.hosts.iter().map(|it| lock(&it.worker)).collect();
    let disks = workers
        .iter()
        .map(|it| (&it.volumes.node, &it.volumes.disk));
    read(&disks.collect())
}
