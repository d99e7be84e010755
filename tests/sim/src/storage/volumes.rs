//! The volumes on a host's disk, as the executor's `VolumeDisk` keeps them, and their mounts. Data
//! is a set of numbered writes, of which a power cut keeps the synced ones.

use std::collections::{BTreeMap, BTreeSet};

use swarm_agent_core::volumes::keeper::Destination;
use swarm_agent_core::volumes::standby::{Cleanup, Slot, Slots};
use swarm_agent_core::volumes::{Incoming, LocalCopy, NodeStep, OnDisk, Stamp};
use swarm_model::id::{TaskId, VolumeId};

/// The size of a write. The loss of one is enough for a source to look wiped.
pub(crate) const WRITE_BYTES: u64 = 1 << 20;

/// The numbers of writes.
pub(crate) type Writes = BTreeSet<u64>;

/// The files of a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// What a reader sees.
    pub(crate) visible: Writes,
    synced: Writes,
}

impl Content {
    /// Syncs one write, as `fsync` does with one file.
    pub(crate) fn sync_one(&mut self, write: u64) {
        self.synced.extend(self.visible.get(&write));
    }

    pub(crate) fn sync(&mut self) {
        self.synced.clone_from(&self.visible);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.visible.len() as u64 * WRITE_BYTES
    }

    /// The numbers of writes are random, so their sum changes with them.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.visible.iter().copied().fold(0, u64::wrapping_add)
    }

    /// Makes the directory equal to the source's, as a pass does. Nothing is synced.
    pub(crate) fn mirror(&mut self, source: &Writes) {
        self.synced.retain(|write| source.contains(write));
        self.visible.clone_from(source);
    }
}

/// The directory that has a volume's name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    pub(crate) content: Content,
    pub(crate) stamp: Option<Stamp>,
    synced_stamp: Option<Stamp>,
}

impl Directory {
    fn new(content: Content, stamp: &Stamp) -> Self {
        Self {
            content,
            stamp: Some(stamp.clone()),
            synced_stamp: Some(stamp.clone()),
        }
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.stamp.as_ref().is_some_and(|stamp| stamp.sealed != 0)
    }
}

/// The staging directory of a move.
#[derive(Debug)]
pub(crate) struct Staging {
    pub(crate) incoming: Incoming,
    pub(crate) content: Content,
}

/// The copier's index: what the source has sent to one destination.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    /// The number of the pass.
    pub(crate) pass: u64,
    pub(crate) writes: Writes,
}

/// A volume in a running container.
#[derive(Debug)]
pub(crate) struct Mount {
    pub(crate) volume: String,
    pub(crate) task: TaskId,
    /// The name of the task's service, and its slot.
    pub(crate) service: String,
    pub(crate) slot: u64,
    pub(crate) is_writable: bool,
    /// The write that the container has yet to sync.
    pub(crate) pending: Option<u64>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct VolumeDisk {
    pub(crate) copies: BTreeMap<String, Directory>,
    pub(crate) staging: BTreeMap<String, Staging>,
    pub(crate) mounts: Vec<Mount>,
    /// The slots of standby copies. Their marks are synced at once.
    pub(crate) standby: BTreeMap<(String, u8), (Slot, Content)>,
    /// The slots that have become volumes, as they were then.
    pub(crate) promoted: Vec<(String, Writes)>,
    /// The fetched snapshots, with the numbers of their restores. They are synced at once.
    pub(crate) restored: BTreeMap<String, (u64, Writes)>,
    /// The local copies that backups upload.
    pub(crate) backup_copies: BTreeMap<String, Content>,
    pub(crate) indexes: BTreeMap<(String, Destination), Index>,
    /// The copies that were set aside, with their former names.
    aside: Vec<(String, Content)>,
    removed: BTreeMap<String, VolumeId>,
}

impl VolumeDisk {
    pub(crate) fn read(&self, name: &str) -> OnDisk {
        let copy = self.copies.get(name).map(|copy| LocalCopy {
            stamp: copy.stamp.clone(),
            is_empty: copy.content.visible.is_empty(),
            ..LocalCopy::default()
        });
        OnDisk {
            copy,
            incoming: self.staging.get(name).map(|it| it.incoming.clone()),
            removed: self.removed.get(name).cloned(),
            standby: self.slots(name),
            restored: self.restored.get(name).map(|it| it.0),
        }
    }

    pub(crate) fn slots(&self, name: &str) -> Slots {
        [0, 1].map(|slot| Some(self.standby.get(&(name.to_owned(), slot))?.0.clone()))
    }

    /// Writes the mark of a slot, which is made if it is new.
    pub(crate) fn mark_slot(&mut self, name: &str, number: u8, mark: Slot) {
        self.standby.entry((name.to_owned(), number)).or_default().0 = mark;
    }

    /// The files of a destination, if that exists.
    pub(crate) fn content(&mut self, name: &str, destination: Destination) -> Option<&mut Content> {
        match destination {
            Destination::Incoming => Some(&mut self.staging.get_mut(name)?.content),
            Destination::StandbySlot(number) => {
                Some(&mut self.standby.get_mut(&(name.to_owned(), number))?.1)
            }
            Destination::BackupCopy => self.backup_copies.get_mut(name),
        }
    }

    pub(crate) fn forget_index(&mut self, name: &str, destination: Destination) {
        self.indexes.remove(&(name.to_owned(), destination));
    }

    pub(crate) fn forget_removal(&mut self, name: &str) {
        self.removed.remove(name);
    }

