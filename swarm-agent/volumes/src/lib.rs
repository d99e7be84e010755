//! Named volumes. Those of Docker's `local` driver are a directory each, below the state directory;
//! [`plugin`] has the others.
//!
//! A volume gets its name when it is complete. Until then it is made in a directory beside the
//! volumes that no container can mount: of two containers that need a new volume at once, neither
//! sees the other's half-copied files, and none can plant a link where the agent is about to write.
//! Removal takes the same steps in reverse.
//!
//! The crate also executes the node's part in moves, standby copies and backups, which
//! [`swarm_agent_core::volumes::keeper`] decides. Each of these modules imports only from the rows
//! below its own.
//!
//! | module | subject |
//! |---|---|
//! | `driver` | the loop around the keeper, and the agent's requests to it |
//! | `jobs` | the keeper's jobs: passes, freezes, marks |
//! | `host` | the traits [`Containers`] and [`Leader`], which the agent implements |
//! | `disk` | the files of homes, staging directories, slots and local copies |

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_executor_base::sys::blocking::sync_tree;
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::sys::{dir_tree, mount_table};
use swarm_executor_base::{Error, Timestamp};
use swarm_model::types::VolumeDriver;

use self::record::Record;

mod change_options;
pub mod copy;
mod disk;
mod driver;
mod host;
mod jobs;
mod mount;
pub mod plugin;
mod populate;
mod record;

pub use change_options::Kept;
pub use disk::{Staging, VolumeDisk};
pub use driver::{Driver, OutgoingPass, VolumeKeeper};
pub use host::{Containers, Leader};
pub use mount::check_options;

/// A named volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    /// Where its data is on the host. A plugin need not say.
    pub mountpoint: PathBuf,
    pub labels: BTreeMap<String, String>,
    pub driver: VolumeDriver,
    /// Whether its plugin has the scope `global`.
    pub is_global: bool,
    /// What its plugin reports about it.
    pub status: Option<serde_json::Value>,
    /// Those of the local driver say what is mounted as the volume: `type`, `device` and `o`.
    pub options: BTreeMap<String, String>,
    pub created_at: Timestamp,
}

/// `<state>/volumes/<name>/{_data,volume.json}`.
#[derive(Clone, Debug)]
pub struct VolumeStore {
    root: PathBuf,
    /// Held while a lost record is replaced.
    restoring: Arc<Mutex<()>>,
}

/// Directories with this begin are not volumes (yet, or any more); no volume can be called so.
const STAGING_PREFIX: &str = ".aside-";

impl VolumeStore {
    /// Removes what an earlier agent left half-made or half-removed, and repairs damaged records.
    pub fn open(state_dir: &Path) -> Result<Self, Error> {
        let root = state_dir.join("volumes");
        fs::create_dir_all(&root).map_err(Error::file("create", &root))?;
        let restoring = Arc::default();
        let store = Self { root, restoring };
        for name in store.names()? {
            let path = store.root.join(&name);
            let done = if name.starts_with(STAGING_PREFIX) {
                discard(&path)
            } else if check_name(&name).is_ok() && is_volume(&path) {
                record::repair(&path)
            } else {
                Ok(())
            };
            if let Err(error) = done {
                tracing::warn!(%error, "cannot clean up a volume; the next start tries again");
            }
        }
        store.reserve();
        Ok(store)
    }

    /// Where the data of a volume is, whether it exists or not.
    pub fn data(&self, name: &str) -> Result<PathBuf, Error> {
        check_name(name)?;
        Ok(self.root.join(name).join("_data"))
    }

