//! The directory of each container below the state directory: the files that are mounted into it,
//! its log, and what happened to it (`state.json`), which containerd does not remember beyond the
//! task.
//!
//! While a container is created or deleted, a marker `.transient-<id>` is beside its directory.
//! Only such a directory is a leftover if containerd does not know the container. Any other one may
//! belong to a container on a disk that is not mounted.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use nix::{
    errno::Errno,
    mount::{MntFlags, umount2},
};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use swarm_disk::Survives;
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::sys::damaged_file::report_damage;
use swarm_executor_base::sys::{dir_tree, time};
use swarm_model::types::MountKind;

use crate::spec::{ContainerId, ContainerSetup};
use crate::{Error, Exit, Timestamp};

const TRANSIENT_PREFIX: &str = ".transient-";
/// The name of the log in releases before 0.4.0.
const EARLIER_LOG: &str = "json.log";

/// What happened in the latest run of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) exit: Option<Exit>,
    /// The container's task has been deleted, and the last line of its log is written.
    pub(crate) closed: bool,
    /// A health check has succeeded once.
    #[serde(default)]
    pub(crate) was_healthy: bool,
    /// The kernel has killed one of its processes for lack of memory.
    #[serde(default)]
    pub(crate) oom_killed: bool,
    /// How often the container was started before.
    #[serde(default)]
    pub(crate) earlier_runs: u64,
}

impl History {
    /// It was started, and no end has been recorded.
    pub(crate) fn is_running(&self) -> bool {
        self.started_at.is_some() && self.exit.is_none() && !self.closed
    }

    /// Stands for a history that cannot be read. The container may have run: unless containerd
    /// still has its task, it has ended with an unknown exit code.
    fn lost(file: &Path) -> Self {
        Self {
            started_at: Some(time::modified(file)),
            ..Self::default()
        }
    }
}

/// Histories that the disk had no room for, by the directory of their container.
type Unsaved = Arc<Mutex<BTreeMap<PathBuf, History>>>;

/// Directories of containers, `<state>/containers/<id>`.
#[derive(Clone, Debug)]
pub(crate) struct ContainerDirs {
    root: PathBuf,
    unsaved: Unsaved,
}

/// The directory of one container.
#[derive(Clone, Debug)]
pub(crate) struct ContainerDir {
    path: PathBuf,
    unsaved: Unsaved,
}

impl ContainerDirs {
    pub(crate) fn open(state_dir: &Path) -> Result<Self, Error> {
        let root = state_dir.join("containers");
        fs::create_dir_all(&root).map_err(Error::file("create", &root))?;
        // A container may leave set-user-ID programs in a volume. Users of the host must not reach
        // them.
        let private = fs::Permissions::from_mode(0o700);
        fs::set_permissions(state_dir, private).map_err(Error::file("protect", state_dir))?;
        let unsaved = Unsaved::default();
        Ok(Self { root, unsaved })
    }

    pub(crate) fn directory(&self, id: &ContainerId) -> ContainerDir {
        ContainerDir {
            path: self.root.join(id.as_str()),
            unsaved: Arc::clone(&self.unsaved),
        }
    }

    /// Fails if the container has one already. The new directory is transient.
    pub(crate) fn create(&self, id: &ContainerId) -> Result<ContainerDir, Error> {
        let directory = self.directory(id);
        if directory.exists() {
            return Err(Error::ContainerExists { id: id.clone() });
        }
        directory.mark_transient();
        let created = fs::create_dir(&directory.path);
        created
            .inspect_err(|_| directory.mark_lasting())
            .map_err(Error::file("create", &directory.path))?;
        Ok(directory)
    }

    /// The containers whose creation or deletion has begun and not ended.
    pub(crate) fn transient_ids(&self) -> Result<Vec<ContainerId>, Error> {
        self.ids_after(TRANSIENT_PREFIX)
    }

