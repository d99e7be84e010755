//! The home's side of a cycle. The request for the frozen pass of a group's first volume freezes
//! the writers of all, and takes a snapshot of each. Nothing is sent before the thaw.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, anyhow, ensure};
use swarm_agent_core::standby::{FrozenCycles, check_freeze};
use swarm_agent_executor::{
    Container, ContainerId, Status, VolumeDisk,
    copier::{self, Snapshot},
};
use swarm_executor_base::sys::time::now;
use swarm_model::{
    agent_call::VolumePass,
    labels::volume::MAX_FREEZE,
    types::{Labels, MountKind, Standby, Volume},
};
use tokio::{runtime::Handle, time::timeout};

use super::{
    super::{Volumes, lock},
    check_room,
    header::Header,
};
use crate::{
    host::{container_usage, freezer},
    worker::WorkerContext,
};

/// An index trusts the times of files, which can miss a change. So it expires, as with the agent.
const INDEX_LIFETIME: Duration = Duration::from_hours(7 * 24);
/// The target's assignments may arrive before the home's.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// The home's state between passes, by volume.
#[derive(Debug, Default)]
pub(super) struct Source {
    indexes: BTreeMap<String, Indexes>,
    live: BTreeMap<String, LivePass>,
    frozen: BTreeMap<String, (u64, Header, Snapshot)>,
    frozen_cycles: FrozenCycles,
}

/// The last full pass of each index of a volume.
#[derive(Debug, Default)]
struct Indexes(BTreeMap<PathBuf, Instant>);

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

/// The last live pass of a volume.
#[derive(Debug)]
struct LivePass {
    cycle: u64,
    id: u64,
    data: PathBuf,
    index: PathBuf,
    labels: Labels,
    began: SystemTime,
    /// The length of the pass, less its waits for the network.
    took: Duration,
}

/// Sends a pass of a cycle. Blocks.
pub(crate) fn send_to_standby(
    host: &WorkerContext,
    run_dir: &Path,
    pass: &VolumePass,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let record = Handle::current().block_on(record(&host.volumes, pass));
    let standby = record.context("the home does not know this cycle")?;
    let mut source = lock(&host.volumes.standbys.source);
    if !pass.is_last {
        return source.send_live(&host.volumes.disk, pass, out);
    }
    if standby.group.first() == Some(&pass.name) {
        let admitted = source.frozen_cycles.admit(&pass.name, pass.cycle);
        admitted.map_err(anyhow::Error::msg)?;
        source.freeze(host, run_dir, &standby)?;
    }
    let frozen = source
        .frozen
        .remove(&pass.name)
        .filter(|it| it.0 == pass.cycle);
    let (_, header, snapshot) = frozen.context("its agent has restarted during the copy")?;
    header.write(out)?;
    Ok(snapshot.send(out)?)
}

async fn record(volumes: &Volumes, pass: &VolumePass) -> Option<Standby> {
    let is_behind =
        |it: &Volume| it.standby.as_ref().and_then(Standby::running) != Some(pass.cycle);
    let assigned = volumes.assigned(&pass.name)?;
    timeout(RECORD_TIMEOUT, assigned.until_not(is_behind))
        .await
        .ok()?;
    let volume = Some(volumes.info(&pass.name)?.volume);
    volume
        .filter(|it| !is_behind(it) && it.id == pass.id && it.node == volumes.node)?
        .standby
}

/// Frees what an ended cycle or a former home has left, unless a pass is under way.
pub(super) fn tidy(volumes: &Volumes, name: &str, volume: Option<&Volume>) -> anyhow::Result<()> {
    let Ok(mut source) = volumes.standbys.source.try_lock() else {
        return Ok(());
    };
    let standby = volume
        .filter(|it| it.node == volumes.node)
        .and_then(|it| it.standby.as_ref());
    let ended = standby.map_or(u64::MAX, |it| it.ended);
    source
        .frozen
        .retain(|other, it| other != name || it.0 > ended);
    source
        .live
        .retain(|other, it| other != name || it.cycle > ended);
    if standby.is_none() {
        source.indexes.remove(name);
        source.frozen_cycles.forget(name);
        volumes.disk.forget_standby_indexes(name)?;
    }
    Ok(())
}

