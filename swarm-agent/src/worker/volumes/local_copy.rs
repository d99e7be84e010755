//! The local copy that a backup uploads: a standby's cycle whose target is the home itself. It has one
//! slot, because restic takes every file of another one for changed.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use swarm_agent_core::volumes::{backups::check_room, standby::is_journal};
use swarm_agent_executor::{VolumeDisk, copier};
use swarm_model::{
    id::VolumeId,
    types::{Snapshot, Volume},
};
use tracing::info;

use super::{
    Volumes,
    freeze::{FreezeTooLong, Indexes, LivePass, data_of, freeze},
    lock,
    pass::has_converged,
};
use crate::{restic::Monitor, worker::WorkerContext};

/// A group that is left out for the sake of its services.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Skipped(String);

/// The state of a local copy. A new agent knows none, and sends everything again.
#[derive(Debug, Default)]
pub(super) struct LocalCopy {
    indexes: Indexes,
    /// The last pass, and the fingerprint of the files that it has left.
    base: u64,
    fingerprint: u64,
}

/// Refuses further bytes for a backup on the volumes' disk.
pub(crate) fn check_disk(disk: &VolumeDisk, needed: u64) -> anyhow::Result<()> {
    let [used, free] = disk.usage()?;
    Ok(check_room(needed, used, free).map_err(Skipped)?)
}

/// Copies a group at one instant, and gives each copy's directory to `upload`. A group that is
/// skipped loses its copies, so that they take no room. Blocks.
pub(crate) fn with_local_copies(
    (host, run_dir): (&WorkerContext, &Path),
    (group, max_freeze): (&BTreeMap<String, VolumeId>, Duration),
    monitor: &Monitor,
    mut upload: impl FnMut(&Path, Snapshot) -> anyhow::Result<Snapshot>,
) -> anyhow::Result<Vec<Snapshot>> {
    let mut copies = lock(&host.volumes.local_copies);
    let disk = &host.volumes.disk;
    let mut cycle = Cycle {
        disk,
        monitor,
        copies: &mut copies,
    };
    let copied = cycle.run(host, run_dir, group, max_freeze);
    let copied = copied.map_err(|error| match error.downcast::<FreezeTooLong>() {
        Ok(long) => Skipped(long.to_string()).into(),
        Err(error) => error,
    });
    // The lack of room may also have ended a pass.
    let copied = copied.map_err(|error| check_disk(disk, 0).err().unwrap_or(error));
    if copied.as_ref().is_err_and(anyhow::Error::is::<Skipped>) {
        for name in group.keys() {
            copies.remove(name);
            disk.take_local_copy(name)?;
        }
    }
    let upload = |it: Snapshot| upload(&disk.local_copy(&it.volume)?, it);
    copied?.into_iter().map(upload).collect()
}

struct Cycle<'a> {
    disk: &'a VolumeDisk,
    monitor: &'a Monitor,
    copies: &'a mut BTreeMap<String, LocalCopy>,
}

