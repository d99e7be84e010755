//! Two agents in one process, with a relay for a leader and a writer for a container.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use futures::{StreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use swarm_agent_core::volumes::{
    NodeStep, Stamp, User,
    keeper::{Action, CopyError, Job, Outcome},
};
use swarm_model::{
    agent_call::{CallFailure, VolumePass},
    assignments::VolumeInfo,
    id::NodeId,
    types::{Task, Volume, VolumeData},
    volumes::VolumeReport,
};
use tempfile::TempDir;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout_at},
};
use tokio_util::task::TaskTracker;

use crate::{
    Containers, Leader, VolumeDisk, VolumeKeeper, VolumeStore,
    jobs::{JobLink, Jobs},
};

pub(super) const HOME: usize = 0;
pub(super) const TARGET: usize = 1;
/// The time within which a scenario must end.
const DEADLINE: Duration = Duration::from_mins(1);
/// Larger than a chunk, so that a pass can break off within a file.
const ROW_BYTES: usize = 70_000;

/// The files of a directory by their names, with the byte that fills each. `None` for a torn one.
pub(super) type Rows = BTreeMap<String, Option<u8>>;

pub(super) fn rows(directory: &Path) -> Rows {
    let row = |entry: fs::DirEntry| {
        let bytes = fs::read(entry.path()).unwrap();
        let filler = bytes.first().copied();
        let whole = filler.filter(|filler| bytes == vec![*filler; ROW_BYTES]);
        (entry.file_name().into_string().unwrap(), whole)
    };
    fs::read_dir(directory)
        .unwrap()
        .flatten()
        .map(row)
        .collect()
}

pub(super) fn node_id(node: usize) -> NodeId {
    format!("{node:0>25}").parse().unwrap()
}

/// The n-th job of a kind for a volume on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Step {
    node: usize,
    volume: String,
    action: String,
    occurrence: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The job does nothing and fails. The agent restarts once it has dealt with that.
    Fails,
    /// The stream of a pass ends after its first chunk. The agent restarts likewise.
    BreaksOff,
    /// The agent is killed before it learns that the job is done.
    Killed,
}

impl Step {
    /// Whether only some runs have it. A busy machine takes more than two rounds of live passes.
    pub(super) const fn is_optional(&self) -> bool {
        self.occurrence > 2
    }

    pub(super) fn faults(&self) -> Vec<Fault> {
        let is_pull = self.action == "Pass" && self.node == TARGET;
        let of_pass = is_pull.then_some(Fault::BreaksOff);
        [Fault::Fails, Fault::Killed]
            .into_iter()
            .chain(of_pass)
            .collect()
    }
}

#[derive(Default)]
struct State {
    keepers: BTreeMap<usize, Arc<VolumeKeeper>>,
    reports: Vec<VolumeReport>,
    /// The data directories at the home, which the writer keeps equal.
    written: Vec<PathBuf>,
    writes: u8,
    rows: Rows,
    frozen_states: Vec<Rows>,
    steps: BTreeSet<Step>,
    planned: Option<(Step, Fault)>,
    /// The node that the fault has met, until it has restarted.
    struck: Option<usize>,
    breaks_next_pass: bool,
}

/// The jobs of both agents.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Activity {
    started: u64,
    running: u64,
    /// Whether an agent is killed, and has yet to restart.
    is_killed: bool,
}

/// Counts a job as running until it is dropped.
struct Counted(watch::Sender<Activity>);

impl Counted {
    fn new(activity: &watch::Sender<Activity>) -> Self {
        activity.send_modify(|activity| {
            activity.started += 1;
            activity.running += 1;
        });
        Self(activity.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.send_modify(|activity| activity.running -= 1);
    }
}

/// The parts that the agents share with the test.
#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    activity: watch::Sender<Activity>,
}

impl Shared {
    /// Adds a file to each volume, and changes one.
    fn write_row(&self) {
        let state = &mut *self.state.lock();
        state.writes += 1;
        for name in [format!("row-{}", state.writes), "latest".to_owned()] {
            for directory in &state.written {
                fs::write(directory.join(&name), vec![state.writes; ROW_BYTES]).unwrap();
            }
            state.rows.insert(name, Some(state.writes));
        }
    }

