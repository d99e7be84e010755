//! The home's passes over volumes in use, for a standby copy or a backup: live ones, and the last one
//! of a group while its writers are frozen.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, anyhow, ensure};
use swarm_agent_core::volumes::standby::{self, check_freeze};
use swarm_agent_executor::{
    Container, ContainerId, Status, Volume, VolumeDisk,
    copier::{self, Snapshot},
};
use swarm_executor_base::sys::time::now;
use swarm_model::{
    id::VolumeId,
    labels::volume::MAX_FREEZE,
    types::{Generation, MountKind},
};
use tokio::runtime::Handle;

use super::lock;
use crate::{
    host::{container_usage, freezer},
    worker::WorkerContext,
};

/// An index trusts the times of files, which can miss a change. So it expires, as with the agent.
const INDEX_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// The last full pass of each index of a volume.
#[derive(Debug, Default)]
pub(super) struct Indexes(BTreeMap<PathBuf, Instant>);

impl Indexes {
    fn is_trusted(&self, index: &Path, now: Instant) -> bool {
        self.0
            .get(index)
            .is_some_and(|since| now < *since + INDEX_LIFETIME)
    }

    fn note_pass(&mut self, index: &Path, began: Instant) {
        if !self.is_trusted(index, began) {
            self.0.insert(index.to_owned(), began);
        }
    }
}

/// A freeze that would be longer than its limit, or was ended at it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct FreezeTooLong(String);

/// The last live pass of a volume.
#[derive(Debug)]
pub(super) struct LivePass {
    pub(super) volume: Volume,
    id: u64,
    index: PathBuf,
    began: SystemTime,
    /// The length of the pass, less its waits for the receiver.
    took: Duration,
}

impl LivePass {
    /// Sends the changes since the pass `base`, or everything if the index is not trusted.
    pub(super) fn send(
        volume: Volume,
        index: PathBuf,
        (indexes, base): (&mut Indexes, u64),
        out: &mut dyn Write,
    ) -> io::Result<Self> {
        let (mut out, began) = (Timed(out, Duration::ZERO), Instant::now());
        let pass = copier::Pass {
            base: indexes.is_trusted(&index, began).then_some(base),
            is_last: false,
        };
        let sent = copier::send(&volume.mountpoint, &index, pass, &mut out)?;
        indexes.note_pass(&index, began);
        Ok(Self {
            volume,
            id: sent.id,
            index,
            began: SystemTime::now() - began.elapsed(),
            took: began.elapsed().saturating_sub(out.1),
        })
    }
}

/// The node's volume of a name, if it has the data with this identifier.
pub(super) fn data_of(disk: &VolumeDisk, name: &str, id: &VolumeId) -> anyhow::Result<Volume> {
    let is_data = disk.stamp(name)?.is_some_and(|it| it.data() == Some(id));
    let volume = disk.volume(name)?.filter(|_| is_data);
    volume.context("it does not have the data")
}