impl Cycle<'_> {
    fn run(
        &mut self,
        host: &WorkerContext,
        run_dir: &Path,
        group: &BTreeMap<String, VolumeId>,
        max_freeze: Duration,
    ) -> anyhow::Result<Vec<Snapshot>> {
        let sizes = group.iter().map(|(name, id)| self.measure(name, id));
        let sizes: Vec<[u64; 2]> = sizes.collect::<anyhow::Result<_>>()?;
        check_disk(
            self.disk,
            sizes.iter().map(|it| it[0].saturating_sub(it[1])).sum(),
        )?;
        let (mut rounds, mut passes) = (Vec::new(), Vec::new());
        while !has_converged(&rounds) {
            let began = Instant::now();
            let members = group.iter().zip(&sizes);
            let live = members.map(|((name, id), size)| self.live_pass(name, id, size[0]));
            passes = live.collect::<anyhow::Result<_>>()?;
            rounds.push(began.elapsed());
        }
        self.monitor.check()?;
        let (taken, mut made) = (freeze(host, run_dir, &passes, max_freeze)?, Vec::new());
        for (pass, (frozen, snapshot)) in passes.iter().zip(taken) {
            let name = &pass.volume.name;
            let (data, index) = self.paths(name)?;
            let ((), summary) = self.receive(name, |_, _, out| snapshot.send(out))?;
            let fingerprint = copier::fingerprint(&data, &index)?.files;
            self.copies.entry(name.clone()).or_default().fingerprint = fingerprint;
            self.disk.label_local_copy(name, &pass.volume.labels)?;
            info!(volume = name, freeze = ?frozen.freeze, "the local copy of a backup is renewed");
            made.push(Snapshot {
                volume: name.clone(),
                time: frozen.frozen_at,
                group: group.keys().cloned().collect(),
                space: copier::uncompressed_bytes(&data),
                // A restore makes holes of zeros, and that is no loss of data.
                bytes: copier::apparent_bytes(&data, |name| !is_journal(name)),
                files: summary.files,
                ..Snapshot::default()
            });
        }
        Ok(made)
    }

    /// The directories of a copy's data and of its index.
    fn paths(&self, name: &str) -> anyhow::Result<(PathBuf, PathBuf)> {
        let copy = self.disk.local_copy(name)?;
        Ok((copy.join("_data"), copy.join("index")))
    }

    /// The space that a volume takes, and that of its copy. No pass builds on a copy that has changed.
    fn measure(&mut self, name: &str, id: &VolumeId) -> anyhow::Result<[u64; 2]> {
        let (volume, (data, index)) = (data_of(self.disk, name, id)?, self.paths(name)?);
        let copy = self.copies.entry(name.to_owned()).or_default();
        if !copier::fingerprint(&data, &index).is_ok_and(|it| it.files == copy.fingerprint) {
            copy.base = 0;
        }
        Ok([&volume.mountpoint, &data].map(|it| copier::uncompressed_bytes(it)))
    }

    fn live_pass(&mut self, name: &str, id: &VolumeId, bytes: u64) -> anyhow::Result<LivePass> {
        let (volume, (_, index)) = (data_of(self.disk, name, id)?, self.paths(name)?);
        self.monitor.begin(format!("copying {name}"), bytes);
        let send = |indexes: &mut Indexes, base, out: &mut dyn Write| {
            LivePass::send(volume, index, (indexes, base), out)
        };
        Ok(self.receive(name, send)?.0)
    }

    fn receive<T: Send>(
        &mut self,
        name: &str,
        send: impl FnOnce(&mut Indexes, u64, &mut dyn Write) -> io::Result<T> + Send,
    ) -> anyhow::Result<(T, copier::Summary)> {
        let (data, _) = self.paths(name)?;
        let copy = self.copies.entry(name.to_owned()).or_default();
        let base = std::mem::take(&mut copy.base);
        let mut progress = |bytes| {
            self.monitor.advance(bytes);
            self.monitor.check().map_err(io::Error::other)?;
            check_disk(self.disk, 0).map_err(io::Error::other)
        };
        let send = |out: &mut dyn Write| send(&mut copy.indexes, base, out);
        let done = copier::copy_with(send, &data, &mut progress)?;
        copy.base = done.1.id;
        Ok(done)
    }
}

/// Deletes the local copy of a volume that this node no longer saves. The leader has cancelled its job.
pub(super) fn tidy(volumes: &Volumes, name: &str, volume: Option<&Volume>) -> anyhow::Result<()> {
    if volume.is_some_and(|it| it.node == volumes.node && it.is_backed_up()) {
        return Ok(());
    }
    let taken = volumes.disk.take_local_copy(name)?;
    // A large copy takes long to delete, and the keeper has other work.
    drop(taken.map(|it| std::thread::spawn(|| drop(it))));
    Ok(())
}
