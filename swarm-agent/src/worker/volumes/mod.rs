//! The worker's part in volumes: it passes the records to the keeper of `swarm-agent-volumes`, and
//! keeps a task from starting beside a writer that it must not join. `host` gives the keeper's jobs
//! the containers and the leader.

mod host;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use swarm_agent_core::volumes::{Writer, must_wait, standby::delays_shutdown};
use swarm_agent_executor::{Container, KeyedLock, Status};
use swarm_agent_volumes::{Driver, VolumeDisk, VolumeKeeper};
use swarm_model::{
    assignments::{self, Assignments, VolumeInfo},
    id::{NodeId, TaskId},
    types::{MountKind, Task, TaskState, Volume, VolumeData},
    volumes::mounted,
};
use swarm_proto::client::AgentEvent;
use tokio::sync::mpsc::UnboundedSender;

pub(crate) use self::host::users_of;
use super::{WorkerContext, spec::TASK_LABEL};

/// The volumes that this node has a part in.
#[derive(Debug)]
pub(crate) struct Volumes {
    pub(crate) keeper: VolumeKeeper,
    /// The keeper's loop, until the worker runs it.
    driver: Mutex<Option<Driver>>,
    records: VolumeRecords,
    /// The tasks that the managers want to run here.
    wanted: Mutex<BTreeSet<TaskId>>,
    session: Mutex<Option<UnboundedSender<AgentEvent>>>,
    /// By volume. Held from the check for another writer until a container runs.
    pub(super) starting: KeyedLock,
    /// The directory with the order of a freeze. It is locked during one, so a host has one at a time.
    freezer_dir: Mutex<PathBuf>,
}

/// The assigned records, for the commands of this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct VolumeRecords {
    node: NodeId,
    by_name: Arc<Mutex<BTreeMap<String, VolumeInfo>>>,
    /// The volumes that the global services with a task on this node name. They have no records.
    of_global_services: Arc<Mutex<BTreeSet<String>>>,
}

impl VolumeRecords {
    /// The records in stored assignments, for a node whose worker has none.
    pub(crate) fn stored(node: NodeId, stored: &Assignments) -> Self {
        let records = Self {
            node,
            ..Default::default()
        };
        records.replace(stored);
        records
    }

    /// A service that wants tasks with the volume, if this node is its home.
    pub(crate) fn service_of(&self, name: &str) -> Option<String> {
        let by_name = self.by_name.lock();
        let volume = &by_name.get(name)?.volume;
        let has_data = volume.node == self.node
            && !matches!(volume.data, VolumeData::Missing | VolumeData::Shared);
        Some(volume.active_user().filter(|_| has_data)?.service.clone())
    }

    /// Whether a service names the volume, and this node's copy is that of its global task or of one
    /// of its further replicas.
    pub(crate) fn has_replica_data(&self, name: &str) -> bool {
        if self.of_global_services.lock().contains(name) {
            return true;
        }
        let by_name = self.by_name.lock();
        let users = by_name
            .get(name)
            .into_iter()
            .flat_map(|info| &info.volume.users);
        let mut copies = users
            .filter(|user| user.is_deployed)
            .flat_map(|user| &user.replicas);
        copies.any(|copy| copy.node == self.node)
    }

    /// Takes the assigned records, and returns whether they have changed.
    fn replace(&self, assignments: &Assignments) -> bool {
        let tasks = assignments::tasks(assignments);
        let global = tasks.filter(|task| task.slot == 0 && task.desired_state != TaskState::Remove);
        let names = global.flat_map(mounted).map(|mount| mount.name);
        *self.of_global_services.lock() = names.collect();

        let mut by_name = self.by_name.lock();
        if by_name.values().eq(assignments::volumes(assignments)) {
            return false;
        }

        let named = |info: &VolumeInfo| (info.volume.name.clone(), info.clone());
        *by_name = assignments::volumes(assignments).map(named).collect();
        true
    }

    fn contains(&self, name: &str) -> bool {
        self.by_name.lock().contains_key(name)
    }
}

impl Volumes {
    pub(crate) fn new(node: NodeId, hostname: String, disk: VolumeDisk, run_dir: PathBuf) -> Self {
        let (keeper, driver) = VolumeKeeper::new(node.clone(), hostname, disk);
        Self {
            keeper,
            driver: Mutex::new(Some(driver)),
            records: VolumeRecords {
                node,
                ..Default::default()
            },
            wanted: Mutex::default(),
            session: Mutex::default(),
            starting: KeyedLock::default(),
            freezer_dir: Mutex::new(run_dir),
        }
    }

