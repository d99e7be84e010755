//! The home's passes over volumes in use, for a standby copy or a backup: live ones, and the last one
//! of a group while its writers are frozen.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write},
    path::PathBuf,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use swarm_agent_copier::{self as copier, Snapshot};
use swarm_agent_core::volumes::{
    keeper::{CopyError, FreezePurpose, Frozen},
    standby::check_freeze,
};
use swarm_executor_base::sys::time::now;
use swarm_model::labels::volume::MAX_FREEZE;

use super::{Jobs, error::JobError};
use crate::Volume;

/// The limit for the snapshots of small volumes. No container waits for them.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(1);

/// The last live pass of a volume.
#[derive(Debug)]
pub(super) struct LivePass {
    volume: Volume,
    pub(super) id: u64,
    index: PathBuf,
    began: SystemTime,
    /// The length of the pass, less its waits for the receiver.
    took: Duration,
}

impl LivePass {
    /// Sends the changes since the pass `base`, or everything if that is 0.
    pub(super) fn send(
        volume: Volume,
        index: PathBuf,
        base: u64,
        out: &mut dyn Write,
    ) -> io::Result<Self> {
        let began = Instant::now();
        let mut out = TimedWriter {
            inner: out,
            waited: Duration::ZERO,
        };
        let pass = copier::Pass {
            base: (base != 0).then_some(base),
            is_last: false,
        };
        let sent = copier::send(&volume.mountpoint, &index, pass, &mut out)?;

        Ok(Self {
            volume,
            id: sent.id,
            index,
            began: SystemTime::now() - began.elapsed(),
            took: began.elapsed().saturating_sub(out.waited),
        })
    }

    /// Returns how long a freeze will read or clone files. Dirty pages would lengthen a clone.
    fn prepare_freeze(&self) -> io::Result<Duration> {
        let data = &self.volume.mountpoint;
        if !copier::has_reflinks(data, &self.index) {
            return Ok(self.took);
        }

        let estimate = copier::clone_time(data, self.began);
        rustix::fs::syncfs(File::open(data)?)?;
        Ok(estimate)
    }

    fn fingerprint(&self) -> io::Result<copier::Fingerprint> {
        copier::fingerprint(&self.volume.mountpoint, &self.index)
    }
}

/// A volume at a freeze.
#[derive(Debug)]
pub(super) struct FrozenPass {
    pub(super) facts: Frozen,
    pub(super) snapshot: Snapshot,
}

#[derive(Debug)]
enum HeldPass {
    Live(LivePass),
    Frozen(FrozenPass),
}

/// The passes that one job leaves for the next, by purpose and volume. The keeper knows which
/// there are.
#[derive(Debug, Default)]
pub(super) struct HeldPasses(Mutex<BTreeMap<(FreezePurpose, String), HeldPass>>);

impl HeldPasses {
    pub(super) fn hold_live(&self, purpose: FreezePurpose, pass: LivePass) {
        let key = (purpose, pass.volume.name.clone());
        self.0.lock().insert(key, HeldPass::Live(pass));
    }

    pub(super) fn forget(&self, purpose: FreezePurpose, name: &str) {
        drop(self.take(purpose, name));
    }

    pub(super) fn take_frozen(
        &self,
        purpose: FreezePurpose,
        name: &str,
    ) -> Result<FrozenPass, JobError> {
        match self.take(purpose, name) {
            Some(HeldPass::Frozen(pass)) => Ok(pass),
            Some(HeldPass::Live(_)) | None => Err(JobError::node("the volume was not frozen")),
        }
    }

    fn hold_frozen(&self, purpose: FreezePurpose, group: &[String], passes: Vec<FrozenPass>) {
        for (name, pass) in group.iter().zip(passes) {
            let key = (purpose, name.clone());
            self.0.lock().insert(key, HeldPass::Frozen(pass));
        }
    }

