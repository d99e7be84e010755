//! `plugin-volumes.json`: which plugin has a volume, and which mounts the plugins have been asked
//! for. The names are keys and not paths, because a plugin may allow any, such as `share/part`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use swarm_disk::Survives;
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::{Error, Timestamp};

/// In the state directory.
pub(crate) const FILE: &str = "plugin-volumes.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    pub(super) volumes: BTreeMap<String, Record>,
    /// By the ID that the plugin gets.
    pub(super) mounts: BTreeMap<String, Lease>,
}

/// What the plugin does not keep of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) plugin: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) options: BTreeMap<String, String>,
    pub(super) created_at: Timestamp,
    /// The container of the task whose anonymous volume this is. Empty for other volumes.
    pub(super) task: String,
}

/// A `Mount` that may have reached the plugin, and whose `Unmount` has not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Lease {
    pub(super) plugin: String,
    pub(super) volume: String,
    /// A container, or a copy of its files.
    pub(super) holder: String,
    /// Whether the holder has ended, so that only the `Unmount` is missing.
    pub(super) is_released: bool,
    /// Whether the `Mount` is in progress, or was when the agent crashed.
    pub(super) is_in_flight: bool,
}

#[derive(Debug)]
pub(super) struct Records {
    path: PathBuf,
    stored: Mutex<Stored>,
}

impl Records {
    pub(super) fn open(path: PathBuf) -> Result<Self, Error> {
        let stored = match read(&path) {
            Err(error) if is_damage(&error) => {
                let consequence = "the plugins keep their volumes, but labels and options are lost, and earlier mounts are not released";
                swarm_disk::set_aside(&path, &error, consequence);
                Stored::default()
            }
            stored => stored.map_err(Error::file("read", &path))?,
        };
        let stored = Mutex::new(stored);
        Ok(Self { path, stored })
    }

    pub(super) fn stored(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock()
    }

    pub(super) fn volume(&self, name: &str) -> Option<Record> {
        self.stored().volumes.get(name).cloned()
    }

    pub(super) fn leases(&self, is_wanted: impl Fn(&Lease) -> bool) -> BTreeMap<String, Lease> {
        let mut leases = self.stored().mounts.clone();
        leases.retain(|_, lease| is_wanted(lease));
        leases
    }

    /// Makes a change that survives a power cut, or none.
    pub(super) fn change(&self, change: impl FnOnce(&mut Stored)) -> Result<(), Error> {
        blocking(|| {
            let mut stored = self.stored();
            let mut changed = stored.clone();
            change(&mut changed);
            if changed != *stored {
                self.write(&changed)?;
                *stored = changed;
            }
            Ok(())
        })
    }

    /// Makes a change also on a full disk. The next agent must be able to do without it.
    pub(super) fn note(&self, change: impl Fn(&mut Stored)) {
        if let Err(error) = self.change(&change) {
            tracing::warn!(%error, "cannot record the release of a volume; the next agent repeats it");
            change(&mut self.stored());
        }
    }

    fn write(&self, stored: &Stored) -> Result<(), Error> {
        let json = serde_json::to_vec(stored).map_err(io::Error::from);
        // Options may be passwords.
        json.and_then(|json| swarm_disk::replace(&self.path, &json, 0o600, Survives::PowerCut))
            .map_err(Error::file("write", &self.path))
    }
}

/// The plugin that has a name according to this file, for those who know only the disk.
pub(crate) fn plugin_of(path: &Path, name: &str) -> Result<Option<String>, Error> {
    let mut stored = read(path).map_err(Error::file("read", path))?;
    Ok(stored.volumes.remove(name).map(|record| record.plugin))
}

fn read(path: &Path) -> io::Result<Stored> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Stored::default()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

fn is_damage(error: &io::Error) -> bool {
    [io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof].contains(&error.kind())
}

#[cfg(test)]
mod tests {
    use swarm_samples::{distinct_samples, lost_from, releases_and_present};

    use super::*;

    #[test]
    fn the_plugin_volumes_of_every_release_keep_their_records_and_leases() {
        let write = |directory: &Path| {
            let sample: Stored = distinct_samples().unwrap().remove(0);
            let records = Records::open(directory.join(FILE)).unwrap();
            (records.change(|stored| *stored = sample)).map_err(io::Error::other)
        };
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("plugin-volumes", present.path(), write).unwrap() {
            let file = release.join(FILE);
            assert_eq!(lost_from(&file, &read(&file).unwrap()).unwrap(), None);
        }
    }

    #[test]
    fn records_outlive_the_agent_and_a_damaged_file_is_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let text = r#"{"volumes": {"share/part": {"plugin": "gluster", "later": 1}},
            "mounts": {"1": {"plugin": "gluster", "volume": "share/part", "holder": "c"}}}"#;
        fs::write(&path, text).unwrap();
        let records = Records::open(path.clone()).unwrap();
        assert_eq!(records.leases(|it| it.holder == "c").len(), 1);
        records.change(|stored| stored.mounts.clear()).unwrap();
        let again = Records::open(path.clone()).unwrap();
        assert_eq!(*again.stored(), *records.stored());
        assert_eq!(plugin_of(&path, "share/part").unwrap().unwrap(), "gluster");
        for damaged in ["", "\0\0"] {
            fs::write(&path, damaged).unwrap();
            let records = Records::open(path.clone()).unwrap();
            assert_eq!(*records.stored(), Stored::default());
            assert_eq!(plugin_of(&path, "share/part").unwrap(), None);
        }
    }
}