    /// Notes a job, and returns its fault.
    fn fault_of(&self, node: usize, job: &Job) -> Option<Fault> {
        let described = format!("{:?}", job.action);
        let mut step = Step {
            node,
            volume: job.volume.clone(),
            action: described
                .chars()
                .take_while(char::is_ascii_alphabetic)
                .collect(),
            occurrence: 0,
        };

        // Every change of a record brings these again, so their number depends on the order of jobs.
        let is_routine = matches!(
            job.action,
            Action::Read | Action::ReadSlots | Action::Tidy(_)
        );
        let state = &mut *self.state.lock();
        while !state.steps.insert(step.clone()) {
            if is_routine {
                return None;
            }
            step.occurrence += 1;
        }

        let (_, fault) = state
            .planned
            .as_ref()
            .filter(|(planned, _)| *planned == step)?;
        state.struck = Some(node);
        state.breaks_next_pass = *fault == Fault::BreaksOff;
        Some(*fault)
    }

    async fn perform(
        self: Arc<Self>,
        node: usize,
        (jobs, threads): (Arc<Jobs>, TaskTracker),
        job: Job,
        link: JobLink,
    ) -> Result<Outcome, CopyError> {
        let fault = self.fault_of(node, &job);
        if fault == Some(Fault::Fails) {
            return Err(CopyError::Node("a planted failure".to_owned()));
        }

        let result = threads.spawn(jobs.run(job, link)).await.unwrap();
        if fault == Some(Fault::Killed) {
            self.activity
                .send_modify(|activity| activity.is_killed = true);
            return std::future::pending().await;
        }
        result
    }
}

#[async_trait]
impl Containers for Shared {
    async fn users(&self, _: &str) -> Result<Vec<User>, CopyError> {
        Ok(Vec::new())
    }

    async fn pull_image(&self, _: &Task) -> Result<(), CopyError> {
        Ok(())
    }

    /// The writer writes just before the freeze, and just after it.
    fn while_frozen(
        &self,
        _: &[String],
        _: Duration,
        work: &mut dyn FnMut(),
    ) -> Result<Option<Duration>, CopyError> {
        self.write_row();
        let rows = self.state.lock().rows.clone();
        self.state.lock().frozen_states.push(rows);

        work();
        self.write_row();
        Ok(Some(Duration::from_millis(1)))
    }
}

#[async_trait]
impl Leader for Shared {
    async fn fetch(
        &self,
        pass: &VolumePass,
    ) -> Result<BoxStream<'static, Result<Vec<u8>, CallFailure>>, CallFailure> {
        let state = &mut *self.state.lock();
        let outgoing = state.keepers[&HOME].send_pass(pass.clone());
        let chunks = futures::stream::try_unfold(outgoing, |mut outgoing| async {
            let chunk = outgoing.next_chunk().await;
            let chunk = chunk.map_err(|error| CallFailure::Error(error.to_string()))?;
            Ok(chunk.map(|chunk| (chunk, outgoing)))
        });

        if std::mem::take(&mut state.breaks_next_pass) {
            let lost = futures::stream::iter([Err(CallFailure::NotConnected)]);
            return Ok(chunks.take(1).chain(lost).boxed());
        }
        Ok(chunks.boxed())
    }

    fn report(&self, report: VolumeReport) {
        self.state.lock().reports.push(report);
    }
}

/// The process of an agent.
struct Agent {
    driver: JoinHandle<()>,
    /// Its jobs, which end a little later than its loop.
    threads: TaskTracker,
}

pub(super) struct World {
    /// The leader's records, which [`Self::run`] assigns to both nodes.
    pub(super) records: Vec<Volume>,
    directories: [TempDir; 2],
    agents: BTreeMap<usize, Agent>,
    shared: Arc<Shared>,
    has_restarted: bool,
    began: Instant,
}

impl World {
    /// The volumes are at their home, with one row.
    pub(super) fn new(volumes: &[&str]) -> Self {
        // In memory, because a sync of the machine's disk would wait for all other tests.
        let directories = [HOME, TARGET].map(|_| tempfile::tempdir_in("/dev/shm").unwrap());
        let mut world = Self {
            records: Vec::new(),
            directories,
            agents: BTreeMap::new(),
            shared: Arc::default(),
            has_restarted: false,
            began: Instant::now(),
        };
        for directory in &world.directories {
            VolumeStore::open(directory.path()).unwrap();
        }

        for name in volumes {
            world.create(name);
        }
        world.write_row();
        world.start(HOME);
        world.start(TARGET);
        world
    }

    pub(super) fn disk(&self, node: usize) -> VolumeDisk {
        VolumeDisk::new(self.directories[node].path())
    }

    pub(super) fn data(&self, node: usize, name: &str) -> PathBuf {
        self.disk(node).volume(name).unwrap().unwrap().mountpoint
    }

    pub(super) fn keeper(&self, node: usize) -> Arc<VolumeKeeper> {
        Arc::clone(&self.shared.state.lock().keepers[&node])
    }

    pub(super) fn write_row(&self) {
        self.shared.write_row();
    }