    /// Makes the volume with what `fill` puts into its directory. One that exists stays as it is,
    /// labels included.
    pub fn ensure(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
        now: Timestamp,
        fill: impl FnOnce(&Path) -> Result<(), Error>,
    ) -> Result<Volume, Error> {
        let record = Record {
            labels: labels.clone(),
            options: options.clone(),
            created_at: now,
        };
        if self.get(name)?.is_some() {
            self.check_unsealed(name)?;
            return self.existing(name, record);
        }
        self.check_not_of_plugin(name)?;
        check_options(name, options)?;
        let staging = self.root.join(format!("{STAGING_PREFIX}{}", random_hex()?));
        let path = self.root.join(name);
        let made = make(&staging, &record, fill).and_then(|()| {
            fs::rename(&staging, &path).map_err(Error::file("create volume", &path))
        });
        let volume = match made {
            Ok(()) => self.volume(name, record),
            Err(error) => {
                discard(&staging)?;
                // A concurrent creation has won, and its volume is as good.
                self.get(name)?.ok_or(error)?
            }
        };
        swarm_disk::sync_parent(&path).map_err(Error::file("create volume", &path))?;
        Ok(volume)
    }

    /// The plugin that has the name of a volume that is not local.
    fn plugin_of(&self, name: &str) -> Result<Option<String>, Error> {
        plugin::records::plugin_of(&self.root.with_file_name(plugin::records::FILE), name)
    }

    fn check_not_of_plugin(&self, name: &str) -> Result<(), Error> {
        let owner = self.plugin_of(name)?;
        owner.map_or(Ok(()), |owner| Err(plugin::taken(name, &owner)))
    }

    /// Makes a volume ready for use. If its record is lost, `wanted` takes its place.
    fn existing(&self, name: &str, wanted: Record) -> Result<Volume, Error> {
        let _restoring = self.restoring.lock();
        let path = self.root.join(name);
        let record = if let Some(record) = Record::read(&path) {
            record
        } else {
            check_options(name, &wanted.options)?;
            wanted.restore(name, &path)?
        };
        let volume = self.volume(name, record);
        // Without a stat, which would wait for the server of a mounted share.
        match fs::create_dir(&volume.mountpoint) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                Err(Error::file("create", &volume.mountpoint)(error))
            }
            Ok(()) | Err(_) => Ok(volume),
        }
    }

    /// A volume whose record is lost has no labels and no options.
    pub fn get(&self, name: &str) -> Result<Option<Volume>, Error> {
        check_name(name)?;
        let path = self.root.join(name);
        let record = Record::read(&path).or_else(|| {
            // It may have been created since the first attempt.
            let lost = || Record::placeholder(&path);
            is_volume(&path).then(|| Record::read(&path).unwrap_or_else(lost))
        });
        Ok(record.map(|record| self.volume(name, record)))
    }

    /// By name.
    pub fn list(&self) -> Result<Vec<Volume>, Error> {
        let mut volumes = Vec::new();
        for name in self.names()?.iter().filter(|name| check_name(name).is_ok()) {
            volumes.extend(self.get(name)?);
        }
        Ok(volumes)
    }

    fn names(&self) -> Result<Vec<String>, Error> {
        let fail = || Error::file("list", &self.root);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.root).map_err(fail())? {
            names.extend(entry.map_err(fail())?.file_name().into_string().ok());
        }
        names.sort_unstable();
        Ok(names)
    }

    /// `users` are the containers that have it.
    pub fn remove(&self, name: &str, users: Vec<String>) -> Result<(), Error> {
        if self.get(name)?.is_none() {
            return Err(Error::NoSuchVolume {
                name: name.to_owned(),
            });
        }
        if !users.is_empty() {
            return Err(Error::VolumeInUse {
                name: name.to_owned(),
                users,
            });
        }
        let path = self.root.join(name);
        // Otherwise the removal of the directory would remove what is mounted on it.
        mount::unmount(&path.join("_data"))?;
        let failed = || Error::file("remove volume", &path);
        if let Some(point) = mount_table::first_below(&path).map_err(failed())? {
            let text = format!("{} is a mount point: unmount it first", point.display());
            return Err(failed()(std::io::Error::other(text)));
        }
        let staging = self.root.join(format!("{STAGING_PREFIX}{}", random_hex()?));
        let stamp = self.stamp(name)?;
        fs::rename(&path, &staging).map_err(Error::file("remove volume", &path))?;
        // Or a power cut could bring the volume back with a part of its files.
        swarm_disk::sync_parent(&path).map_err(Error::file("remove volume", path))?;
        let noted = self.note_removal(name, stamp.as_ref());
        discard(&staging)?;
        // A full disk has room now.
        noted.or_else(|_| self.note_removal(name, stamp.as_ref()))
    }

    fn volume(&self, name: &str, record: Record) -> Volume {
        Volume {
            name: name.to_owned(),
            mountpoint: self.root.join(name).join("_data"),
            labels: record.labels,
            options: record.options,
            created_at: record.created_at,
            ..Volume::default()
        }
    }
}