    /// The volumes of which something is kept outside their own directory.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let slots = self.standby.keys().map(|(name, _)| name);
        let indexes = self.indexes.keys().map(|(name, _)| name);
        let others = (self.staging.keys())
            .chain(self.removed.keys())
            .chain(self.backup_copies.keys());
        slots.chain(indexes).chain(others).cloned().collect()
    }

    pub(crate) fn clean_up(&mut self, name: &str, step: Cleanup) {
        let (Cleanup::SetAside(slot) | Cleanup::Delete(slot)) = step;
        let removed = self.standby.remove(&(name.to_owned(), slot));
        if step == Cleanup::SetAside(slot) {
            self.aside.extend(removed.map(|it| (name.to_owned(), it.1)));
        }
    }

    /// Carries out a step that changes the disk, durably.
    pub(crate) fn apply(&mut self, name: &str, step: &NodeStep) {
        match step {
            NodeStep::Write(stamp) | NodeStep::Create(stamp) => {
                self.removed.remove(name);
                let content = self.copies.remove(name).unwrap_or_default().content;
                (self.copies).insert(name.to_owned(), Directory::new(content, stamp));
            }
            NodeStep::Install(stamp) => {
                self.removed.remove(name);
                let content = self.staging.remove(name).map(|it| it.content);
                let copy = Directory::new(content.unwrap_or_default(), stamp);
                self.copies.insert(name.to_owned(), copy);
            }
            NodeStep::Promote(slot, stamp) => {
                self.removed.remove(name);
                let (_, content) = self
                    .standby
                    .remove(&(name.to_owned(), *slot))
                    .unwrap_or_default();
                self.promoted
                    .push((name.to_owned(), content.visible.clone()));
                self.copies
                    .insert(name.to_owned(), Directory::new(content, stamp));
            }
            NodeStep::InstallRestored(stamp) => {
                self.removed.remove(name);
                let mut content = Content::default();
                content.mirror(&self.restored.remove(name).unwrap_or_default().1);
                content.sync();
                (self.copies).insert(name.to_owned(), Directory::new(content, stamp));
            }
            NodeStep::SetAside => {
                // A container keeps the directory that a restore renames, and is about to end.
                let is_restored = self.restored.contains_key(name);
                self.mounts.retain(|it| !is_restored || it.volume != name);
                let copy = self.copies.remove(name);
                self.aside
                    .extend(copy.map(|it| (name.to_owned(), it.content)));
            }
            NodeStep::SetAsideIncoming => {
                let copy = self.staging.remove(name);
                self.aside
                    .extend(copy.map(|it| (name.to_owned(), it.content)));
            }
            NodeStep::Delete => drop(self.copies.remove(name)),
            NodeStep::DeleteIncoming => drop(self.staging.remove(name)),
            NodeStep::Rest
            | NodeStep::Report(_)
            | NodeStep::Measure
            | NodeStep::Copy { .. }
            | NodeStep::SetAsideUnused
            | NodeStep::DeleteUnused
            | NodeStep::Compare(_) => {}
        }
    }

    /// What each directory has that is, will be or was the volume.
    pub(crate) fn contents(&self, name: &str) -> impl Iterator<Item = &Writes> {
        let own = self.copies.get(name).map(|it| &it.content);
        let staged = self.staging.get(name).map(|it| &it.content);
        let aside = self.aside.iter().filter(move |it| it.0 == name);
        let all = own.into_iter().chain(staged).chain(aside.map(|it| &it.1));
        all.map(|content| &content.visible)
    }

    /// The files of the volume's standby slots, complete or not.
    pub(crate) fn standby_contents(&self, name: &str) -> impl Iterator<Item = &Writes> {
        let slots = self
            .standby
            .iter()
            .filter(move |((volume, _), _)| volume == name);
        slots.map(|(_, (_, content))| &content.visible)
    }

    /// `volume prune --all`.
    pub(crate) fn prune(&mut self) {
        self.remove(|stamp| stamp.is_none_or(|it| !it.is_kept && it.sealed == 0));
    }

    /// `volume rm` of the copies that no container has, and whose stamps are `chosen`.
    pub(crate) fn remove(&mut self, chosen: impl Fn(Option<&Stamp>) -> bool) {
        let is_free = |name: &String| !self.mounts.iter().any(|it| it.volume == *name);
        let removed =
            (self.copies).extract_if(.., |name, it| is_free(name) && chosen(it.stamp.as_ref()));
        for (name, copy) in removed {
            let id = copy.stamp.as_ref().and_then(Stamp::data).cloned();
            self.removed.extend(id.map(|id| (name, id)));
        }
    }

    pub(crate) fn is_mounted(&self, name: &str) -> bool {
        self.mounts.iter().any(|mount| mount.volume == name)
    }

    /// Syncs everything, as the kernel does from time to time.
    pub(crate) fn write_back(&mut self) {
        for copy in self.copies.values_mut() {
            copy.content.sync();
            copy.synced_stamp.clone_from(&copy.stamp);
        }
        for staging in self.staging.values_mut() {
            staging.content.sync();
        }
    }

    /// Ends the containers, and loses what was not synced.
    pub(crate) fn power_loss(&mut self) {
        self.mounts.clear();
        for copy in self.copies.values_mut() {
            copy.content.visible.clone_from(&copy.content.synced);
            copy.stamp.clone_from(&copy.synced_stamp);
        }
        let slots = self.standby.values_mut().map(|(_, content)| content);
        for content in slots.chain(self.backup_copies.values_mut()) {
            content.visible.clone_from(&content.synced);
        }
        for Staging { content, .. } in self.staging.values_mut() {
            content.visible.clone_from(&content.synced);
        }
    }
}
