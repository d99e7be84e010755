//! Finds what fills a disk. That reads every directory of ours on it, so it happens in the background,
//! and only while the disk is nearly full.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use swarm_agent_executor::{ContainerId, Executor};
use swarm_model::types::FullDisk;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{Instant, timeout},
};

use super::Directories;
use crate::host::disk::bytes_and_inodes;

/// How long a finding waits for its consumer before it is reported without one.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// The pause between two surveys, as a multiple of the last one's duration.
const PAUSE_FACTOR: u32 = 20;

#[derive(Debug, PartialEq, Eq)]
enum Consumer {
    Volume(String),
    /// The log and the anonymous volumes of the container with this identifier.
    Container(String),
    Containerd,
    /// Another directory of the agent.
    Directory(PathBuf),
    Foreign,
}

/// The largest consumer of one file system. It is measured again when the use has changed.
#[derive(Debug, Default)]
pub(super) struct Survey {
    running: Option<JoinHandle<(String, Instant)>>,
    not_before: Option<Instant>,
    measured: FullDisk,
}

impl Survey {
    /// Adds the consumer to a finding, if it is known by now.
    pub(super) async fn complete(
        &mut self,
        mut disk: FullDisk,
        executor: &Arc<dyn Executor>,
        directories: &Directories,
    ) -> FullDisk {
        disk.consumer.clone_from(&self.measured.consumer);
        if disk != self.measured
            && self.running.is_none()
            && self.not_before <= Some(Instant::now())
        {
            self.measured = disk.clone();
            let survey = survey(disk.clone(), Arc::clone(executor), directories.clone());
            self.running = Some(tokio::spawn(survey));
        }
        if let Some(running) = &mut self.running
            && let Ok(ended) = timeout(FIRST_WAIT, running).await
        {
            let (consumer, not_before) = ended.ok().unzip();
            (self.running, self.not_before) = (None, not_before);
            disk.consumer = consumer.unwrap_or_default();
            self.measured.consumer.clone_from(&disk.consumer);
        }
        disk
    }

    /// Forgets the consumer of a disk that has room again.
    pub(super) fn outdate(&mut self) {
        self.measured = FullDisk::default();
    }
}

/// Returns the consumer's name, and the earliest time of the next survey.
async fn survey(
    disk: FullDisk,
    executor: Arc<dyn Executor>,
    directories: Directories,
) -> (String, Instant) {
    let (began, is_of_inodes) = (Instant::now(), disk.is_of_inodes);
    let measuring = spawn_blocking(move || {
        let path = Path::new(&disk.path);
        let (bytes, inodes) = bytes_and_inodes(path).ok()?;
        let used = if is_of_inodes { inodes } else { bytes }.used;
        let device = path.metadata().ok()?.dev();
        largest(&directories, used, |it| usage(it, device, is_of_inodes))
    });
    let name = match measuring.await.ok().flatten() {
        None => String::new(),
        Some((Consumer::Volume(name), _)) => format!("volume {name}"),
        Some((Consumer::Container(id), _)) => format!(
            "the log or an anonymous volume of {}",
            container(&*executor, &id).await
        ),
        Some((Consumer::Containerd, _)) if is_of_inodes => {
            "images and the files of containers".to_owned()
        }
        Some((Consumer::Containerd, bytes)) => in_containerd(&*executor, bytes).await,
        Some((Consumer::Directory(path), _)) => path.display().to_string(),
        Some((Consumer::Foreign, _)) => "outside of images, containers and volumes".to_owned(),
    };
    (name, Instant::now() + began.elapsed() * PAUSE_FACTOR)
}

/// Tells images from what containers have written into their root file systems.
async fn in_containerd(executor: &dyn Executor, bytes: u64) -> String {
    let written = executor.disk_usage().await.unwrap_or_default().containers;
    let images = bytes.saturating_sub(written.values().sum());
    match written.iter().max_by_key(|(_, size)| **size) {
        Some((id, size)) if *size > images => format!(
            "the root file system of {}",
            container(executor, id.as_str()).await
        ),
        Some(_) | None => "images".to_owned(),
    }
}

async fn container(executor: &dyn Executor, id: &str) -> String {
    let found = async { executor.inspect(&ContainerId::new(id).ok()?).await.ok() };
    format!(
        "container {}",
        found.await.map_or_else(|| id.to_owned(), |it| it.name)
    )
}

/// `used` is the use of the whole file system, in the unit of `measure`.
fn largest(
    directories: &Directories,
    used: u64,
    measure: impl Fn(&Path) -> u64,
) -> Option<(Consumer, u64)> {
    let of_containerd = directories.of_containerd.iter().map(|it| measure(it)).sum();
    let mut all = vec![(Consumer::Containerd, of_containerd)];
    let name = |path: &Path| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    for path in children(&directories.containers.join("volumes")) {
        let (size, name) = (measure(&path), name(&path));
        // Standby copies and the parts of moves are in hidden directories.
        all.push(if name.starts_with('.') {
            (Consumer::Directory(path), size)
        } else {
            (Consumer::Volume(name), size)
        });
    }
    for path in children(&directories.containers.join("containers")) {
        all.push((Consumer::Container(name(&path)), measure(&path)));
    }
    for path in children(&directories.state).filter(|it| *it != directories.containers) {
        let size = measure(&path);
        all.push((Consumer::Directory(path), size));
    }
    let ours = all.iter().map(|(_, size)| size).sum();
    all.push((Consumer::Foreign, used.saturating_sub(ours)));
    all.into_iter().max_by_key(|(_, size)| *size)
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
}

/// The inodes or bytes of a tree, like `du --one-file-system`.
fn usage(top: &Path, device: u64, counts_inodes: bool) -> u64 {
    let (mut sum, mut directories) = (0, Vec::new());
    let mut visit = |path: PathBuf| {
        let found = path
            .symlink_metadata()
            .ok()
            .filter(|it| it.dev() == device)?;
        let links = if found.is_dir() {
            1
        } else {
            found.nlink().max(1)
        };
        sum += if counts_inodes {
            1
        } else {
            found.blocks() * 512 / links
        };
        found.is_dir().then_some(path)
    };
    directories.extend(visit(top.to_owned()));
    while let Some(directory) = directories.pop() {
        directories.extend(children(&directory).filter_map(&mut visit));
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_consumer_is_one_of_ours_or_the_rest_of_the_disk() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let directories = Directories {
            state: path("state"),
            containers: path("state/containers"),
            of_containerd: vec![path("content")],
            ..Directories::default()
        };
        let device = root.path().metadata().unwrap().dev();
        let found = |used| {
            largest(&directories, used, |it| usage(it, device, true))
                .unwrap()
                .0
        };
        for (files, directory, expected) in [
            (
                1,
                "state/containers/volumes/db/_data",
                Consumer::Volume("db".into()),
            ),
            (
                3,
                "state/containers/containers/c1",
                Consumer::Container("c1".into()),
            ),
            (
                4,
                "state/manager",
                Consumer::Directory(path("state/manager")),
            ),
            (5, "content", Consumer::Containerd),
        ] {
            fs::create_dir_all(path(directory)).unwrap();
            for number in 0..files {
                fs::write(path(&format!("{directory}/{number}")), "").unwrap();
            }
            assert_eq!([found(0), found(100)], [expected, Consumer::Foreign]);
        }
    }
}
