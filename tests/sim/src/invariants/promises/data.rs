//! An acknowledged write stays on some disk until the operator chooses a copy. A task starts
//! without it only after that choice, or after the promotion of a copy that had everything which its
//! home had last reported. `status` then names the writes that it lacks. No drain, pause or outage
//! excuses a start without data.

use std::collections::{BTreeMap, BTreeSet};

use swarm_model::{
    id::{NodeId, TaskId},
    store::{Event, Object, Store},
    time::Timestamp,
    types::{NodeState, Protection, Volume, VolumeData, WatchState},
    volumes::mounted,
};

use super::{Count, named};
use crate::storage::volumes::{Mount, VolumeDisk, Writes};

/// The volume that is small, and seldom written to.
pub(crate) const QUIET: &str = "settings";
/// A proxy, and its volume of the same kind. Any copy of that may be promoted.
pub(crate) const PROXY: &str = "x-proxy";
/// The database that has only its image's `VOLUME`.
pub(crate) const UNMOUNTED: &str = "m-unmounted";

/// An automatic promotion.
#[derive(Debug)]
struct Promotion {
    volume: String,
    node: NodeId,
    cycle: u64,
    /// The state that the home had last reported.
    fingerprint: u64,
}

/// The writes that users are owed.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// By volume, since its last adoption.
    owed: BTreeMap<String, Writes>,
    /// The writes that were owed at the promotions of standby copies. They stay on some disk for good.
    set_aside: Vec<(String, Writes)>,
    /// The node whose copy the last adoption has kept, until a task writes there. A restore keeps none.
    chosen: BTreeMap<String, Option<NodeId>>,
    /// The tasks whose copies an adoption has given up.
    forfeited: BTreeSet<TaskId>,
    /// The tasks whose start has been checked, with each volume.
    started: BTreeSet<(TaskId, String)>,
    /// The tasks that an automatic promotion has left behind. Their writes stay on some disk.
    cut_off: BTreeSet<TaskId>,
    /// The automatic promotions whose copies have yet to be checked.
    promotions: Vec<Promotion>,
    /// By volume, the writes to the former home of an automatic promotion, until the operator accepts that.
    unreported: BTreeMap<String, Writes>,
    /// The anonymous volume of the first task of [`UNMOUNTED`].
    inherited: Option<String>,
    /// The volumes whose latest writes a fault has destroyed. Their tasks must not start without them.
    pub(crate) destroyed: BTreeSet<String>,
    /// The volumes of which several nodes have a copy by design.
    pub(crate) scattered: BTreeSet<&'static str>,
}

impl Ledger {
    /// A new volume waits for no lost node, so nothing is owed until the leader knows that it exists.
    pub(crate) fn acknowledge(&mut self, store: &Store, mount: &Mount, write: u64) {
        let name = &mount.volume;
        let is_new = store.volume(name).is_none_or(|volume| {
            volume.data == VolumeData::Expected && !volume.policy().requires_home()
        });

        if self.cut_off.contains(&mount.task) {
            self.set_aside.push((name.clone(), Writes::from([write])));
            if let Some(writes) = self.unreported.get_mut(name) {
                writes.insert(write);
            }
        } else if !is_new
            && !self.forfeited.contains(&mount.task)
            && !self.scattered.contains(&**name)
        {
            self.owed.entry(name.clone()).or_default().insert(write);
        }
    }

    /// Notes the adoptions and promotions in a committed entry.
    pub(super) fn note(
        &mut self,
        store: &Store,
        events: &[Event],
        author: &str,
        count: Count<'_>,
    ) -> Result<(), String> {
        for event in events {
            let Event::Updated {
                old: Object::Volume(old),
                new: Object::Volume(new),
            } = event
            else {
                continue;
            };
            let is_promotion = new.promoted.is_some() && new.id != old.id;

            if is_promotion && author.is_empty() {
                count("automatic promotions");
                self.note_promotion(store, old, new)?;
            } else if is_promotion {
                count("promoted copies");
            }
            if new.adopted_at != old.adopted_at && (is_promotion || !author.is_empty()) {
                count("adoptions");
                if !author.is_empty() {
                    self.unreported.remove(&new.name);
                }
                let owed = self.owed.remove_entry(&new.name);
                self.set_aside.extend(owed.filter(|_| is_promotion));
                // A restore replaces the copy on its own node too.
                let kept = (new.restored_at == old.restored_at).then(|| new.node.clone());
                self.chosen.insert(new.name.clone(), kept);
                self.forfeited.extend(displaced(store, old, new));
            }
        }
        Ok(())
    }