/// See [`standby::check_room`]. Without bytes it checks the reserve.
pub(super) fn check_room(disk: &VolumeDisk, bytes: u64, present: u64) -> io::Result<()> {
    let free = disk.free_bytes().map_err(io::Error::other)?;
    standby::check_room(bytes, present, free)
        .map_err(|text| io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Freezes the writers of the passes' volumes, which are ordered by name, and takes a snapshot of each.
/// A generation has only the time and length of the freeze, and the directory. Blocks.
pub(super) fn freeze(
    host: &WorkerContext,
    run_dir: &Path,
    passes: &[LivePass],
    limit: Duration,
) -> anyhow::Result<Vec<(Generation, Snapshot)>> {
    let group: Vec<String> = passes.iter().map(|it| it.volume.name.clone()).collect();
    let runtime = Handle::current();
    check_freeze(prepare(passes)?, limit).map_err(FreezeTooLong)?;
    let _alone = lock(&host.volumes.freezing);
    let starting = group
        .iter()
        .map(|name| runtime.block_on(host.volumes.starting.lock(name)));
    let _no_start: Vec<_> = starting.collect();
    let before = writers(runtime.block_on(host.executor.list())?, &group)?;
    let (ids, cgroups): (Vec<_>, Vec<_>) = before.iter().cloned().unzip();
    let work = || snapshots(&host.volumes.disk, passes, Instant::now() + limit);
    let frozen = host.executor.freezes().during(&ids, || {
        freezer::while_frozen(run_dir, &cgroups, limit, work)
    })?;
    let (taken, length) = frozen.ok_or_else(|| {
        FreezeTooLong(format!(
            "the freeze was ended after the {limit:?} that {MAX_FREEZE} allows"
        ))
    })?;
    let after = writers(runtime.block_on(host.executor.list())?, &group)?;
    ensure!(
        after.iter().all(|it| before.contains(it)),
        "a container has started during the freeze"
    );
    let mut taken = taken?;
    for (frozen, _) in &mut taken {
        frozen.freeze = length;
    }
    Ok(taken)
}

/// Returns how long the freeze will read or clone files. Dirty pages would lengthen a clone.
fn prepare(passes: &[LivePass]) -> io::Result<Duration> {
    let estimate = |it: &LivePass| {
        if !copier::has_reflinks(&it.volume.mountpoint, &it.index) {
            return Ok(it.took);
        }
        let estimate = copier::clone_time(&it.volume.mountpoint, it.began);
        rustix::fs::syncfs(File::open(&it.volume.mountpoint)?)?;
        Ok(estimate)
    };
    passes.iter().map(estimate).sum()
}

/// The containers that can write to the group, with their cgroups. A paused one stays as it is.
fn writers(
    containers: Vec<Container>,
    group: &[String],
) -> anyhow::Result<Vec<(ContainerId, PathBuf)>> {
    let mut found = Vec::new();
    for container in containers.into_iter().filter(|it| !it.paused) {
        let mut mounts = container.spec.mounts.iter().filter(|it| !it.read_only);
        if let Status::Running { pid, .. } = container.status
            && mounts
                .any(|it| matches!(&it.kind, MountKind::Volume(it) if group.contains(&it.source)))
        {
            let cgroup = container_usage::freezer(container.id.as_str(), pid);
            let cgroup =
                cgroup.ok_or_else(|| anyhow!("cannot find the cgroup of {}", container.name))?;
            found.push((container.id, cgroup));
        }
    }
    Ok(found)
}

/// The fingerprints find the writers that no freeze stops: processes of the host, and io_uring.
fn snapshots(
    disk: &VolumeDisk,
    passes: &[LivePass],
    deadline: Instant,
) -> anyhow::Result<Vec<(Generation, Snapshot)>> {
    let fingerprints = || -> io::Result<Vec<_>> {
        passes
            .iter()
            .map(|it| copier::fingerprint(&it.volume.mountpoint, &it.index))
            .collect()
    };
    let check = || {
        if Instant::now() > deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        check_room(disk, 0, 0)
    };
    let (frozen_at, before, mut taken) = (now(), fingerprints()?, Vec::new());
    for (pass, fingerprint) in passes.iter().zip(&before) {
        let frozen = Generation {
            frozen_at,
            directory: fingerprint.directory,
            ..Generation::default()
        };
        taken.push((
            frozen,
            Snapshot::take(&pass.volume.mountpoint, &pass.index, Some(pass.id), &check)?,
        ));
    }
    ensure!(
        fingerprints()? == before,
        "the volume has changed while its containers were frozen: does a process of the host write to it?"
    );
    Ok(taken)
}

/// Adds up how long the writes take.
struct Timed<'a>(&'a mut dyn Write, Duration);

impl Write for Timed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let began = Instant::now();
        let written = self.0.write(bytes);
        self.1 += began.elapsed();
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_passes_read_everything_at_first_and_then_once_a_week() {
        let (mut indexes, index, start) = (Indexes::default(), Path::new("0"), Instant::now());
        let is_full = |day: &u64| {
            let now = start + Duration::from_hours(24 * day);
            let is_trusted = indexes.is_trusted(index, now);
            indexes.note_pass(index, now);
            !is_trusted
        };
        assert_eq!((0..16).filter(is_full).collect::<Vec<_>>(), [0, 7, 14]);
    }
}
