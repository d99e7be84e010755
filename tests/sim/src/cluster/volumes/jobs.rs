//! The keeper's jobs on the simulated disk. A job that changes the disk takes a tick, so that a fault
//! can come between any two. The planted bugs drop or delay jobs here.

use std::time::Duration;

use swarm_agent_core::volumes::{
    NodeStep, User,
    keeper::{
        Action, CopyError, Destination, Event, FreezePurpose, Frozen, Job, JobId, Leftover, Mark,
        Outcome, Quantity, RequestId, Sending, StandbyCopy,
    },
    room::DiskUsage,
    standby,
};
use swarm_model::{agent_call::VolumePass, types::Watch};

use super::{LATE, Volumes, passes::Stream};
use crate::{
    env::{Sabotage, elapsed},
    storage::volumes::{Content, Index, Staging},
};

/// Chance, in thousandths, that a job which only reads takes a tick too.
const SLOW_READS: u64 = 100;
/// Chance per tick, in thousandths, that a seal is written which the keeper takes for written.
const SEALED_LATE: u64 = 100;
/// Every disk is half full.
const DISK: DiskUsage = DiskUsage {
    used: 1 << 40,
    free: 1 << 40,
};

const fn changes_disk(action: &Action) -> bool {
    matches!(
        action,
        Action::Apply(_)
            | Action::Stage(..)
            | Action::Pass(..)
            | Action::Sync(_)
            | Action::Mark(_)
            | Action::CleanUp(_)
            | Action::Supersede { .. }
    )
}

fn missing(what: &str) -> CopyError {
    CopyError::Node(format!("there is no {what}"))
}

impl Volumes {
    pub(super) fn start(&mut self, id: JobId, job: Job) {
        if let Action::Pass(destination, pass) = &job.action
            && *destination != Destination::BackupCopy
        {
            return self.begin_fetch(id, *destination, pass.clone());
        }

        let is_slow = changes_disk(&job.action) || self.env.chance(SLOW_READS);
        let due = elapsed() + Duration::from_millis(is_slow.into());
        self.agent.jobs.push_back((id, job, due));
    }

    /// Runs the jobs that are due, and those that follow them at once.
    pub(super) fn work(&mut self) {
        let now = elapsed();
        while let Some(position) = self.agent.jobs.iter().position(|(.., due)| *due <= now) {
            let Some((id, job, _)) = self.agent.jobs.remove(position) else {
                return;
            };
            if changes_disk(&job.action) {
                self.trace(&job.volume, format_args!("{:?}", job.action));
            }

            let result = self.perform(&job.volume, job.action);
            self.step(Event::Finished(id, result));
        }
    }

    /// Writes the late seals, and lets the streams that were not cancelled write again.
    pub(super) fn let_planted_bugs_act(&mut self) {
        let seals = &mut self.agent.late_seals;
        let due: Vec<_> = seals
            .extract_if(.., |_, _| self.env.chance(SEALED_LATE))
            .collect();
        for (name, stamp) in due {
            self.disk.apply(&name, &NodeStep::Write(stamp));
        }

        for (fetch, stream) in &self.agent.uncancelled {
            let content = self.disk.content(&fetch.pass.name, fetch.destination);
            if let Some(content) = content.filter(|_| self.env.chance(LATE)) {
                content.mirror(&stream.writes);
            }
        }
    }

    fn perform(&mut self, name: &str, action: Action) -> Result<Outcome, CopyError> {
        match action {
            Action::Read => return Ok(self.read(name)),
            Action::ListUsers => return Ok(Outcome::Users(self.users(name))),
            Action::ReadUsage => return Ok(Outcome::Usage(DISK)),
            Action::MeasureVolume => return Ok(Outcome::Number(self.volume(name)?.bytes())),
            Action::MeasureCopy(destination, quantity) => {
                return Ok(Outcome::Number(self.measure(name, destination, quantity)));
            }
            Action::ReadSlots => {
                let copy = StandbyCopy {
                    slots: self.disk.slots(name),
                    good: self.good_copy(name),
                };
                return Ok(Outcome::Slots(Box::new(copy)));
            }
            Action::Pass(_, pass) => return self.copy_locally(&pass),
            Action::Send(request, sending) => return self.send(name, request, sending),
            Action::Apply(step) => self.apply(name, step),
            Action::Tidy(leftovers) => self.tidy(name, &leftovers),
            Action::Stage(incoming, _) => {
                let content = Content::default();
                let staging = self.disk.staging.entry(name.to_owned());
                staging.or_insert(Staging { incoming, content });
            }
            Action::Sync(_) if self.env.sabotage == Some(Sabotage::CopyNotSynced) => {}
            Action::Sync(destination) => {
                let content = self.disk.content(name, destination);
                content.ok_or_else(|| missing("copy"))?.sync();
            }
            Action::Freeze { purpose, group, .. } => self.freeze(purpose, &group)?,
            Action::Snapshot { group } => self.freeze(FreezePurpose::Standby, &group)?,
            Action::Survey => return self.survey(name),
            Action::Mark(mark) => self.mark(name, mark)?,
            Action::CleanUp(step) => self.disk.clean_up(name, step),
            Action::Supersede { cycle } => {
                for (number, mark) in standby::superseded(&self.disk.slots(name), cycle) {
                    self.disk.mark_slot(name, number, mark);
                }
            }
            // No simulated file is damaged, and every image is there.
            Action::VerifySlots | Action::PullImages(_) => {}
        }
        Ok(Outcome::Done)
    }

