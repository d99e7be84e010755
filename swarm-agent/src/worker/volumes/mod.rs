//! The node's part in the homes and moves of volumes. Each assigned volume has a keeper, which makes
//! the disk follow the record and reports what it finds. `transfer` is the target's side of a move,
//! `standby` has both sides of a standby copy, and `pass` is what they share. `local_copy` makes the
//! copy for a backup, with the same `freeze` as a standby.

mod freeze;
mod keeper;
mod local_copy;
mod pass;
mod standby;
mod transfer;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::{Arc, Mutex},
};

use swarm_agent_core::volumes::{
    NodeStep, OnDisk, Writer, admit, must_wait, node_step, stray_step,
};
use swarm_agent_executor::{Container, Error, KeyedLock, Status, VolumeDisk};
use swarm_executor_base::sys::mutex::lock;
use swarm_model::{
    assignments::{self, Assignments, VolumeInfo},
    id::{NodeId, TaskId},
    types::{MountKind, Task, Volume, VolumeData},
    volumes::{VolumeFact, VolumeReport, mounted},
};
use swarm_proto::client::AgentEvent;
use tokio::{
    sync::{mpsc::UnboundedSender, watch},
    task::block_in_place,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::{WorkerContext, spec::TASK_LABEL};
pub(crate) use keeper::check_users;
pub(crate) use local_copy::{Skipped, check_disk, with_local_copies};
pub(crate) use standby::{check_standby, send_to_standby};

/// The volumes that this node has a part in.
#[derive(Debug)]
pub(crate) struct Volumes {
    node: NodeId,
    disk: VolumeDisk,
    entries: Entries,
    /// The tasks that the managers want to run here.
    wanted: Mutex<BTreeSet<TaskId>>,
    session: Mutex<Option<UnboundedSender<AgentEvent>>>,
    /// Ends the keepers.
    closed: CancellationToken,
    /// By volume. Held from the check for another writer until a container runs.
    pub(super) starting: KeyedLock,
    standbys: standby::Standbys,
    /// Held from the start of a backup's copy to the end of its upload.
    local_copies: Mutex<BTreeMap<String, local_copy::LocalCopy>>,
    /// Held during a freeze, of which a host has one at a time.
    freezing: Mutex<()>,
}

type Entries = Arc<Mutex<BTreeMap<String, Arc<Assigned>>>>;

/// The assigned records, for the commands of this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct VolumeRecords {
    node: NodeId,
    entries: Entries,
}

impl VolumeRecords {
    /// The records in stored assignments, for a node whose worker has none.
    pub(crate) fn stored(node: NodeId, stored: &Assignments) -> Self {
        let entry = |info: &VolumeInfo| {
            let assigned = Assigned {
                name: info.volume.name.clone(),
                info: watch::Sender::new(Some(info.clone())),
                disk: tokio::sync::Mutex::default(),
            };
            (assigned.name.clone(), Arc::new(assigned))
        };
        let entries = Arc::new(Mutex::new(
            assignments::volumes(stored).map(entry).collect(),
        ));
        Self { node, entries }
    }

    /// A service that wants tasks with the volume, if this node is its home.
    pub(crate) fn service_of(&self, name: &str) -> Option<String> {
        let assigned = lock(&self.entries).get(name).cloned()?;
        let info = assigned.info.borrow();
        let volume = &info
            .as_ref()
            .filter(|it| it.volume.node == self.node)?
            .volume;
        let has_data = !matches!(volume.data, VolumeData::Missing | VolumeData::Shared);
        Some(volume.active_user().filter(|_| has_data)?.service.clone())
    }
}

/// What a keeper and the tasks of its volume share.
#[derive(Debug)]
struct Assigned {
    name: String,
    /// `None` once the managers have taken the volume back.
    info: watch::Sender<Option<VolumeInfo>>,
    /// Held while the disk is read and changed.
    disk: tokio::sync::Mutex<()>,
}

impl Assigned {
    /// Resolves when the volume is no longer assigned, or no longer meets a condition.
    async fn until_not(&self, condition: impl Fn(&Volume) -> bool) {
        let mut changes = self.info.subscribe();
        drop(
            changes
                .wait_for(|info| !info.as_ref().is_some_and(|it| condition(&it.volume)))
                .await,
        );
    }
}

impl Volumes {
    pub(crate) fn new(node: NodeId, disk: VolumeDisk) -> Self {
        Self {
            node,
            disk,
            entries: Arc::default(),
            wanted: Mutex::default(),
            session: Mutex::default(),
            closed: CancellationToken::new(),
            starting: KeyedLock::default(),
            standbys: standby::Standbys::default(),
            local_copies: Mutex::default(),
            freezing: Mutex::default(),
        }
    }

    pub(crate) fn records(&self) -> VolumeRecords {
        VolumeRecords {
            node: self.node.clone(),
            entries: Arc::clone(&self.entries),
        }
    }

    /// Takes the assigned records. What an earlier agent has left for other volumes is cleaned up.
    pub(super) fn follow(host: &Arc<WorkerContext>, assignments: &Assignments, is_first: bool) {
        let tasks = assignments::tasks(assignments).filter(|it| it.is_wanted() && !it.draining);
        let tasks = tasks.filter(|task| !task.spec.container.mounts.is_empty());
        *lock(&host.volumes.wanted) = tasks.map(|task| task.id.clone()).collect();
        let mut entries = lock(&host.volumes.entries);
        let mut wanted: BTreeMap<String, Option<&VolumeInfo>> =
            entries.keys().map(|name| (name.clone(), None)).collect();
        if is_first {
            let leftovers = host.volumes.disk.leftovers();
            wanted.extend(leftovers.into_iter().map(|name| (name, None)));
        }
        let assigned = assignments::volumes(assignments);
        wanted.extend(assigned.map(|info| (info.volume.name.clone(), Some(info))));
        for (name, info) in wanted {
            match entries.entry(name.clone()) {
                Entry::Occupied(known) if known.get().info.borrow().as_ref() == info => {}
                Entry::Occupied(known) => drop(known.get().info.send_replace(info.cloned())),
                Entry::Vacant(new) => {
                    let assigned = new.insert(Arc::new(Assigned {
                        name,
                        info: watch::Sender::new(info.cloned()),
                        disk: tokio::sync::Mutex::default(),
                    }));
                    let keeper = keeper::run(Arc::clone(host), Arc::clone(assigned));
                    swarm_loops::spawn(
                        "volume",
                        host.volumes
                            .closed
                            .clone()
                            .run_until_cancelled_owned(keeper),
                    );
                }
            }
        }
    }

