//! The files of off-site backups: the local copies that are uploaded, and the fetched snapshots.
//!
//! A snapshot of a volume has the directory `_data` and the file `labels.json`. Later releases and
//! plain restic have to read it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_agent_copier::{
    allocated_bytes, apparent_bytes, fingerprint, punch_holes, uncompressed_bytes,
};
use swarm_agent_core::volumes::standby::is_journal;
use swarm_executor_base::Error;
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::sys::time;
use swarm_model::types::Snapshot;

use super::{VolumeDisk, read, rename, standby::make_private, write};
use crate::{Record, STAGING_PREFIX, discard};

pub(super) const COPIES: &str = ".backup";
pub(super) const RESTORED: &str = ".restored";
pub(super) const MARK: &str = "restore.json";
const LABELS: &str = "labels.json";
const MAX_LABEL_BYTES: u64 = 1 << 20;
/// The age at which a fetched snapshot counts as abandoned. Its commit follows within seconds.
const ABANDONED: Duration = Duration::from_hours(24);

/// A private directory on the volumes' disk. It is removed when dropped, or by the next agent.
#[derive(Debug)]
pub struct Staging(PathBuf);

impl Staging {
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The size of the files of a fetched snapshot, measured as before its upload.
    pub fn fetched_bytes(&self) -> Result<u64, Error> {
        // The snapshot comes from another node, and a link in its place must not be followed.
        labels(&self.0).map_err(Error::file("read the snapshot in", &self.0))?;
        Ok(data_bytes(&self.0.join("_data")))
    }

    /// Makes holes of the zeros in a fetched snapshot, if that takes more than the `space` of its
    /// volume. restic restores only the holes that cover a whole chunk, or its start.
    pub fn shrink_to(&self, space: u64) {
        let data = self.0.join("_data");
        if allocated_bytes(&data) > space {
            punch_holes(&data);
        }
    }
}

/// The length of the files in a directory, without SQLite's journals.
pub(crate) fn data_bytes(directory: &Path) -> u64 {
    apparent_bytes(directory, |name| !is_journal(name))
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = discard(&self.0) {
            tracing::warn!(%error, "cannot remove a temporary directory; the next start tries again");
        }
    }
}

impl VolumeDisk {
    /// The entries of a local copy that a snapshot has.
    pub const SNAPSHOT_ENTRIES: [&str; 2] = ["_data", LABELS];

    /// Makes a [`Staging`].
    pub fn temporary(&self) -> Result<Staging, Error> {
        let path = self
            .0
            .root
            .join(format!("{STAGING_PREFIX}{}", random_hex()?));
        make_private(&path).map(|()| Staging(path))
    }

    /// The directory of a volume's local copy, which is made if it is new.
    pub fn local_copy(&self, name: &str) -> Result<PathBuf, Error> {
        let path = self.path(COPIES, name)?;
        make_private(&path).map(|()| path)
    }

    /// Gives the local copy the labels of its volume.
    pub fn label_local_copy(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        write(&self.path(COPIES, name)?.join(LABELS), labels)
    }

    /// Gives a volume that is uploaded without a local copy the entries of a snapshot, and returns
    /// their directory. `None` if the node has no files of it.
    pub fn label_in_place(&self, name: &str) -> Result<Option<PathBuf>, Error> {
        let copy = self.read(name)?.copy;
        let Some(copy) = copy.filter(|copy| !copy.is_empty && !copy.has_options) else {
            return Ok(None);
        };

        let directory = self.path("", name)?;
        write(&directory.join(LABELS), &copy.labels)?;
        Ok(Some(directory))
    }

    /// Describes a volume's files as the snapshot that they would make now.
    pub fn measure_in_place(&self, name: &str) -> Result<Snapshot, Error> {
        let data = self.path("", name)?.join("_data");
        Ok(Snapshot {
            volume: name.to_owned(),
            time: time::now(),
            group: vec![name.to_owned()],
            space: uncompressed_bytes(&data),
            bytes: data_bytes(&data),
            files: count_files(&data).map_err(Error::file("read", &data))?,
            ..Snapshot::default()
        })
    }

    /// A number that changes with any of a volume's files.
    pub fn fingerprint_in_place(&self, name: &str) -> Result<u64, Error> {
        let (data, scratch) = (self.path("", name)?.join("_data"), self.temporary()?);
        let found = fingerprint(&data, scratch.path()).map_err(Error::file("read", &data))?;
        Ok(found.files)
    }