    pub(crate) fn records(&self) -> VolumeRecords {
        self.records.clone()
    }

    /// Runs the keeper's loop until the future is dropped. A later worker has a keeper of its own.
    pub(super) async fn run(host: Arc<WorkerContext>) {
        let driver = host.volumes.driver.lock().take();
        if let Some(driver) = driver {
            let containers = Arc::clone(&host);
            driver.run(containers, host).await;
        }
    }

    /// Takes the assigned records and tasks.
    pub(super) fn follow(&self, assignments: &Assignments) {
        let has_volumes = |task: &&Task| {
            task.is_wanted() && !task.draining && !task.spec.container.mounts.is_empty()
        };
        let tasks = assignments::tasks(assignments).filter(has_volumes);
        *self.wanted.lock() = tasks.map(|task| task.id.clone()).collect();

        if self.records.replace(assignments) {
            let records = assignments::volumes(assignments).cloned().collect();
            self.keeper.assign(records);
        }
    }

    /// Begins a session, in which every fact is reported again.
    pub(super) fn connected(&self, session: UnboundedSender<AgentEvent>) {
        *self.session.lock() = Some(session);
        self.keeper.session_opened();
    }

    /// Whether a shutdown waits for the last copy of a small volume. The tasks have ended `idle` ago.
    pub(super) fn delay_shutdown(&self, idle: Duration) -> bool {
        let by_name = self.records.by_name.lock();
        let mut volumes = by_name.values().map(|info| &info.volume);
        volumes.any(|volume| delays_shutdown(volume, &self.records.node, idle))
    }

    pub(super) fn task_ended(&self, task: &Task) {
        for mount in mounted(task) {
            self.keeper.task_ended(&mount.name);
        }
    }

    /// Makes the task's volumes ready, or says why it must not mount them. Returns those that it
    /// writes to.
    pub(super) async fn admit(&self, task: &Task) -> Result<WrittenVolumes, String> {
        let mut written = WrittenVolumes::new();
        for mount in mounted(task) {
            let mut record = None;
            if self.records.contains(&mount.name) {
                let Some(local) = self.keeper.admit(&mount.name).await? else {
                    continue;
                };
                record = Some(*local);
            }
            if mount.is_writable {
                written.insert(mount.name, record);
            }
        }
        Ok(written)
    }

    /// Whether the task has to wait for this container, which writes to one of the volumes.
    pub(super) fn is_rival(
        &self,
        other: &Container,
        task: &Task,
        written: &WrittenVolumes,
    ) -> bool {
        let own_name = task.container_name();
        let Some((own, own_id)) = self.writer(&own_name) else {
            return false;
        };
        let Some((writer, other_id)) = self.writer(&other.name) else {
            return false;
        };
        let own = Writer {
            is_wanted: true,
            ..own
        };

        let excludes = |(name, record): (&String, &Option<Volume>)| {
            writes_to(other, name) && must_wait(record.as_ref(), own, writer)
        };
        other_id != own_id
            && other.spec.labels.contains_key(TASK_LABEL)
            && matches!(other.status, Status::Running { .. })
            && written.iter().any(excludes)
    }

    /// The task of a container with the name `SERVICE.SLOT.ID`, and that identifier.
    fn writer<'n>(&self, container: &'n str) -> Option<(Writer<'n>, &'n str)> {
        let (rest, id) = container.rsplit_once('.')?;
        let (service, slot) = rest.rsplit_once('.')?;
        let is_wanted = id
            .parse()
            .is_ok_and(|id: TaskId| self.wanted.lock().contains(&id));

        let writer = Writer {
            service,
            slot,
            is_wanted,
        };
        Some((writer, id))
    }
}

/// The volumes that a task writes to, by name, each with its record if the node has one.
pub(super) type WrittenVolumes = BTreeMap<String, Option<Volume>>;

fn writes_to(container: &Container, volume: &str) -> bool {
    let mut writable = container
        .spec
        .mounts
        .iter()
        .filter(|mount| !mount.read_only);
    writable.any(|mount| matches!(&mount.kind, MountKind::Volume(own) if own.source == volume))
}