impl Source {
    fn send_live(
        &mut self,
        disk: &VolumeDisk,
        pass: &VolumePass,
        out: &mut dyn Write,
    ) -> anyhow::Result<()> {
        let name = &pass.name;
        self.frozen.clear();
        self.live.remove(name);
        let is_data = disk
            .stamp(name)?
            .is_some_and(|it| it.data() == Some(&pass.id));
        let volume = disk
            .volume(name)?
            .filter(|_| is_data)
            .context("it does not have the data")?;
        check_room(disk, 0, 0)?;
        let (data, index) = (volume.mountpoint, disk.standby_index(name, pass.slot)?);
        let indexes = self.indexes.entry(name.clone()).or_default();
        let bytes = copier::uncompressed_bytes(&data);
        Header {
            bytes,
            ..Header::default()
        }
        .write(out)?;
        let (mut out, began) = (Timed(out, Duration::ZERO), Instant::now());
        let base = indexes.is_trusted(&index, began).then_some(pass.base);
        let is_last = false;
        let sent = copier::send(&data, &index, copier::Pass { base, is_last }, &mut out)?;
        indexes.note_pass(&index, began);
        let took = began.elapsed().saturating_sub(out.1);
        let live = LivePass {
            cycle: pass.cycle,
            id: sent.id,
            data,
            index,
            labels: volume.labels,
            began: SystemTime::now() - began.elapsed(),
            took,
        };
        self.live.insert(name.clone(), live);
        Ok(())
    }

    fn freeze(
        &mut self,
        host: &WorkerContext,
        run_dir: &Path,
        standby: &Standby,
    ) -> anyhow::Result<()> {
        let (group, limit, runtime) = (&standby.group, standby.max_freeze, Handle::current());
        let passes = group.iter().map(|name| {
            self.live
                .remove(name)
                .filter(|it| it.cycle == standby.cycle)
        });
        let passes: Vec<LivePass> = passes
            .collect::<Option<_>>()
            .context("its agent has restarted during the copy")?;
        check_freeze(prepare(&passes)?, limit).map_err(anyhow::Error::msg)?;
        let starting = group
            .iter()
            .map(|name| runtime.block_on(host.volumes.starting.lock(name)));
        let _no_start: Vec<_> = starting.collect();
        let before = writers(runtime.block_on(host.executor.list())?, group)?;
        let (ids, cgroups): (Vec<_>, Vec<_>) = before.iter().cloned().unzip();
        let work = || snapshots(&host.volumes.disk, &passes, Instant::now() + limit);
        let frozen = host.executor.freezes().during(&ids, || {
            freezer::while_frozen(run_dir, &cgroups, limit, work)
        })?;
        let (taken, freeze) = frozen.with_context(|| {
            format!("the freeze was ended after the {limit:?} that {MAX_FREEZE} allows")
        })?;
        let after = writers(runtime.block_on(host.executor.list())?, group)?;
        ensure!(
            after.iter().all(|it| before.contains(it)),
            "a container has started during the freeze"
        );
        for (name, (mut header, snapshot)) in group.iter().zip(taken?) {
            header.frozen.freeze = freeze;
            self.frozen
                .insert(name.clone(), (standby.cycle, header, snapshot));
        }
        Ok(())
    }
}

/// Returns how long the freeze will read or clone files. Dirty pages would lengthen a clone.
fn prepare(passes: &[LivePass]) -> io::Result<Duration> {
    let estimate = |it: &LivePass| {
        if !copier::has_reflinks(&it.data, &it.index) {
            return Ok(it.took);
        }
        let estimate = copier::clone_time(&it.data, it.began);
        rustix::fs::syncfs(File::open(&it.data)?)?;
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
) -> anyhow::Result<Vec<(Header, Snapshot)>> {
    let fingerprints = || -> io::Result<Vec<_>> {
        passes
            .iter()
            .map(|it| copier::fingerprint(&it.data, &it.index))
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
        let mut header = Header {
            labels: pass.labels.clone(),
            ..Header::default()
        };
        (header.frozen.frozen_at, header.frozen.directory) = (frozen_at, fingerprint.directory);
        taken.push((
            header,
            Snapshot::take(&pass.data, &pass.index, Some(pass.id), &check)?,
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
