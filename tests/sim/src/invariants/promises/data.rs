//! An acknowledged write stays on some disk until the operator chooses a copy. A task starts
//! without it only if the operator or a long outage has parted the two, and `service ps` says so.

use std::collections::{BTreeMap, BTreeSet};

use swarm_manager_core::control::shown_task;
use swarm_model::{
    id::{NodeId, TaskId},
    store::{Event, Object, Store},
    time::Timestamp,
    types::NodeState,
};

use super::Count;
use crate::storage::volumes::{Mount, VolumeDisk, Writes};

/// The writes that users are owed.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// By volume, since its last adoption.
    owed: BTreeMap<String, Writes>,
    /// The writes that were owed at the promotions of standby copies. They stay on some disk for good.
    set_aside: Vec<(String, Writes)>,
    /// The node that the last adoption of a volume has chosen, until a task writes there.
    chosen: BTreeMap<String, NodeId>,
    /// The tasks whose copies an adoption has given up.
    forfeited: BTreeSet<TaskId>,
    /// The tasks whose start has been checked, with each volume.
    started: BTreeSet<(TaskId, String)>,
    /// The volumes without a policy.
    pub(crate) plain: BTreeSet<&'static str>,
    /// Whether their tasks may have had to leave them.
    is_parted: bool,
    /// The volumes of which several nodes have a copy by design.
    pub(crate) scattered: BTreeSet<&'static str>,
}

impl Ledger {
    /// Notes that tasks without a policy may start without their data from now on.
    pub(crate) fn excuse(&mut self) {
        self.is_parted = true;
    }

    pub(crate) fn acknowledge(&mut self, mount: &Mount, write: u64) {
        if !self.forfeited.contains(&mount.task) && !self.scattered.contains(&*mount.volume) {
            let owed = self.owed.entry(mount.volume.clone()).or_default();
            owed.insert(write);
        }
    }

    /// Notes the operator's adoptions in a committed entry.
    pub(super) fn note(&mut self, store: &Store, events: &[Event], author: &str, count: Count<'_>) {
        for event in events.iter().filter(|_| !author.is_empty()) {
            if let Event::Updated {
                old: Object::Volume(old),
                new: Object::Volume(new),
            } = event
                && new.adopted_at != old.adopted_at
            {
                count("adoptions");
                let owed = self.owed.remove_entry(&new.name);
                if new.promoted.is_some() && new.id != old.id {
                    count("promoted copies");
                    self.set_aside.extend(owed);
                }
                self.chosen.insert(new.name.clone(), new.node.clone());
                let is_restored = new.restored_at != old.restored_at;
                let elsewhere = (store.tasks()).filter(|task| task.node != new.node || is_restored);
                let placed = elsewhere.filter(|task| !task.node.is_empty());
                let mounting = placed.filter(|task| {
                    let mounts = swarm_model::volumes::mounted(task);
                    mounts.iter().any(|it| it.name == new.name)
                });
                self.forfeited.extend(mounting.map(|task| task.id.clone()));
            }
        }
    }

    /// Checks the disks of all hosts, and the containers that have started since the last call.
    pub(crate) fn check(
        &mut self,
        store: &Store,
        disks: &BTreeMap<&NodeId, &VolumeDisk>,
        count: Count<'_>,
    ) -> Result<(), String> {
        // The managers may have forgotten the task of a container that still writes.
        for (name, chosen) in std::mem::take(&mut self.chosen) {
            let others = disks.iter().filter(|(node, _)| ***node != chosen);
            let mounts = others.flat_map(|(_, disk)| &disk.mounts);
            let mounts = mounts.filter(|mount| mount.volume == name);
            self.forfeited.extend(mounts.map(|it| it.task.clone()));
            self.owed.remove(&name);
        }
        let set_aside = self.set_aside.iter().map(|it| (&it.0, &it.1));
        for (name, owed) in self.owed.iter().chain(set_aside) {
            let copies: Vec<&Writes> = disks.values().flat_map(|it| it.contents(name)).collect();
            let is_kept = |write| copies.iter().any(|copy| copy.contains(write));
            if !copies.iter().any(|copy| owed.is_subset(copy)) && !owed.iter().all(is_kept) {
                return Err(format!("no disk has the writes to volume {name} any more"));
            }
        }
        for (node, disk) in disks {
            for mount in &disk.mounts {
                if (self.started).insert((mount.task.clone(), mount.volume.clone())) {
                    self.check_start(store, node, disk, mount, count)?;
                }
            }
        }
        Ok(())
    }

    fn check_start(
        &self,
        store: &Store,
        node: &NodeId,
        disk: &VolumeDisk,
        mount: &Mount,
        count: Count<'_>,
    ) -> Result<(), String> {
        let name = &mount.volume;
        let Some((owed, copy)) = self.owed.get(name).zip(disk.copies.get(name)) else {
            return Ok(());
        };
        // A node that is cut off starts what the managers have given up meanwhile.
        let is_up = (store.node(node)).is_some_and(|it| it.status.state != NodeState::Down);
        let task = store.task(&mount.task).filter(|it| it.is_wanted() && is_up);
        let task = task.filter(|it| store.service(&it.service).is_some());
        let Some(task) = task.filter(|it| !it.draining && !self.forfeited.contains(&it.id)) else {
            return Ok(());
        };
        if owed.is_subset(&copy.content.visible) {
            count("starts with the data");
            return Ok(());
        }
        count("starts without the data");
        let start = format!(
            "{} starts without the data of volume {name}",
            task.container_name()
        );
        let shown = shown_task(store, task.clone(), Timestamp::default());
        if !(self.is_parted && self.plain.contains(name.as_str())) {
            Err(format!("{start}, although its home could have had it"))
        } else if shown.status.err.contains(&format!("volume {name}")) {
            Ok(())
        } else {
            Err(format!("{start} in silence"))
        }
    }
}