    /// The standalone containers that have a volume, whether containerd knows them or not.
    pub(crate) fn users_of(&self, volume: &str) -> Result<Vec<ContainerId>, Error> {
        let mut ids = self.ids()?;
        ids.retain(|id| {
            let directory = self.directory(id);
            let names = fs::read_to_string(directory.volume_names()).unwrap_or_default();
            names.lines().any(|name| name == volume) && !directory.marker().exists()
        });
        Ok(ids)
    }

    /// The identifiers of all directories.
    pub(crate) fn ids(&self) -> Result<Vec<ContainerId>, Error> {
        self.ids_after("")
    }

    fn ids_after(&self, prefix: &str) -> Result<Vec<ContainerId>, Error> {
        let fail = || Error::file("list", &self.root);
        let mut ids = Vec::new();
        for entry in fs::read_dir(&self.root).map_err(fail())? {
            let name = entry.map_err(fail())?.file_name();
            let name = name.to_str().and_then(|name| name.strip_prefix(prefix));
            ids.extend(name.and_then(|name| ContainerId::new(name).ok()));
        }
        Ok(ids)
    }
}

impl ContainerDir {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn marker(&self) -> PathBuf {
        let id = self.path.file_name().unwrap_or_default();
        self.path
            .with_file_name(format!("{TRANSIENT_PREFIX}{}", id.display()))
    }

    /// Lets the next agent remove the directory if containerd does not have the container. A
    /// failure must not keep a container on a full disk, and can only leave a directory behind.
    pub(crate) fn mark_transient(&self) {
        if let Err(error) = File::create(self.marker()) {
            tracing::debug!(path = %self.path.display(), %error, "cannot mark a directory");
        }
    }

    /// Undoes [`Self::mark_transient`].
    pub(crate) fn mark_lasting(&self) {
        if let Err(error) = swarm_disk::remove(&self.marker()) {
            tracing::warn!(path = %self.marker().display(), %error, "cannot remove a marker");
        }
    }

    fn volume_names(&self) -> PathBuf {
        self.path.join("volume-names")
    }

    /// Notes the volumes of a standalone container for [`ContainerDirs::users_of`].
    pub(crate) fn note_volumes(&self, setup: &ContainerSetup) -> Result<(), Error> {
        let names = setup
            .spec
            .mounts
            .iter()
            .filter_map(|mount| match &mount.kind {
                MountKind::Volume(volume) => Some(volume.source.as_str()),
                MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
            });
        let text = names.collect::<Vec<_>>().join("\n");
        let is_noted = || fs::read_to_string(self.volume_names()).is_ok_and(|old| old == text);
        if setup.standalone.is_none() || text.is_empty() || is_noted() {
            return Ok(());
        }
        write_file(&self.volume_names(), text.as_bytes())
    }

    /// Exists until the container's volumes with options have been filled from its image.
    pub(crate) fn unfilled(&self) -> PathBuf {
        self.path.join("unfilled")
    }

    pub(crate) fn hostname(&self) -> PathBuf {
        self.path.join("hostname")
    }

    pub(crate) fn hosts(&self) -> PathBuf {
        self.path.join("hosts")
    }

    pub(crate) fn resolv_conf(&self) -> PathBuf {
        self.path.join("resolv.conf")
    }

    fn name_files_owner_file(&self) -> PathBuf {
        self.path.join("name-files-of")
    }

    /// The container whose `hostname`, `hosts` and `resolv.conf` this one has in place of its own.
    pub(crate) fn name_files_owner(&self) -> Option<ContainerId> {
        ContainerId::new(fs::read_to_string(self.name_files_owner_file()).ok()?).ok()
    }

    pub(crate) fn set_name_files_owner(&self, owner: &ContainerId) -> Result<(), Error> {
        write_file(&self.name_files_owner_file(), owner.as_str().as_bytes())
    }

    /// The files that are mounted at `/etc/hostname`, `/etc/hosts` and `/etc/resolv.conf`.
    pub(crate) fn name_files(&self) -> [PathBuf; 3] {
        [self.hostname(), self.hosts(), self.resolv_conf()]
    }

