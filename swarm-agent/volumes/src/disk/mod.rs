//! The files by which a node takes part in the homes and moves of volumes. What to do with them is
//! decided by [`swarm_agent_core::volumes::node_step`].
//!
//! ```text
//! NAME/home.json            the stamp: which data this is, and its seal
//! .incoming/NAME/           the staging directory of a move to this node, with incoming.json
//! .outgoing/NAME/           the copier's index at the source of a move
//! .reserve                  one block, so that a stamp can change on a full disk
//! .removed/NAME             the identifier of the data that `volume rm` has removed
//! .standby/NAME/0, 1        the slots of a standby copy, each with slot.json
//! .standby-index/NAME/0, 1  the copier's index for each, at the home
//! .backup/NAME/             the local copy that a backup uploads, with the copier's index
//! .restored/NAME/           a fetched snapshot, with restore.json, until the leader commits it
//! ```

mod backup;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, RenameFlags, StatxAttributes, StatxFlags};
use serde::{Serialize, de::DeserializeOwned};
use swarm_agent_core::volumes::{Incoming, LocalCopy, NodeStep, OnDisk, Stamp, room::DiskUsage};
use swarm_disk::Survives;
use swarm_executor_base::Error;
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::sys::{dir_tree, time};

pub use self::backup::Staging;
pub(crate) use self::backup::data_bytes;
use super::{Record, STAGING_PREFIX, Volume, VolumeStore, check_name, discard};

const STAMP: &str = "home.json";
const PROGRESS: &str = "incoming.json";
const INCOMING: &str = ".incoming";
const OUTGOING: &str = ".outgoing";
const REMOVED: &str = ".removed";
const RESERVE: &str = ".reserve";
/// Holds the copier's index in place of a disk that has less than `INDEX_ROOM` free.
const OUTGOING_IN_MEMORY: &str = "/run/swarm-outgoing";
/// Enough for the indexes of two passes over 180 GiB.
const INDEX_ROOM: u64 = 256 << 20;

/// The volumes of a node, as the swarm's records concern them. Every method blocks, and what it
/// changes survives a power cut.
#[derive(Clone, Debug)]
pub struct VolumeDisk(VolumeStore);

impl VolumeDisk {
    /// `state_dir` is the executor's.
    pub fn new(state_dir: &Path) -> Self {
        Self(VolumeStore {
            root: state_dir.join("volumes"),
            restoring: Arc::default(),
        })
    }

    fn path(&self, directory: &str, name: &str) -> Result<PathBuf, Error> {
        check_name(name)?;
        Ok(self.0.root.join(directory).join(name))
    }

    pub fn volume(&self, name: &str) -> Result<Option<Volume>, Error> {
        self.0.get(name)
    }

    pub fn stamp(&self, name: &str) -> Result<Option<Stamp>, Error> {
        read(&self.path("", name)?.join(STAMP))
    }

    pub fn read(&self, name: &str) -> Result<OnDisk, Error> {
        let stamp = self.stamp(name)?;
        let copy = self
            .0
            .get(name)?
            .filter(|it| it.needs_mount() || it.mountpoint.exists());
        let copy = copy.map(|volume| LocalCopy {
            stamp,
            has_options: volume.needs_mount(),
            is_mount_point: !volume.needs_mount() && is_mount_root(&volume.mountpoint),
            is_empty: !volume.needs_mount()
                && !fs::read_dir(&volume.mountpoint).is_ok_and(|mut it| it.next().is_some()),
            labels: volume.labels,
        });
        let of_plugin = LocalCopy {
            has_options: true,
            ..LocalCopy::default()
        };
        let copy = match copy {
            None => self.0.plugin_of(name)?.map(|_| of_plugin),
            Some(copy) => Some(copy),
        };
        let staging = self.path(INCOMING, name)?;
        let incoming = read(&staging.join(PROGRESS))?;
        Ok(OnDisk {
            copy,
            incoming: incoming.or_else(|| staging.exists().then(Incoming::default)),
            removed: read(&self.path(REMOVED, name)?)?,
            standby: self.slots(name)?,
            restored: self.restored(name)?,
        })
    }