impl Volume {
    /// A volume with options that belongs to one task, and is in no [`VolumeStore`].
    pub fn unnamed(mountpoint: PathBuf, options: &BTreeMap<String, String>) -> Self {
        Self {
            mountpoint,
            options: options.clone(),
            created_at: swarm_executor_base::sys::time::now(),
            ..Self::default()
        }
    }

    /// Whether a local volume is another file system, which is mounted while a container runs with it.
    pub fn needs_mount(&self) -> bool {
        !self.options.is_empty()
    }

    /// Mounts what the options name, unless it is mounted already.
    pub fn mount(&self) -> Result<(), Error> {
        mount::mount(&self.options, &self.mountpoint)
    }

    /// Undoes [`Self::mount`].
    pub fn unmount(&self) -> Result<(), Error> {
        mount::unmount(&self.mountpoint)
    }

    /// Copies `source` into `directory`, the volume's data or a part of it, if that is empty. Also
    /// without a source, a copy that a crash has interrupted is finished.
    pub fn fill(&self, directory: &fs::File, source: Option<&fs::File>) -> std::io::Result<()> {
        // Containers that are created together wait here until the content is whole.
        // Those with a plugin's volume have waited in `Source::work_in`.
        let is_local = self.driver.is_local();
        let lock = is_local.then(|| fs::File::open(self.directory()));
        let lock = lock.transpose()?;
        lock.as_ref().map_or(Ok(()), fs::File::lock)?;
        populate::fill(directory, source, self.created_at.0)
    }

    /// Holds the data and the record.
    fn directory(&self) -> &Path {
        self.mountpoint.parent().unwrap_or(&self.mountpoint)
    }

    /// Bytes in the volume.
    pub fn size(&self) -> u64 {
        dir_tree::size(&self.mountpoint)
    }
}

/// The whole directory of a volume.
fn make(
    path: &Path,
    record: &Record,
    fill: impl FnOnce(&Path) -> Result<(), Error>,
) -> Result<(), Error> {
    let data = path.join("_data");
    fs::create_dir_all(&data).map_err(Error::file("create volume", &data))?;
    fill(&data)?;
    let synced = fs::read_dir(&data).and_then(|mut content| match content.next() {
        Some(_) => sync_tree(&data),
        None => fs::File::open(&data)?.sync_all(),
    });
    synced.map_err(Error::file("sync", &data))?;
    record.write(path)
}

/// Other directories, which the operator has put here, are left alone.
fn is_volume(path: &Path) -> bool {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let mut names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.any(|name| name == "_data" || name.starts_with("volume.json"))
}

fn discard(staging: &Path) -> Result<(), Error> {
    dir_tree::remove(staging).map_err(Error::file("remove volume", staging))
}