    /// Docker's name of the log, which log shippers look for.
    pub(crate) fn public_log(&self) -> PathBuf {
        let id = self.path.file_name().unwrap_or_default();
        self.path.join(format!("{}-json.log", id.display()))
    }

    /// The file that is written and rotated. A container that an earlier release has started keeps
    /// that release's name, because its log shim may still run.
    pub(crate) fn log(&self) -> PathBuf {
        let (public, earlier) = (self.public_log(), self.path.join(EARLIER_LOG));
        // For a moment of each rotation the file itself is missing.
        let is_earlier = !earlier.is_symlink()
            && (public.is_symlink()
                || earlier.exists()
                || (self.log_shim_config().exists() && !public.exists()));
        if is_earlier { earlier } else { public }
    }

    /// Makes the log's other name a link to it. The link is relative, so that it also works in the
    /// container of a log shipper.
    pub(crate) fn link_log(&self) {
        let (log, mut link) = (self.log(), self.public_log());
        if link == log {
            link.set_file_name(EARLIER_LOG);
        }
        if let Err(error) = symlink(log.file_name().unwrap_or_default(), &link)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            tracing::warn!(path = %link.display(), %error, "cannot link to a container's log; it has only its other name");
        }
    }

    /// Settings that the container was started without, one on each line.
    pub(crate) fn warnings(&self) -> PathBuf {
        self.path.join("warnings")
    }

    pub(crate) fn log_shim_config(&self) -> PathBuf {
        self.path.join("log-shim.json")
    }

    /// Exists if the task's anonymous volumes are to outlive the container.
    pub(crate) fn keeps_volumes(&self) -> PathBuf {
        self.path.join("keeps-volumes")
    }

    /// Has the anonymous volumes of a task from before 0.7.0, by the number of their mount.
    pub(crate) fn anonymous_volumes(&self) -> PathBuf {
        self.path.join("volumes")
    }

    pub(crate) fn anonymous_volume(&self, index: usize) -> PathBuf {
        self.anonymous_volumes().join(index.to_string())
    }

    /// Where the snapshot is mounted while the container is made, or files are copied while it does
    /// not run.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.path.join("scratch")
    }

    fn history_file(&self) -> PathBuf {
        self.path.join("state.json")
    }

    fn unsaved(&self) -> MutexGuard<'_, BTreeMap<PathBuf, History>> {
        self.unsaved.lock()
    }

    pub(crate) fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Empty for a container that has not been started yet.
    pub(crate) fn history(&self) -> History {
        if let Some(history) = self.unsaved().get(&self.path) {
            return history.clone();
        }
        match self.read_history() {
            Ok(history) => history,
            Err(error) if error.kind() == io::ErrorKind::NotFound => History::default(),
            Err(_) => History::lost(&self.history_file()),
        }
    }

    fn read_history(&self) -> io::Result<History> {
        Ok(serde_json::from_slice(&fs::read(self.history_file())?)?)
    }

    /// At the agent's start: replaces a history that is damaged or missing.
    pub(crate) fn repair(&self) {
        let Err(problem) = self.read_history() else {
            return;
        };
        // A start writes a history before it writes the logger's configuration.
        let is_new = self.exists() && !self.log_shim_config().exists();
        if problem.kind() == io::ErrorKind::NotFound && is_new {
            return;
        }
        let file = self.history_file();
        let history = History::lost(&file);
        let consequence = "unless the container still runs, it has ended with an unknown exit code";
        report_damage(&file, &problem, consequence);
        // If this fails, so does the next step, which reports it.
        drop(fs::create_dir_all(&self.path));
        self.record_history(history);
    }

    /// Replaces the file in one step, so that a reader sees the old or the new history.
    pub(crate) fn save_history(&self, history: &History, survives: Survives) -> Result<(), Error> {
        let path = self.history_file();
        let saved =
            blocking(|| swarm_disk::replace(&path, &serde_json::to_vec(history)?, 0o644, survives));
        saved.map_err(Error::file("write", path))?;
        if self.unsaved().remove(&self.path).is_some() {
            self.wake_log_readers();
        }
        Ok(())
    }

    /// Makes a history that was saved with [`Survives::Crash`] survive a power cut.
    pub(crate) fn sync_history(&self) -> Result<(), Error> {
        let path = self.history_file();
        let synced = File::open(&path).and_then(|file| file.sync_all());
        let synced = synced.and_then(|()| swarm_disk::sync_parent(&path));
        synced.map_err(Error::file("sync", path))
    }

    /// Saves what has happened and cannot be refused. On a full disk it is kept in memory, so that
    /// containers can still be stopped and removed, which makes room.
    pub(crate) fn record_history(&self, history: History) {
        self.record_history_with(history, Survives::PowerCut);
    }

    pub(crate) fn record_history_with(&self, history: History, survives: Survives) {
        if let Err(error) = self.save_history(&history, survives) {
            tracing::warn!(%error, "cannot save a container's state; it is kept only until the agent ends");
            self.unsaved().insert(self.path.clone(), history);
            self.wake_log_readers();
        }
    }

    /// They look at the history when the directory changes.
    fn wake_log_readers(&self) {
        drop(File::open(&self.path).and_then(|opened| opened.set_modified(SystemTime::now())));
    }

    /// With the log and the anonymous volumes. An agent that was killed may have left an image
    /// mounted here.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        match umount2(&self.scratch(), MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::ENOENT | Errno::EINVAL) => {}
            Err(errno) => return Err(Error::file("unmount", self.scratch())(errno.into())),
        }
        dir_tree::remove(&self.path).map_err(Error::file("remove", &self.path))?;
        self.unsaved().remove(&self.path);
        self.mark_lasting();
        Ok(())
    }
}