    /// Takes the local copy away, if there is one. Dropping the result deletes it.
    pub fn take_local_copy(&self, name: &str) -> Result<Option<Staging>, Error> {
        let path = self.path(COPIES, name)?;
        path.exists()
            .then(|| self.hide(&path).map(Staging))
            .transpose()
    }

    /// Deletes all local copies, for a node that leaves its swarm.
    pub fn forget_local_copies(&self) -> Result<(), Error> {
        let all = self.0.root.join(COPIES);
        if all.exists() {
            discard(&self.hide(&all)?)?;
        }
        Ok(())
    }

    /// The number of the restore that has fetched a whole snapshot for a name.
    pub fn restored(&self, name: &str) -> Result<Option<u64>, Error> {
        read(&self.path(RESTORED, name)?.join(MARK))
    }

    /// Keeps a snapshot that restic has written into `fetched` for the commit of its restore. Another
    /// node has made it, so only a real directory and plain labels are taken from it.
    pub fn keep_restored(&self, name: &str, number: u64, fetched: &Staging) -> Result<(), Error> {
        let (data, ready) = (fetched.0.join("_data"), self.temporary()?);
        let labels = labels(&fetched.0).map_err(Error::file("read the snapshot in", &fetched.0))?;
        rename(&data, &ready.0.join("_data"))?;
        let record = Record {
            labels,
            options: BTreeMap::new(),
            created_at: time::now(),
        };
        record.write(&ready.0)?;
        let synced = File::open(&ready.0).and_then(|it| Ok(rustix::fs::syncfs(it)?));
        synced.map_err(Error::file("sync", &ready.0))?;
        write(&ready.0.join(MARK), &number)?;
        let path = self.path(RESTORED, name)?;
        make_private(&self.0.root.join(RESTORED))?;
        if path.exists() {
            discard(&self.hide(&path)?)?;
        }
        rename(&ready.0, &path)
    }

    /// Deletes the fetched snapshots that were never committed. The store still has them.
    pub fn forget_abandoned_restores(&self) -> Result<(), Error> {
        let entries = fs::read_dir(self.0.root.join(RESTORED))
            .into_iter()
            .flatten();
        for path in entries.flatten().map(|it| it.path()) {
            if time::now().since(time::modified(&path)) > ABANDONED {
                discard(&self.hide(&path)?)?;
            }
        }
        Ok(())
    }
}

/// The number of entries below a directory that are no directories, as a pass counts them.
fn count_files(top: &Path) -> io::Result<u64> {
    let (mut open, mut count) = (vec![top.to_owned()], 0);
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                open.push(entry.path());
            } else {
                count += 1;
            }
        }
    }
    Ok(count)
}

fn labels(fetched: &Path) -> io::Result<BTreeMap<String, String>> {
    let kind = |name| fs::symlink_metadata(fetched.join(name)).map(|it| it.file_type());
    if !kind("_data")?.is_dir() || !kind(LABELS)?.is_file() {
        return Err(io::Error::other("it is not a snapshot of a volume"));
    }
    let file = File::open(fetched.join(LABELS))?;
    Ok(serde_json::from_reader(io::BufReader::new(
        file.take(MAX_LABEL_BYTES),
    ))?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use swarm_agent_core::volumes::{NodeStep, Stamp};

    use super::*;
    use crate::VolumeStore;

    #[test]
    fn a_fetched_snapshot_becomes_a_volume_only_if_its_data_is_a_directory() {
        let state = tempfile::tempdir().unwrap();
        VolumeStore::open(state.path()).unwrap();
        let disk = VolumeDisk::new(state.path());
        let fetched = disk.temporary().unwrap();
        fs::write(fetched.path().join(LABELS), r#"{"tier":"db"}"#).unwrap();
        let data = fetched.path().join("_data");
        symlink(state.path(), &data).unwrap();
        disk.keep_restored("data", 7, &fetched).unwrap_err();
        assert_eq!(disk.restored("data").unwrap(), None);

        fs::remove_file(&data).unwrap();
        fs::create_dir(&data).unwrap();
        fs::write(data.join("file"), "row").unwrap();
        disk.keep_restored("data", 7, &fetched).unwrap();
        disk.forget_abandoned_restores().unwrap();
        assert_eq!(disk.read("data").unwrap().restored, Some(7));
        let install = NodeStep::InstallRestored(Stamp::default());
        assert!(disk.apply("data", &install).unwrap());
        let volume = disk.volume("data").unwrap().unwrap();
        assert_eq!(fs::read(volume.mountpoint.join("file")).unwrap(), b"row");
        assert_eq!(volume.labels["tier"], "db");
        assert_eq!(disk.restored("data").unwrap(), None);
    }
}