    fn note_promotion(&mut self, store: &Store, old: &Volume, new: &Volume) -> Result<(), String> {
        let name = &new.name;
        if store
            .node(&old.node)
            .is_some_and(|home| home.status.state != NodeState::Down)
        {
            return Err(format!("volume {name} fails over from a home that is up"));
        }
        // A proxy starts with the latest copy, whatever its age.
        if name == PROXY || old.protection() == Protection::Movable {
            return Ok(());
        }
        let watch = old.watch.filter(|watch| watch.state == WatchState::Quiet);
        let watch = watch.ok_or_else(|| format!("volume {name} fails over to a stale copy"))?;

        let owed = self.owed.get(name).into_iter().flatten();
        self.unreported
            .entry(name.clone())
            .or_default()
            .extend(owed);
        self.cut_off.extend(displaced(store, old, new));
        self.promotions.push(Promotion {
            volume: name.clone(),
            node: new.node.clone(),
            cycle: new.promoted.unwrap_or_default(),
            fingerprint: watch.fingerprint,
        });
        Ok(())
    }

    /// Notes that the managers have returned to a state that may precede the promotions.
    pub(super) fn forget_promotions(&mut self) {
        self.unreported.clear();
    }

    /// Checks, once all hosts have returned, that `status` names each volume whose failover lacks writes.
    pub(crate) fn check_reported(
        &self,
        store: &Store,
        disks: &BTreeMap<&NodeId, &VolumeDisk>,
        now: Timestamp,
    ) -> Result<(), String> {
        for (name, writes) in &self.unreported {
            let Some(volume) = store.volume(name).filter(|volume| volume.is_named()) else {
                continue;
            };
            let copy = disks
                .get(&volume.node)
                .and_then(|disk| disk.copies.get(name));
            let is_whole = copy.is_some_and(|copy| writes.is_subset(&copy.content.visible));

            let mut problems = named::problems(store, now).into_iter();
            if !is_whole && !problems.any(|problem| problem.name == *name) {
                return Err(format!(
                    "volume {name} has failed over without writes, and that is no problem"
                ));
            }
        }
        Ok(())
    }

    /// Compares each promoted slot with its home's last report. The slot becomes the volume a tick later.
    fn check_promotions(&mut self, disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
        for promotion in self.promotions.drain(..) {
            let name = &promotion.volume;
            let slots = disks
                .get(&promotion.node)
                .into_iter()
                .flat_map(|disk| &disk.standby);
            let mut promoted = slots.filter(|((volume, _), (slot, _))| {
                volume == name && slot.generation.cycle == promotion.cycle
            });

            if promoted.any(|(_, (_, content))| content.fingerprint() != promotion.fingerprint) {
                return Err(format!("volume {name} fails over to a stale copy"));
            }
        }
        Ok(())
    }

    /// Checks the disks of all hosts, and the containers that have started since the last call.
    pub(crate) fn check(
        &mut self,
        store: &Store,
        disks: &BTreeMap<&NodeId, &VolumeDisk>,
        count: Count<'_>,
    ) -> Result<(), String> {
        self.check_promotions(disks)?;

        // The managers may have forgotten the task of a container that still writes.
        for (name, chosen) in std::mem::take(&mut self.chosen) {
            let others = disks
                .iter()
                .filter(|(node, _)| Some(**node) != chosen.as_ref());
            let mounts = others.flat_map(|(_, disk)| &disk.mounts);
            let mounts = mounts.filter(|mount| mount.volume == name);
            self.forfeited.extend(mounts.map(|it| it.task.clone()));
            self.owed.remove(&name);
        }
        let set_aside = self.set_aside.iter().map(|it| (&it.0, &it.1));
        let all = self.owed.iter().chain(set_aside);
        for (name, owed) in all.filter(|(name, _)| !self.destroyed.contains(*name)) {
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
        &mut self,
        store: &Store,
        node: &NodeId,
        disk: &VolumeDisk,
        mount: &Mount,
        count: Count<'_>,
    ) -> Result<(), String> {
        let name = &mount.volume;
        if mount.service == UNMOUNTED {
            let first = self.inherited.get_or_insert_with(|| name.clone());
            if first != name {
                return Err(format!(
                    "{UNMOUNTED} starts without the data of its image's VOLUME"
                ));
            }
        }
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
        let task = task.container_name();
        Err(format!("{task} starts without the data of volume {name}"))
    }
}

/// The tasks that have another copy than the one that has become the volume's data.
fn displaced(store: &Store, old: &Volume, new: &Volume) -> Vec<TaskId> {
    let is_restored = new.restored_at != old.restored_at;
    let placed = store.tasks().filter(|task| !task.node.is_empty());
    let elsewhere = placed.filter(|task| task.node != new.node || is_restored);
    let mounting =
        elsewhere.filter(|task| mounted(task).iter().any(|mount| mount.name == new.name));
    mounting.map(|task| task.id.clone()).collect()
}
