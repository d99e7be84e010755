//! The folder of each container below the state directory: the files that are mounted into it, its log,
//! and what happened to it (`state.json`), which containerd does not remember beyond the task.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use serde::{Deserialize, Serialize};
use swarm_disk::Survives;

use crate::spec::ContainerId;
use crate::{Error, Exit, Timestamp, tree};

/// What happened to a container so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) exit: Option<Exit>,
    /// The container's task has been deleted, and the last line of its log is written.
    pub(crate) closed: bool,
    /// A health check has succeeded once.
    #[serde(default)]
    pub(crate) was_healthy: bool,
}

/// Folders of containers, `<state>/containers/<id>`.
#[derive(Clone, Debug)]
pub(crate) struct ContainerFolders {
    root: PathBuf,
}

/// The folder of one container.
#[derive(Clone, Debug)]
pub(crate) struct ContainerFolder {
    path: PathBuf,
}

impl ContainerFolders {
    pub(crate) fn open(state_dir: &Path) -> Result<Self, Error> {
        let root = state_dir.join("containers");
        fs::create_dir_all(&root).map_err(Error::file("create", &root))?;
        // A container may leave set-user-ID programs in a volume. Users of the host must not reach them.
        let private = fs::Permissions::from_mode(0o700);
        fs::set_permissions(state_dir, private).map_err(Error::file("protect", state_dir))?;
        Ok(Self { root })
    }

    pub(crate) fn folder(&self, id: &ContainerId) -> ContainerFolder {
        ContainerFolder {
            path: self.root.join(id.as_str()),
        }
    }

    /// Fails if the container has one already.
    pub(crate) fn create(&self, id: &ContainerId) -> Result<ContainerFolder, Error> {
        let folder = self.folder(id);
        match fs::create_dir(&folder.path) {
            Ok(()) => Ok(folder),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(Error::ContainerExists { id: id.clone() })
            }
            Err(error) => Err(Error::file("create", &folder.path)(error)),
        }
    }

    /// The identifiers of all folders.
    pub(crate) fn ids(&self) -> Result<Vec<ContainerId>, Error> {
        let fail = || Error::file("list", &self.root);
        let mut ids = Vec::new();
        for entry in fs::read_dir(&self.root).map_err(fail())? {
            let name = entry.map_err(fail())?.file_name();
            ids.extend(name.to_str().and_then(|name| ContainerId::new(name).ok()));
        }
        Ok(ids)
    }
}

impl ContainerFolder {
    pub(crate) fn hostname(&self) -> PathBuf {
        self.path.join("hostname")
    }

    pub(crate) fn hosts(&self) -> PathBuf {
        self.path.join("hosts")
    }

    pub(crate) fn resolv_conf(&self) -> PathBuf {
        self.path.join("resolv.conf")
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("json.log")
    }

    pub(crate) fn log_shim_config(&self) -> PathBuf {
        self.path.join("log-shim.json")
    }

    /// Data of the container's anonymous volumes.
    pub(crate) fn anonymous_volume(&self, index: usize) -> PathBuf {
        self.path.join("volumes").join(index.to_string())
    }

    /// Mount point that exists only while the container is made, or its files are opened after its end.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.path.join("scratch")
    }

    /// Empty for a container that has not been started yet.
    pub(crate) fn history(&self) -> Result<History, Error> {
        let path = self.path.join("state.json");
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| Error::file("read", path)(error.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(History::default()),
            Err(error) => Err(Error::file("read", path)(error)),
        }
    }

    /// Replaces the file in one step, so that a reader sees the old or the new history.
    pub(crate) fn save_history(&self, history: &History) -> Result<(), Error> {
        let path = self.path.join("state.json");
        let json = serde_json::to_vec(history)
            .map_err(|error| Error::file("write", &path)(error.into()))?;
        swarm_disk::replace(&path, &json, 0o644, Survives::PowerCut)
            .map_err(Error::file("write", path))
    }

    /// With the log and the anonymous volumes. An agent that was killed may have left an image mounted here.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        match umount2(&self.scratch(), MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::ENOENT | Errno::EINVAL) => {}
            Err(errno) => return Err(Error::file("unmount", self.scratch())(errno.into())),
        }
        tree::remove(&self.path).map_err(Error::file("remove", &self.path))
    }
}

/// Writes a file in a container's folder.
pub(crate) fn write_file(path: &Path, content: &[u8]) -> Result<(), Error> {
    fs::write(path, content).map_err(Error::file("write", path))
}

/// 16 random bytes as text, for names that must not meet.
pub(crate) fn random_hex() -> Result<String, Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::file("read", "/dev/urandom")(io::Error::other(error.to_string()))
    })?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_saved_and_a_folder_is_created_once() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        let folders = ContainerFolders::open(&state).unwrap();
        let mode = fs::metadata(state).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "closed to the host's users");
        let id = ContainerId::new("c1").unwrap();
        let folder = folders.create(&id).unwrap();
        assert_eq!(folder.history().unwrap(), History::default());
        let exit = Exit {
            code: 7,
            at: Timestamp(5),
            oom_killed: true,
            error: None,
        };
        let history = History {
            started_at: Some(Timestamp(3)),
            exit: Some(exit),
            closed: false,
            was_healthy: true,
        };
        folder.save_history(&history).unwrap();
        assert_eq!(folder.history().unwrap(), history);
        assert!(matches!(
            folders.create(&id),
            Err(Error::ContainerExists { .. })
        ));
        assert_eq!(folders.ids().unwrap(), [id]);
        folder.remove().unwrap();
        folder.remove().unwrap();
        assert!(folders.ids().unwrap().is_empty());
    }
}