    /// Carries out a step that changes the disk, and returns whether it was one.
    pub fn apply(&self, name: &str, step: &NodeStep) -> Result<bool, Error> {
        let (own, staging) = (self.path("", name)?, self.path(INCOMING, name)?);
        if matches!(step, NodeStep::Write(_) | NodeStep::SetAside) && !own.exists() {
            self.0.check_not_of_plugin(name)?;
        }
        match step {
            NodeStep::Write(stamp) => {
                let path = own.join(STAMP);
                write(&path, stamp)
                    .or_else(|error| self.swap_in(&path, stamp).map_err(|_| error))?;
                self.forget_removal(name)?;
            }
            NodeStep::Create(stamp) => {
                self.clear_name(name)?;
                let none = BTreeMap::new();
                let add_stamp = |data: &Path| write(&data.with_file_name(STAMP), stamp);
                self.0.ensure(name, &none, &none, time::now(), add_stamp)?;
            }
            NodeStep::Install(stamp) => self.install(name, &staging, stamp)?,
            NodeStep::Promote(slot, stamp) => {
                self.install(name, &self.slot(name, *slot)?, stamp)?;
            }
            NodeStep::InstallRestored(stamp) => {
                self.install(name, &self.path(backup::RESTORED, name)?, stamp)?;
            }
            NodeStep::SetAside => self.set_aside(name, &own)?,
            NodeStep::SetAsideIncoming => self.set_aside(name, &staging)?,
            NodeStep::Delete => {
                tracing::info!(
                    volume = name,
                    "deleting a copy of a volume that has a new home, or whose service was removed"
                );
                // A task may wait for the name. The next agent finishes what this thread does not.
                let aside = self.hide(&own)?;
                std::thread::spawn(move || {
                    if let Err(error) = discard(&aside) {
                        tracing::warn!(%error, "cannot delete a copy; the next start tries again");
                    }
                });
            }
            NodeStep::DeleteIncoming => discard(&self.hide(&staging)?)?,
            NodeStep::Rest
            | NodeStep::SetAsideUnused
            | NodeStep::DeleteUnused
            | NodeStep::Compare(_)
            | NodeStep::Report(_)
            | NodeStep::Measure
            | NodeStep::Copy { .. } => {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn install(&self, name: &str, from: &Path, stamp: &Stamp) -> Result<(), Error> {
        let own = self.path("", name)?;
        self.clear_name(name)?;
        write(&from.join(STAMP), stamp)?;
        rename(from, &own)?;
        remove(&own.join(PROGRESS))?;
        remove(&own.join(standby::MARK))?;
        remove(&own.join(backup::MARK))?;
        self.forget_removal(name)
    }

    /// Replaces a stamp without a new block: the reserve takes it, and the old stamp becomes the
    /// reserve.
    fn swap_in(&self, path: &Path, stamp: &Stamp) -> io::Result<()> {
        static RESERVE_IN_USE: Mutex<()> = Mutex::new(());
        let _alone = RESERVE_IN_USE.lock();
        let (reserve, json) = (self.0.root.join(RESERVE), serde_json::to_vec(stamp)?);
        let file = fs::OpenOptions::new().write(true).open(&reserve)?;
        file.write_all_at(&json, 0)?;
        file.set_len(json.len() as u64)?;
        file.sync_all()?;
        rustix::fs::renameat_with(CWD, &reserve, CWD, path, RenameFlags::EXCHANGE)?;
        swarm_disk::sync_parent(path).and_then(|()| swarm_disk::sync_parent(&reserve))
    }

    /// Sets aside what is left of a volume whose data directory is gone.
    fn clear_name(&self, name: &str) -> Result<(), Error> {
        let own = self.path("", name)?;
        if own.exists() && !own.join("_data").exists() {
            self.set_aside(name, &own)?;
        }
        Ok(())
    }

    /// Makes a directory a volume of a new name, which containers can mount and no prune removes.
    fn set_aside(&self, name: &str, from: &Path) -> Result<(), Error> {
        let (start, suffix) = (name.get(..200).unwrap_or(name), random_hex()?);
        let aside = format!("{start}.aside-{}", suffix.get(..8).unwrap_or(&suffix));
        let to = self.path("", &aside)?;
        rename(from, &to)?;
        tracing::warn!(
            volume = name,
            aside,
            "a copy that is not the swarm's is set aside"
        );
        let stamp = Stamp {
            is_kept: true,
            ..Stamp::default()
        };
        write(&to.join(STAMP), &stamp)?;
        remove(&to.join(PROGRESS))
    }

    fn hide(&self, path: &Path) -> Result<PathBuf, Error> {
        let aside = self
            .0
            .root
            .join(format!("{STAGING_PREFIX}{}", random_hex()?));
        rename(path, &aside)?;
        Ok(aside)
    }

    /// The directory into which the move copies. It is made if the move has none yet.
    pub fn staging(
        &self,
        name: &str,
        incoming: &Incoming,
        labels: &BTreeMap<String, String>,
    ) -> Result<PathBuf, Error> {
        let staging = self.path(INCOMING, name)?;
        let data = staging.join("_data");
        if !staging.exists() {
            fs::create_dir_all(&data).map_err(Error::file("create", &data))?;
            let record = Record {
                labels: labels.clone(),
                options: BTreeMap::new(),
                created_at: time::now(),
            };
            record.write(&staging)?;
            for directory in staging.ancestors().take(2) {
                swarm_disk::sync_parent(directory).map_err(Error::file("sync", directory))?;
            }
            self.note_incoming(name, incoming)?;
        }
        Ok(data)
    }

    /// Records how far the staging directory is.
    pub fn note_incoming(&self, name: &str, incoming: &Incoming) -> Result<(), Error> {
        write(&self.path(INCOMING, name)?.join(PROGRESS), incoming)
    }

    /// The data directory of the move to this node.
    pub fn staging_data(&self, name: &str) -> Result<PathBuf, Error> {
        Ok(self.path(INCOMING, name)?.join("_data"))
    }

    /// The bytes that are used on the volumes' disk, and those that are left.
    pub fn usage(&self) -> Result<DiskUsage, Error> {
        let found = rustix::fs::statvfs(&self.0.root).map_err(io::Error::from);
        let found = found.map_err(Error::file("measure", &self.0.root))?;
        let used_blocks = found.f_blocks.saturating_sub(found.f_bfree);
        Ok(DiskUsage {
            used: used_blocks.saturating_mul(found.f_frsize),
            free: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    /// Where the copier keeps what it has sent of a volume.
    pub fn index(&self, name: &str) -> Result<PathBuf, Error> {
        let [on_disk, in_memory] = self.indexes(name)?;
        if !in_memory.exists() && self.usage()?.free >= INDEX_ROOM {
            return Ok(on_disk);
        }
        let made = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&in_memory);
        made.map_err(Error::file("create", &in_memory))?;
        Ok(in_memory)
    }

    fn indexes(&self, name: &str) -> Result<[PathBuf; 2], Error> {
        let root = fs::metadata(&self.0.root).map_err(Error::file("read", &self.0.root))?;
        // Several agents may share a host.
        let key = format!(
            "{}-{}-{}",
            root.dev(),
            root.ino(),
            name.get(..200).unwrap_or(name)
        );
        Ok([
            self.path(OUTGOING, name)?,
            Path::new(OUTGOING_IN_MEMORY).join(key),
        ])
    }

    /// The next pass of the volume is then a full one.
    pub fn forget_index(&self, name: &str) -> Result<(), Error> {
        for index in self.indexes(name)?.into_iter().filter(|it| it.exists()) {
            dir_tree::remove(&index).map_err(Error::file("remove", index))?;
        }
        Ok(())
    }

    pub fn forget_removal(&self, name: &str) -> Result<(), Error> {
        remove(&self.path(REMOVED, name)?)
    }

    /// The volumes of which something is kept outside their own directory.
    pub fn leftovers(&self) -> BTreeSet<String> {
        let lists = [
            INCOMING,
            OUTGOING,
            REMOVED,
            standby::SLOTS,
            standby::INDEXES,
            backup::COPIES,
        ]
        .map(|it| fs::read_dir(self.0.root.join(it)));
        let entries = lists.into_iter().flatten().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| check_name(name).is_ok()).collect()
    }
}

impl VolumeStore {
    /// Makes the reserve, unless the disk is full already.
    pub(super) fn reserve(&self) {
        let path = self.root.join(RESERVE);
        if !path.exists() {
            drop(write(&path, &()));
        }
    }

    /// The swarm's mark on a volume, if the managers have recorded it.
    pub fn stamp(&self, name: &str) -> Result<Option<Stamp>, Error> {
        read(&self.root.join(name).join(STAMP))
    }

    /// Refuses the copy that a move has left behind, or is about to.
    pub(super) fn check_unsealed(&self, name: &str) -> Result<(), Error> {
        match self.stamp(name)? {
            Some(stamp) if stamp.sealed != 0 => Err(Error::VolumeSealed {
                name: name.to_owned(),
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// Notes that the operator has removed the data with this stamp, which was thus not lost.
    pub(super) fn note_removal(&self, name: &str, stamp: Option<&Stamp>) -> Result<(), Error> {
        let Some(id) = stamp.and_then(Stamp::data) else {
            return Ok(());
        };
        let directory = self.root.join(REMOVED);
        fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
        write(&directory.join(name), id)
    }
}

fn is_mount_root(path: &Path) -> bool {
    let found = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    found.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// A damaged file counts as missing. The volume then waits for `volume adopt`, if it is kept.
fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    match fs::read(path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(None)
        }
        Err(error) => Err(Error::file("read", path)(error)),
    }
}

fn write(path: &Path, value: &impl Serialize) -> Result<(), Error> {
    let json = serde_json::to_vec(value).map_err(io::Error::from);
    json.and_then(|json| swarm_disk::replace(path, &json, 0o644, Survives::PowerCut))
        .map_err(Error::file("write", path))
}

fn remove(path: &Path) -> Result<(), Error> {
    if !path.exists() {
        return Ok(());
    }
    swarm_disk::remove(path).map_err(Error::file("remove", path))
}

fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    let renamed = fs::rename(from, to).and_then(|()| swarm_disk::sync_parent(to));
    let synced = renamed.and_then(|()| swarm_disk::sync_parent(from));
    synced.map_err(Error::file("rename", from))
}

#[cfg(test)]
mod tests {
    use swarm_executor_base::Timestamp;
    use swarm_samples::{distinct_samples, lost_from, releases_and_present};

    use super::*;

    fn disk() -> (tempfile::TempDir, VolumeDisk, Stamp) {
        let directory = tempfile::tempdir().unwrap();
        VolumeStore::open(directory.path()).unwrap();
        let stamp = Stamp {
            id: "a".repeat(25).parse().unwrap(),
            ..Stamp::default()
        };
        let disk = VolumeDisk::new(directory.path());
        (directory, disk, stamp)
    }

    fn ensure(disk: &VolumeDisk, name: &str) -> Result<Volume, Error> {
        let none = BTreeMap::new();
        disk.0.ensure(name, &none, &none, Timestamp(1), |_| Ok(()))
    }

    #[test]
    fn the_homes_of_every_release_keep_their_stamps_moves_and_removals() {
        let write_files = |directory: &Path| {
            let (store, disk) = (VolumeStore::open(directory)?, VolumeDisk::new(directory));
            let stamp: Stamp = distinct_samples().unwrap().remove(0);
            let incoming: Incoming = distinct_samples().unwrap().remove(0);
            let data = ensure(&disk, "home")?.mountpoint;
            let staged = disk.staging("arriving", &incoming, &BTreeMap::new())?;
            // Git keeps no empty directory.
            write(&data.join("file"), &1)?;
            write(&staged.join("file"), &2)?;
            disk.apply("home", &NodeStep::Write(stamp.clone()))?;
            store.note_removal(
                "removed",
                Some(&Stamp {
                    id: stamp.id,
                    ..Stamp::default()
                }),
            )
        };
        let write_files = |directory: &Path| write_files(directory).map_err(io::Error::other);
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("homes", present.path(), write_files).unwrap() {
            let (disk, files) = (VolumeDisk::new(&release), release.join("volumes"));
            let stamp = disk.read("home").unwrap().copy.unwrap().stamp;
            let incoming = disk.read("arriving").unwrap().incoming;
            let removed = disk.read("removed").unwrap().removed;
            let lost = [
                lost_from(&files.join("home/home.json"), &stamp),
                lost_from(&files.join(".incoming/arriving/incoming.json"), &incoming),
                lost_from(&files.join(".removed/removed"), &removed),
            ];
            assert_eq!(lost.map(Result::unwrap), [None, None, None]);
        }
    }

    #[test]
    fn no_container_gets_a_sealed_volume_until_it_is_set_aside() {
        let (_directory, disk, stamp) = disk();
        let file = ensure(&disk, "data").unwrap().mountpoint.join("file");
        fs::write(file, "old").unwrap();
        let sealed = Stamp { sealed: 7, ..stamp };
        disk.apply("data", &NodeStep::Write(sealed)).unwrap();
        let refused = ensure(&disk, "data").unwrap_err();
        assert!(matches!(refused, Error::VolumeSealed { .. }));
        disk.apply("data", &NodeStep::SetAside).unwrap();
        let [aside] = &disk.0.list().unwrap()[..] else {
            panic!("one volume is left");
        };
        assert!(aside.name.starts_with("data.aside-"));
        let file = ensure(&disk, &aside.name).unwrap().mountpoint.join("file");
        assert_eq!(fs::read_to_string(file).unwrap(), "old");
    }

    #[test]
    #[ignore = "needs root"]
    fn a_full_disk_takes_the_seals_of_several_volumes_and_no_index() {
        use nix::mount::{MntFlags, MsFlags, mount, umount2};
        let (directory, _, stamp) = disk();
        let (path, tmpfs) = (directory.path(), Some("tmpfs"));
        mount(tmpfs, path, tmpfs, MsFlags::empty(), Some("size=1m")).unwrap();
        let outcome = std::panic::catch_unwind(|| {
            VolumeStore::open(path).unwrap();
            let (disk, names) = (VolumeDisk::new(path), ["db", "wal"]);
            for name in names {
                disk.apply(name, &NodeStep::Create(stamp.clone())).unwrap();
            }
            let sealed = Stamp {
                sealed: 7,
                ..stamp.clone()
            };
            for name in names {
                fs::write(path.join(name), vec![1; 2 << 20]).unwrap_err();
                disk.apply(name, &NodeStep::Write(sealed.clone())).unwrap();
                assert_eq!(disk.stamp(name).unwrap().as_ref(), Some(&sealed));
            }
            let index = disk.index("db").unwrap();
            fs::write(index.join("index"), "text").unwrap();
            disk.forget_index("db").unwrap();
            assert!(!index.exists());
        });
        umount2(path, MntFlags::MNT_DETACH).unwrap();
        outcome.unwrap();
    }

    #[test]
    fn a_staging_directory_is_no_volume_until_it_is_installed_with_its_labels() {
        let (_directory, disk, stamp) = disk();
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        let incoming = Incoming {
            epoch: 3,
            ..Incoming::default()
        };
        let data = disk.staging("data", &incoming, &labels).unwrap();
        fs::write(data.join("file"), "new").unwrap();
        assert_eq!(disk.0.list().unwrap(), []);
        assert_eq!(disk.read("data").unwrap().incoming, Some(incoming));
        disk.apply("data", &NodeStep::Install(stamp.clone()))
            .unwrap();
        let copy = LocalCopy {
            stamp: Some(stamp),
            labels: labels.clone(),
            ..LocalCopy::default()
        };
        let installed = OnDisk {
            copy: Some(copy),
            ..OnDisk::default()
        };
        assert_eq!(disk.read("data").unwrap(), installed);
        assert_eq!(disk.volume("data").unwrap().unwrap().labels, labels);
        assert!(disk.leftovers().is_empty());
    }

    #[test]
    #[ignore = "needs root"]
    fn a_removal_by_the_operator_is_told_from_a_loss() {
        let (_directory, disk, stamp) = disk();
        disk.apply("data", &NodeStep::Create(stamp.clone()))
            .unwrap();
        fs::remove_dir(disk.0.data("data").unwrap()).unwrap();
        assert_eq!(disk.read("data").unwrap(), OnDisk::default());
        disk.0.remove("data", Vec::new()).unwrap();
        assert_eq!(disk.read("data").unwrap().removed, Some(stamp.id));
    }
}