    /// All that the writer has written.
    pub(super) fn rows(&self) -> Rows {
        self.shared.state.lock().rows.clone()
    }

    pub(super) fn frozen_states(&self) -> Vec<Rows> {
        self.shared.state.lock().frozen_states.clone()
    }

    /// Counts the steps from here on, and plans a fault at one of them.
    pub(super) fn arm(&self, fault: Option<(Step, Fault)>) {
        let state = &mut *self.shared.state.lock();
        state.steps.clear();
        state.planned = fault;
    }

    pub(super) fn steps(&self) -> BTreeSet<Step> {
        self.shared.state.lock().steps.clone()
    }

    pub(super) const fn has_restarted(&self) -> bool {
        self.has_restarted
    }

    /// Assigns the records, and runs the agents until they have done something and rest. An agent that
    /// has met its fault restarts then. Returns the reports.
    pub(super) async fn run(&mut self) -> Vec<VolumeReport> {
        let before = self.shared.activity.borrow().started;
        self.assign(HOME);
        self.assign(TARGET);
        self.until(|activity| activity.started > before).await;
        self.settle().await;

        let struck = self.shared.state.lock().struck.take();
        if let Some(node) = struck {
            self.restart(node).await;
            self.settle().await;
        }
        std::mem::take(&mut self.shared.state.lock().reports)
    }

    async fn until(&self, condition: impl FnMut(&Activity) -> bool) -> Activity {
        let mut activity = self.shared.activity.subscribe();
        let met = timeout_at(self.began + DEADLINE, activity.wait_for(condition)).await;
        let activity = met.ok().filter(|_| self.began.elapsed() < DEADLINE);
        *activity
            .unwrap_or_else(|| panic!("it does not end: {self:?}"))
            .unwrap()
    }

    /// Waits until no job runs or follows, or an agent is killed.
    async fn settle(&self) {
        loop {
            let seen = self
                .until(|activity| activity.running == 0 || activity.is_killed)
                .await;
            // A loop takes the results of its jobs before it replies to a request.
            for node in [HOME, TARGET] {
                self.keeper(node).admit("unknown").await.unwrap();
            }
            if seen.is_killed || *self.shared.activity.borrow() == seen {
                return;
            }
        }
    }

    fn create(&mut self, name: &str) {
        let volume = Volume {
            name: name.to_owned(),
            id: format!("{name:0>25}").parse().unwrap(),
            node: node_id(HOME),
            data: VolumeData::Present,
            epoch: 1,
            ..Volume::default()
        };
        let stamp = Stamp {
            id: volume.id.clone(),
            ..Stamp::default()
        };
        self.disk(HOME)
            .apply(name, &NodeStep::Create(stamp))
            .unwrap();

        self.shared.state.lock().written.push(self.data(HOME, name));
        self.records.push(volume);
    }

    fn assign(&self, node: usize) {
        let info = |volume: &Volume| VolumeInfo {
            volume: volume.clone(),
            tasks: Vec::new(),
        };
        self.keeper(node)
            .assign(self.records.iter().map(info).collect());
    }

    fn start(&mut self, node: usize) {
        let (keeper, driver) =
            VolumeKeeper::new(node_id(node), format!("host{node}"), self.disk(node));
        self.shared
            .state
            .lock()
            .keepers
            .insert(node, Arc::new(keeper));

        let shared = Arc::clone(&self.shared);
        let jobs = driver.make_jobs(shared.clone(), shared.clone());
        let threads = TaskTracker::new();
        let process = (jobs, threads.clone());
        let driver = tokio::spawn(async move {
            let perform = |job, link| {
                let counted = Counted::new(&shared.activity);
                let work = Arc::clone(&shared).perform(node, process.clone(), job, link);
                async move {
                    let _running = counted;
                    work.await
                }
            };
            driver.run_with(&*shared, perform).await;
        });
        self.agents.insert(node, Agent { driver, threads });
    }

    async fn restart(&mut self, node: usize) {
        let agent = self.agents.remove(&node).unwrap();
        agent.driver.abort();
        assert!(agent.driver.await.unwrap_err().is_cancelled());
        agent.threads.close();
        agent.threads.wait().await;

        VolumeStore::open(self.directories[node].path()).unwrap();
        self.shared
            .activity
            .send_modify(|activity| activity.is_killed = false);
        self.start(node);
        self.assign(node);
        self.keeper(node).find_leftovers();
        self.has_restarted = true;
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for agent in self.agents.values() {
            agent.driver.abort();
        }
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let planned = self.shared.state.lock().planned.clone();
        write!(f, "with {planned:?}, and the records {:?}", self.records)
    }
}
