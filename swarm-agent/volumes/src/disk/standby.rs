//! The files of standby copies. They are no volumes, so nothing mounts or prunes them.
//! [`swarm_agent_core::volumes::standby`] decides.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use swarm_agent_core::volumes::Stamp;
use swarm_agent_core::volumes::standby::{self, Cleanup, Slot, Slots};
use swarm_executor_base::Error;
use swarm_executor_base::sys::{dir_tree, time};
use swarm_model::types::Generation;

use super::{STAMP, VolumeDisk, read, write};
use crate::{Record, discard};

pub(super) const SLOTS: &str = ".standby";
pub(super) const INDEXES: &str = ".standby-index";
pub(super) const MARK: &str = "slot.json";

impl VolumeDisk {
    /// The directory with both slots.
    pub fn standby(&self, name: &str) -> Result<PathBuf, Error> {
        self.path(SLOTS, name)
    }

    pub(super) fn slot(&self, name: &str, number: u8) -> Result<PathBuf, Error> {
        Ok(self.standby(name)?.join(number.to_string()))
    }

    /// The data directory of a slot.
    pub fn slot_data(&self, name: &str, number: u8) -> Result<PathBuf, Error> {
        Ok(self.slot(name, number)?.join("_data"))
    }

    pub fn slots(&self, name: &str) -> Result<Slots, Error> {
        let one = |number| -> Result<_, Error> {
            let slot = self.slot(name, number)?;
            let mark = read(&slot.join(MARK))?.filter(|_| slot.join("_data").exists());
            Ok(mark.or_else(|| slot.exists().then(Slot::default)))
        };
        Ok([one(0)?, one(1)?])
    }

    /// See [`standby::good_copy`].
    pub fn good_copy(&self, name: &str) -> Result<Option<Generation>, Error> {
        let mut failure = None;
        let good = standby::good_copy(name, |name| {
            self.slots(name)
                .map_err(|error| failure = Some(error))
                .unwrap_or_default()
        });
        failure.map_or(Ok(good), Err)
    }

    /// Writes the mark of a slot, which is made if it is new. Returns its data directory.
    pub fn mark_slot(&self, name: &str, number: u8, mark: &Slot) -> Result<PathBuf, Error> {
        let slot = self.slot(name, number)?;
        if !slot.exists() {
            make_private(&self.standby(name)?)?;
            fs::create_dir(&slot).map_err(Error::file("create", &slot))?;
            for directory in slot.ancestors().take(3) {
                swarm_disk::sync_parent(directory).map_err(Error::file("sync", directory))?;
            }
        }
        write(&slot.join(MARK), mark)?;
        let data = slot.join("_data");
        fs::create_dir_all(&data).map_err(Error::file("create", &data))?;
        Ok(data)
    }

    /// Gives a slot what it needs to become a volume.
    pub fn label_slot(
        &self,
        name: &str,
        number: u8,
        labels: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let record = Record {
            labels,
            options: BTreeMap::new(),
            created_at: time::now(),
        };
        record.write(&self.slot(name, number)?)
    }

    pub fn clean_up(&self, name: &str, step: Cleanup) -> Result<(), Error> {
        match step {
            Cleanup::SetAside(number) => {
                let slot = self.slot(name, number)?;
                // First, so that no prune ever sees it without.
                write(
                    &slot.join(STAMP),
                    &Stamp {
                        is_kept: true,
                        ..Stamp::default()
                    },
                )?;
                self.set_aside(name, &slot)?;
            }
            Cleanup::Delete(number) => discard(&self.hide(&self.slot(name, number)?)?)?,
        }
        let _has_other_slot = fs::remove_dir(self.standby(name)?);
        Ok(())
    }

    /// The directory with the copier's index of a slot, and the spool of the frozen pass.
    pub fn standby_index(&self, name: &str, number: u8) -> Result<PathBuf, Error> {
        let index = self.path(INDEXES, name)?.join((number % 2).to_string());
        make_private(&index).map(|()| index)
    }

    pub fn forget_standby_indexes(&self, name: &str) -> Result<(), Error> {
        let indexes = self.path(INDEXES, name)?;
        if !indexes.exists() {
            return Ok(());
        }
        dir_tree::remove(&indexes).map_err(Error::file("remove", indexes))
    }
}

pub(super) fn make_private(directory: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory);
    made.map_err(Error::file("create", directory))
}

#[cfg(test)]
mod tests {
    use std::io;

    use swarm_agent_core::volumes::standby::SlotState;
    use swarm_samples::{copy_release, distinct_samples, lost_from, releases_and_present};

    use super::*;
    use crate::VolumeStore;

    /// The volume, number, state and cycle of each slot. Cycle 3 has just begun.
    const GROUP: [(&str, u8, SlotState, u64); 4] = [
        ("data", 0, SlotState::Incomplete, 3),
        ("data", 1, SlotState::Complete, 2),
        ("wal", 0, SlotState::Superseded, 1),
        ("wal", 1, SlotState::Complete, 2),
    ];

    fn write_release(directory: &Path) -> Result<(), Error> {
        VolumeStore::open(directory)?;
        let disk = VolumeDisk::new(directory);
        for (name, number, state, cycle) in GROUP {
            let mut mark: Slot = distinct_samples().unwrap().remove(0);
            (mark.state, mark.generation.cycle) = (state, cycle);
            mark.generation.group = vec!["data".into(), "wal".into()];
            write(&disk.mark_slot(name, number, &mark)?.join("file"), &cycle)?;
            disk.label_slot(name, number, [("tier".into(), "db".into())].into())?;
        }
        Ok(())
    }

    #[test]
    fn the_standby_copies_of_every_release_keep_their_complete_generation() {
        let write = |directory: &Path| write_release(directory).map_err(io::Error::other);
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("standby", present.path(), write).unwrap() {
            let copy = tempfile::tempdir().unwrap();
            copy_release(&release, copy.path()).unwrap();
            VolumeStore::open(copy.path()).unwrap();
            let disk = VolumeDisk::new(copy.path());
            for (name, number, _, cycle) in GROUP {
                let slot = disk.slot(name, number).unwrap();
                let mark = &disk.slots(name).unwrap()[usize::from(number)];
                assert_eq!(lost_from(&slot.join(MARK), mark).unwrap(), None);
                assert_eq!(read(&slot.join("_data/file")).unwrap(), Some(cycle));
                assert_eq!(disk.good_copy(name).unwrap().unwrap().cycle, 2);
            }
        }
    }
}