/// Writes a file in a container's directory. It keeps its inode, which may be mounted in the
/// container, and is not empty in between.
pub(crate) fn write_file(path: &Path, content: &[u8]) -> Result<(), Error> {
    let opened = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path);
    let written = opened.and_then(|mut file| {
        file.write_all(content)?;
        file.set_len(content.len() as u64)
    });
    written.map_err(Error::file("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_saved_and_a_directory_is_created_once() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        let directories = ContainerDirs::open(&state).unwrap();
        let mode = fs::metadata(state).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "closed to the host's users");
        let id = ContainerId::new("c1").unwrap();
        let directory = directories.create(&id).unwrap();
        assert_eq!(directory.history(), History::default());
        let exit = Exit {
            code: 7,
            at: Timestamp(5),
            oom_killed: true,
            oom_of_host: false,
            error: None,
        };
        let history = History {
            started_at: Some(Timestamp(3)),
            exit: Some(exit),
            closed: false,
            was_healthy: true,
            oom_killed: true,
            earlier_runs: 2,
        };
        directory.record_history(history.clone());
        assert_eq!(directory.history(), history);
        assert!(matches!(
            directories.create(&id),
            Err(Error::ContainerExists { .. })
        ));
        assert_eq!(directories.ids().unwrap(), [id]);
        directory.remove().unwrap();
        directory.remove().unwrap();
        assert!(directories.ids().unwrap().is_empty());
    }

    #[test]
    fn a_log_keeps_its_name_during_a_rotation_and_has_the_other_as_a_link() {
        let state = tempfile::tempdir().unwrap();
        let directories = ContainerDirs::open(state.path()).unwrap();
        for (id, was_started, file, link) in [
            ("new", false, "new-json.log", "json.log"),
            ("old", true, "json.log", "old-json.log"),
        ] {
            let directory = directories.create(&ContainerId::new(id).unwrap()).unwrap();
            let start = || fs::write(directory.log_shim_config(), "").unwrap();
            if was_started {
                start();
            }
            directory.link_log();
            start();
            directory.link_log();
            assert_eq!(directory.log(), directory.path().join(file));
            fs::write(directory.log(), id).unwrap();
            assert_eq!(fs::read_to_string(directory.path().join(link)).unwrap(), id);
            assert_eq!(directory.log(), directory.path().join(file));
        }
    }
}
