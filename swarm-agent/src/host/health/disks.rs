//! Probes the bytes, inodes and writability of the file systems of the agent and of containerd.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use swarm_agent_core::findings::{ProbeRecord, full_disk};
use swarm_agent_executor::Executor;
use swarm_model::types::{FullDisk, UnwritableDisk};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};

use super::{Directories, PERIOD, consumers::Survey};
use crate::host::{disk::bytes_and_inodes, findings::Findings};

/// The errors of a write that are faults of the disk. Others say that the probe cannot be made: not
/// every file system has `O_TMPFILE`.
const FAULTS: [i32; 3] = [libc::EROFS, libc::EIO, libc::EUCLEAN];
const NO_ROOM: [i32; 2] = [libc::ENOSPC, libc::EDQUOT];

/// The result of one probe.
#[derive(Debug, Default)]
struct Sample {
    device: Option<u64>,
    full: Option<FullDisk>,
    error: Option<String>,
}

#[derive(Debug, Default)]
struct WatchedDirectory {
    /// A probe that hangs is waited for again, so a frozen disk collects no threads.
    pending: Option<JoinHandle<Sample>>,
    record: ProbeRecord,
    last: Sample,
    survey: Survey,
}

pub(super) async fn watch(
    findings: &Findings,
    executor: &Arc<dyn Executor>,
    mut directories: Directories,
) {
    let own = [
        directories.state.clone(),
        directories.manager.clone(),
        directories.containers.join("volumes"),
        directories.run.clone(),
    ];
    let watched = |path| (path, WatchedDirectory::default());
    let mut all = Vec::from(own.map(watched));
    loop {
        let next = sleep(PERIOD);
        if directories.of_containerd.is_empty()
            && let Ok(Ok(named)) = timeout(PERIOD, executor.data_directories()).await
        {
            all.extend(named.iter().cloned().map(watched));
            directories.of_containerd = named;
        }
        join_all(
            all.iter_mut()
                .map(|(path, it)| it.check(path, PERIOD, probe)),
        )
        .await;
        let (mut full, mut full_devices, mut unwritable) =
            (Vec::new(), BTreeSet::new(), BTreeMap::new());
        for (path, WatchedDirectory { last, survey, .. }) in &mut all {
            if let Some(error) = last.error.clone() {
                let path = path.to_string_lossy().into_owned();
                unwritable
                    .entry(last.device)
                    .or_insert(UnwritableDisk { path, error });
            }
            match last
                .full
                .clone()
                .filter(|_| full_devices.insert(last.device))
            {
                Some(disk) => full.push(survey.complete(disk, executor, &directories).await),
                None => survey.outdate(),
            }
        }
        findings.update(|found| {
            found.disks = full;
            found.unwritable = unwritable.into_values().collect();
        });
        next.await;
    }
}

impl WatchedDirectory {
    async fn check(&mut self, path: &Path, limit: Duration, probe: fn(&Path) -> Sample) {
        let path = path.to_owned();
        let pending = self
            .pending
            .get_or_insert_with(|| spawn_blocking(move || probe(&path)));
        match timeout(limit, pending).await {
            Ok(sample) => (self.pending, self.last) = (None, sample.unwrap_or_default()),
            Err(_) => self.last.error = Some("its file system does not respond".to_owned()),
        }
        self.last.error = self.record.confirm(self.last.error.take());
    }
}

fn probe(path: &Path) -> Sample {
    let space = bytes_and_inodes(path).ok();
    let full = space.and_then(|(bytes, inodes)| full_disk(&path.to_string_lossy(), bytes, inodes));
    // A quota, or the metadata of Btrfs, can run out on a disk that seems to have room.
    let seems_free = !full.as_ref().is_some_and(|it| it.is_exhausted);
    let is_fault = |code| FAULTS.contains(&code) || (seems_free && NO_ROOM.contains(&code));
    let error = write_byte(path)
        .err()
        .filter(|it| it.raw_os_error().is_some_and(is_fault));
    Sample {
        device: path.metadata().ok().map(|it| it.dev()),
        full,
        error: error.map(|it| it.to_string()),
    }
}

/// The file has no name, so nothing is left behind. It is not synced, because a busy disk is not sick.
fn write_byte(directory: &Path) -> io::Result<()> {
    let mut options = File::options();
    options
        .write(true)
        .mode(0o600)
        .custom_flags(libc::O_TMPFILE);
    options.open(directory)?.write_all(b"\n")
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_probe_leaves_nothing_and_a_missing_directory_is_no_fault() {
        let directory = tempfile::tempdir().unwrap();
        for path in [directory.path(), &directory.path().join("missing")] {
            assert_eq!(probe(path).error, None);
        }
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_probe_that_hangs_for_two_periods_is_a_fault_until_it_returns() {
        // A second probe would pass the barrier in the test's place.
        static THAW: Barrier = Barrier::new(2);
        let frozen = |_: &Path| {
            THAW.wait();
            Sample::default()
        };
        let (mut watched, mut faults) = (WatchedDirectory::default(), Vec::new());
        for limit in [Duration::ZERO, Duration::ZERO, Duration::ZERO, PERIOD] {
            if limit == PERIOD {
                THAW.wait();
            }
            watched.check(Path::new(""), limit, frozen).await;
            faults.push(watched.last.error.is_some());
        }
        assert_eq!(faults, [false, true, true, false]);
    }
}