    fn volume(&self, name: &str) -> Result<&Content, CopyError> {
        let copy = self.disk.copies.get(name);
        Ok(&copy.ok_or_else(|| missing("volume"))?.content)
    }

    fn survey(&mut self, name: &str) -> Result<Outcome, CopyError> {
        let content = self.volume(name)?;
        let is_small = content.bytes() <= Watch::MAX_BYTES;
        let fingerprint = content.fingerprint();

        let is_change = self.env.sabotage == Some(Sabotage::SurveyTakenForChange);
        let watched = if is_change { !fingerprint } else { fingerprint };
        self.agent.watched.insert(name.to_owned(), watched);
        Ok(Outcome::Survey(is_small.then_some(fingerprint)))
    }

    /// Reports the first change of each volume since its survey, as inotify does.
    pub(super) fn report_changes(&mut self) {
        let has_changed = |name: &String, surveyed: &mut u64| {
            let copy = self.disk.copies.get(name);
            copy.is_none_or(|copy| copy.content.fingerprint() != *surveyed)
        };
        let changed: Vec<_> = self.agent.watched.extract_if(.., has_changed).collect();

        for (name, _) in changed {
            self.step(Event::Changed(name));
        }
    }

    fn read(&self, name: &str) -> Outcome {
        let mut disk = self.disk.read(name);
        if let Some(copy) = &mut disk.copy
            && let Some(seal) = self.agent.late_seals.get(name)
        {
            copy.stamp = Some(seal.clone());
        }
        Outcome::Disk(Box::new(disk))
    }

    fn users(&self, name: &str) -> Vec<User> {
        let mounts = self.disk.mounts.iter().filter(|mount| mount.volume == name);
        let users = mounts.map(|mount| User {
            name: mount.service.clone(),
            is_task: true,
            is_running: true,
        });
        users.collect()
    }

    fn measure(&mut self, name: &str, destination: Destination, quantity: Quantity) -> u64 {
        let Some(content) = self.disk.content(name, destination) else {
            return 0;
        };
        match quantity {
            Quantity::Allocated | Quantity::Space | Quantity::DataBytes => content.bytes(),
            Quantity::JournalBytes => 0,
            Quantity::Fingerprint => content.fingerprint(),
            Quantity::DurableFingerprint => {
                content.sync();
                content.fingerprint()
            }
        }
    }

    fn apply(&mut self, name: &str, step: NodeStep) {
        self.agent.late_seals.remove(name);
        match (self.env.sabotage, step) {
            (Some(Sabotage::SealNotSynced), NodeStep::Write(stamp)) if stamp.sealed != 0 => {
                if let Some(copy) = self.disk.copies.get_mut(name) {
                    copy.stamp = Some(stamp);
                }
            }
            (Some(Sabotage::SealNotAwaited), NodeStep::Write(stamp)) if stamp.sealed != 0 => {
                self.agent.late_seals.insert(name.to_owned(), stamp);
            }
            (_, step) => self.disk.apply(name, &step),
        }
    }

    fn mark(&mut self, name: &str, mark: Mark) -> Result<(), CopyError> {
        match mark {
            Mark::Incoming(incoming) => {
                let staging = self.disk.staging.get_mut(name);
                staging
                    .ok_or_else(|| missing("staging directory"))?
                    .incoming = incoming;
            }
            Mark::Slot(number, slot, _) => self.disk.mark_slot(name, number, *slot),
            Mark::BackupCopy(_) => {}
        }
        Ok(())
    }