/// Docker's rule; also what keeps a name inside the volumes' directory.
pub fn check_name(name: &str) -> Result<(), Error> {
    let mut bytes = name.bytes();
    let first = bytes.next().is_some_and(|b| b.is_ascii_alphanumeric());
    let length = (2..=255).contains(&name.len());
    if first && length && bytes.all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b)) {
        Ok(())
    } else {
        Err(Error::InvalidVolumeName {
            name: name.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn volumes_are_made_once_and_removed_when_unused() {
        let directory = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(directory.path()).unwrap();
        let labels: BTreeMap<_, _> = [("a".to_owned(), "1".to_owned())].into();
        let none = BTreeMap::new();
        let volume = store.ensure("data", &labels, &none, Timestamp(9), |_| Ok(()));
        let volume = volume.unwrap();
        assert_eq!(volume.mountpoint, store.data("data").unwrap());
        let again = store.ensure("data", &none, &none, Timestamp(10), |_| {
            panic!("it has its content")
        });
        assert_eq!(again.unwrap(), volume);
        assert_eq!(store.list().unwrap(), [volume]);
        let error = store.remove("data", vec!["c1".into()]).unwrap_err();
        assert_eq!(error.to_string(), "remove data: volume is in use - [c1]");
        store.remove("data", vec![]).unwrap();
        let error = store.remove("data", vec![]).unwrap_err();
        assert_eq!(error.to_string(), "get data: no such volume");
    }

    #[test]
    #[ignore = "needs root"]
    fn a_volume_with_a_mount_in_it_is_not_removed() {
        use nix::mount::{MsFlags, mount};
        use nix::sched::{CloneFlags, unshare};
        use swarm_executor_base::sys::mounts::unmount;
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none).unwrap();
        let bind = |source: &Path, target: &Path| {
            mount(Some(source), target, none, MsFlags::MS_BIND, none)
        };
        let directory = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(directory.path()).unwrap();
        let none = BTreeMap::new();
        let volume = store.ensure("data", &none, &none, Timestamp(1), |_| Ok(()));
        let volume = volume.unwrap();
        let (share, point) = (directory.path().join("share"), volume.mountpoint.join("in"));
        for path in [&share, &point] {
            fs::create_dir(path).unwrap();
        }
        fs::write(share.join("file"), "").unwrap();
        bind(&share, &point).unwrap();
        let error = store.remove("data", vec![]).unwrap_err().to_string();
        assert!(
            error.ends_with("/in is a mount point: unmount it first"),
            "{error}"
        );
        assert_eq!(store.list().unwrap(), [volume]);
        unmount(&point).unwrap();
        store.remove("data", vec![]).unwrap();
        assert!(share.join("file").exists());
    }

    #[test]
    fn concurrent_creations_of_a_volume_end_in_one_complete_volume() {
        let directory = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(directory.path()).unwrap();
        let fill = |text: &'static str| {
            move |data: &Path| {
                fs::write(data.join("file"), text).map_err(Error::file("write", data))
            }
        };
        let none = BTreeMap::new();
        let slow = store.ensure("data", &none, &none, Timestamp(1), |data| {
            assert_eq!(
                store.list().unwrap(),
                [],
                "it is not listed while incomplete"
            );
            let fast = store.ensure("data", &none, &none, Timestamp(2), fill("fast"));
            assert_eq!(fast.unwrap().created_at, Timestamp(2));
            fill("slow")(data)
        });
        let volume = slow.unwrap();
        assert_eq!(volume.created_at, Timestamp(2));
        let text = fs::read_to_string(volume.mountpoint.join("file")).unwrap();
        assert_eq!(text, "fast");
        assert_eq!(
            store.names().unwrap(),
            [".reserve", "data"],
            "the loser left nothing"
        );
    }

    #[test]
    fn a_volume_that_was_not_finished_does_not_exist() {
        let directory = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(directory.path()).unwrap();
        let none = BTreeMap::new();
        let failed = store.ensure("data", &none, &none, Timestamp(1), |_| {
            Err(Error::NoCommand)
        });
        assert!(matches!(failed, Err(Error::NoCommand)));
        assert_eq!(store.names().unwrap(), [".reserve"]);
        fs::create_dir_all(store.root.join(".aside-1/_data")).unwrap();
        let store = VolumeStore::open(directory.path()).unwrap();
        assert_eq!(
            store.names().unwrap(),
            [".reserve"],
            "a crash leaves nothing"
        );
    }

    #[test]
    fn names_cannot_leave_the_directory() {
        for name in ["", "a", ".x", "../x", "a/b", "a b", "-a"] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        assert!(check_name("my_vol-1.x").is_ok());
    }
}