    /// The keepers end when the guard is dropped: those of a later worker have other records.
    pub(super) fn guard(&self) -> DropGuard {
        self.closed.clone().drop_guard()
    }

    /// Begins a session, in which every fact is reported again.
    pub(super) fn connected(&self, session: UnboundedSender<AgentEvent>) {
        *lock(&self.session) = Some(session);
        for assigned in lock(&self.entries).values() {
            assigned.info.send_modify(|_| {});
        }
    }

    /// Has the keepers of a task's volumes report again. The leader keeps the record of a volume
    /// that does not exist for as long as a task may create it.
    pub(super) fn task_ended(&self, task: &Task) {
        for (assigned, _) in self.of_task(task) {
            assigned.info.send_modify(|_| {});
        }
    }

    fn assigned(&self, name: &str) -> Option<Arc<Assigned>> {
        lock(&self.entries).get(name).cloned()
    }

    fn info(&self, name: &str) -> Option<VolumeInfo> {
        self.assigned(name)?.info.borrow().clone()
    }

    /// The task's assigned volumes, and whether it writes to each.
    fn of_task(&self, task: &Task) -> Vec<(Arc<Assigned>, bool)> {
        let mounts = mounted(task).into_iter();
        let entries = lock(&self.entries);
        let found =
            mounts.filter_map(|it| Some((Arc::clone(entries.get(&it.name)?), it.is_writable)));
        found.collect()
    }

    /// Makes the task's volumes ready, or says why it must not mount them. Returns the records of those
    /// that it writes to, ordered by name.
    pub(super) async fn admit(&self, task: &Task) -> Result<Vec<Volume>, String> {
        let mut written = BTreeMap::new();
        for (assigned, is_writable) in self.of_task(task) {
            let _disk = assigned.disk.lock().await;
            let settled = self.settle(&assigned);
            let (info, disk, step) = settled.map_err(|error| error.to_string())?;
            let Some(VolumeInfo { volume, .. }) = info else {
                continue;
            };
            if step == NodeStep::Report(VolumeFact::Present) {
                self.report(&volume, VolumeFact::Present);
            }
            let step = admit(&volume, &self.node, &disk)?;
            let applied = block_in_place(|| self.disk.apply(&volume.name, &step));
            applied.map_err(|error| error.to_string())?;
            let is_local = !disk.copy.is_some_and(|copy| copy.has_options);
            if is_writable && is_local {
                written.insert(volume.name.clone(), volume);
            }
        }
        Ok(written.into_values().collect())
    }

    /// Whether the task has to wait for this container, which writes to one of the volumes.
    pub(super) fn is_rival(&self, other: &Container, task: &Task, written: &[Volume]) -> bool {
        // The name of a task's container is `SERVICE.SLOT.ID`.
        let name = task.container_name();
        let [
            Some((service, slot, id)),
            Some((other_service, other_slot, other_id)),
        ] = [&name, &other.name].map(|name| {
            let mut parts = name.rsplitn(3, '.');
            let (id, slot) = (parts.next()?, parts.next()?);
            Some((parts.next()?, slot, id))
        })
        else {
            return false;
        };
        let is_wanted = other_id
            .parse()
            .is_ok_and(|id: TaskId| lock(&self.wanted).contains(&id));
        let own = Writer {
            service,
            slot,
            is_wanted: true,
        };
        let writer = Writer {
            service: other_service,
            slot: other_slot,
            is_wanted,
        };
        let writes = |volume: &Volume| {
            let mut mounts = other.spec.mounts.iter().filter(|mount| !mount.read_only);
            mounts.any(|it| matches!(&it.kind, MountKind::Volume(it) if it.source == volume.name))
        };
        other_id != id
            && other.spec.labels.contains_key(TASK_LABEL)
            && matches!(other.status, Status::Running { .. })
            && written
                .iter()
                .any(|volume| writes(volume) && must_wait(volume, own, writer))
    }

    /// Changes the disk until the next step is of another kind. The caller holds its lock.
    fn settle(&self, assigned: &Assigned) -> Result<(Option<VolumeInfo>, OnDisk, NodeStep), Error> {
        let (info, disk, name) = (assigned.info.borrow().clone(), &self.disk, &assigned.name);
        // A future that is dropped would give up the lock while the work goes on.
        block_in_place(|| {
            loop {
                let found = disk.read(name)?;
                let step = match &info {
                    Some(info) => node_step(&info.volume, &self.node, &found),
                    None => stray_step(&found),
                };
                if !disk.apply(name, &step)? {
                    return Ok((info, found, step));
                }
            }
        })
    }

    fn report(&self, volume: &Volume, fact: VolumeFact) {
        let event = AgentEvent::Volume(VolumeReport::of(volume, fact));
        if (lock(&self.session).as_ref()).is_none_or(|session| session.send(event).is_err()) {
            debug!(volume = volume.name, "report kept for the next session");
        }
    }
}