    fn tidy(&mut self, name: &str, leftovers: &[Leftover]) {
        for leftover in leftovers {
            match leftover {
                Leftover::MoveIndex => self.disk.forget_index(name, Destination::Incoming),
                Leftover::StandbyIndexes => {
                    self.disk.forget_index(name, Destination::StandbySlot(0));
                    self.disk.forget_index(name, Destination::StandbySlot(1));
                }
                Leftover::HeldPass(purpose) => {
                    let key = (*purpose, name.to_owned());
                    self.agent.live_passes.remove(&key);
                    self.agent.snapshots.remove(&key);
                }
                Leftover::BackupCopy | Leftover::SkippedBackupCopy => {
                    self.disk.backup_copies.remove(name);
                    self.disk.forget_index(name, Destination::BackupCopy);
                }
                Leftover::Removal => self.disk.forget_removal(name),
            }
        }
    }

    /// Reads a volume as the copier does: the stream has only the changes if the index of its
    /// destination is of the pass `base`.
    fn scan(
        &mut self,
        name: &str,
        destination: Destination,
        base: u64,
    ) -> Result<Stream, CopyError> {
        let index = Index {
            pass: 1 + self.env.below(u64::MAX - 1),
            writes: self.volume(name)?.visible.clone(),
        };
        let key = (name.to_owned(), destination);
        let former = self.disk.indexes.insert(key, index.clone());

        Ok(Stream {
            pass: index.pass,
            writes: index.writes,
            base: former
                .filter(|former| former.pass == base)
                .map(|former| former.writes),
        })
    }

    /// The same for a pass on which a freeze may build.
    fn scan_live(
        &mut self,
        name: &str,
        purpose: FreezePurpose,
        destination: Destination,
        base: u64,
    ) -> Result<Stream, CopyError> {
        let stream = self.scan(name, destination, base)?;
        let key = (purpose, name.to_owned());
        self.agent
            .live_passes
            .insert(key, (destination, stream.pass));
        Ok(stream)
    }

    /// Takes the snapshots of a group within one tick, in which no container writes.
    fn freeze(&mut self, purpose: FreezePurpose, group: &[String]) -> Result<(), CopyError> {
        for name in group {
            let key = (purpose, name.clone());
            let last = self.agent.live_passes.remove(&key);
            let (destination, base) = last.ok_or_else(|| missing("live pass"))?;
            let stream = self.scan(name, destination, base)?;
            self.freezes.push((name.clone(), stream.writes.clone()));

            let frozen = Frozen {
                at: self.clock,
                ..Frozen::default()
            };
            self.agent.snapshots.insert(key, (frozen, stream));
        }
        Ok(())
    }

    fn take_snapshot(
        &mut self,
        name: &str,
        purpose: FreezePurpose,
    ) -> Result<(Option<Frozen>, Stream), CopyError> {
        let snapshot = self.agent.snapshots.remove(&(purpose, name.to_owned()));
        let (frozen, stream) = snapshot.ok_or_else(|| missing("snapshot"))?;
        Ok((Some(frozen), stream))
    }

    fn send(
        &mut self,
        name: &str,
        request: RequestId,
        sending: Sending,
    ) -> Result<Outcome, CopyError> {
        let (frozen, stream) = match sending {
            Sending::Move { base, .. } => (None, self.scan(name, Destination::Incoming, base)?),
            Sending::Live { slot, base } => {
                let destination = Destination::StandbySlot(slot);
                (
                    None,
                    self.scan_live(name, FreezePurpose::Standby, destination, base)?,
                )
            }
            Sending::Frozen => self.take_snapshot(name, FreezePurpose::Standby)?,
        };

        let number = stream.pass;
        self.agent.streams.insert(request, (frozen, stream));
        Ok(Outcome::Number(number))
    }

    fn copy_locally(&mut self, pass: &VolumePass) -> Result<Outcome, CopyError> {
        let name = &pass.name;
        let (frozen, stream) = if pass.is_last {
            self.take_snapshot(name, FreezePurpose::Backup)?
        } else {
            let destination = Destination::BackupCopy;
            (
                None,
                self.scan_live(name, FreezePurpose::Backup, destination, pass.base)?,
            )
        };

        stream.write_to(self.disk.backup_copies.entry(name.clone()).or_default());
        Ok(stream.outcome(frozen))
    }
}