    fn take_group(
        &self,
        purpose: FreezePurpose,
        group: &[String],
    ) -> Result<Vec<LivePass>, JobError> {
        let passes = group.iter().map(|name| self.take_live(purpose, name));
        passes.collect()
    }

    fn take_live(&self, purpose: FreezePurpose, name: &str) -> Result<LivePass, JobError> {
        match self.take(purpose, name) {
            Some(HeldPass::Live(pass)) => Ok(pass),
            Some(HeldPass::Frozen(_)) | None => Err(JobError::node("the volume had no live pass")),
        }
    }

    fn take(&self, purpose: FreezePurpose, name: &str) -> Option<HeldPass> {
        self.0.lock().remove(&(purpose, name.to_owned()))
    }
}

impl Jobs {
    /// Freezes the writers of a group, and replaces each volume's live pass by a snapshot. Blocks.
    pub(super) fn freeze(
        &self,
        purpose: FreezePurpose,
        group: &[String],
        limit: Duration,
    ) -> Result<(), JobError> {
        let passes = self.held.take_group(purpose, group)?;
        let estimate: io::Result<Duration> = passes.iter().map(LivePass::prepare_freeze).sum();
        check_freeze(estimate?, limit).map_err(CopyError::FreezeTooLong)?;

        let mut taken = None;
        let mut work = || taken = Some(self.take_snapshots(&passes, Instant::now() + limit));
        let length = self.containers.while_frozen(group, limit, &mut work)?;
        let Some((length, taken)) = length.zip(taken) else {
            let text = format!("the freeze was ended after the {limit:?} that {MAX_FREEZE} allows");
            return Err(CopyError::FreezeTooLong(text).into());
        };

        let Some(mut taken) = taken? else {
            return Err(JobError::node(
                "the volume has changed while its containers were frozen: does a process of the host write to it?",
            ));
        };
        for pass in &mut taken {
            pass.facts.length = length;
        }
        self.held.hold_frozen(purpose, group, taken);
        Ok(())
    }

    /// The same for an automatic standby copy, whose writers run on. Blocks.
    pub(super) fn snapshot(&self, group: &[String]) -> Result<(), JobError> {
        let passes = self.held.take_group(FreezePurpose::Standby, group)?;
        let taken = self.take_snapshots(&passes, Instant::now() + SNAPSHOT_TIMEOUT)?;
        let taken =
            taken.ok_or_else(|| JobError::node("the volume has changed during the copy"))?;

        self.held.hold_frozen(FreezePurpose::Standby, group, taken);
        Ok(())
    }

    /// Returns `None` if a file has changed meanwhile. No freeze stops processes of the host, or
    /// io_uring.
    fn take_snapshots(
        &self,
        passes: &[LivePass],
        deadline: Instant,
    ) -> Result<Option<Vec<FrozenPass>>, JobError> {
        let fingerprints =
            || -> io::Result<Vec<_>> { passes.iter().map(LivePass::fingerprint).collect() };
        let check = || {
            if Instant::now() > deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.check_standby_reserve()
        };

        let frozen_at = now();
        let before = fingerprints()?;
        let mut taken = Vec::new();
        for (pass, fingerprint) in passes.iter().zip(&before) {
            let facts = Frozen {
                at: frozen_at,
                length: Duration::ZERO,
                directory: fingerprint.directory,
                labels: pass.volume.labels.clone(),
            };
            let data = &pass.volume.mountpoint;
            let snapshot = Snapshot::take(data, &pass.index, Some(pass.id), &check)?;
            taken.push(FrozenPass { facts, snapshot });
        }

        Ok((fingerprints()? == before).then_some(taken))
    }
}

/// Adds up how long the writes take.
struct TimedWriter<'a> {
    inner: &'a mut dyn Write,
    waited: Duration,
}

impl Write for TimedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let began = Instant::now();
        let written = self.inner.write(bytes);
        self.waited += began.elapsed();
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
