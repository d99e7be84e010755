//! The job of each step, and what a replication makes of its outcome.

use alloc::{boxed::Box, collections::BTreeMap, format, vec, vec::Vec};
use core::time::Duration;

use swarm_model::types::{BackupFault, Labels, Task};

use super::{
    Purpose, Replication,
    member::Member,
    plan::{Kind, Step},
};
use crate::volumes::{
    OnDisk, check_no_container,
    keeper::{
        context::Context,
        job::{
            Action, CopyError, Destination, FreezePurpose, Leftover, Mark, Outcome, Quantity,
            StandbyCopy,
        },
    },
    room::{self, DiskUsage},
    standby::{self, Slot, SlotState},
};

impl Replication {
    /// The job of a step, or `None` if there is nothing to do.
    pub(super) fn action(&self, step: Step, member: &Member, now: Duration) -> Option<Action> {
        let destination = member.destination;
        let measure = |quantity| Action::MeasureCopy(destination, quantity);
        let has_passes_to_keep = member.is_open && member.baseline.pass != 0;

        Some(match step {
            Step::CheckUnused => Action::ListUsers,
            Step::CheckLocal | Step::CheckData => Action::Read,
            Step::CheckUnchanged if member.baseline.pass == 0 => return None,
            Step::CheckUnchanged => measure(Quantity::Fingerprint),
            Step::VerifySlots => Action::VerifySlots,
            Step::ChooseSlot | Step::ReadGoodCopy => Action::ReadSlots,
            Step::CleanUp(cleanup) => Action::CleanUp(cleanup),
            Step::MeasureVolume => Action::MeasureVolume,
            Step::MeasureCopy if self.kind() == Kind::Move => measure(Quantity::Allocated),
            Step::MeasureCopy => measure(Quantity::Space),
            Step::CheckRoom | Step::NoteFullDisk => Action::ReadUsage,
            Step::PullImages if self.is_cancelled => return None,
            Step::PullImages => Action::PullImages(self.tasks_with_distinct_images()),
            Step::Stage => {
                let moving = member.volume().moving.as_ref()?;
                Action::Stage(member.incoming(false), moving.labels.clone())
            }
            Step::LivePass if self.kind() == Kind::Backup => {
                let base = member
                    .baseline
                    .index
                    .checked_base(member.baseline.pass, now);
                Action::Pass(destination, member.pass(base, false))
            }
            Step::LivePass => Action::Pass(destination, member.pass(member.baseline.pass, false)),
            Step::Freeze => self.freeze()?,
            Step::LastPass => Action::Pass(destination, member.pass(member.baseline.pass, true)),
            Step::SyncPass => Action::Sync(destination),
            Step::CheckWiped => measure(Quantity::JournalBytes),
            Step::Fingerprint if self.kind() == Kind::Backup => measure(Quantity::Fingerprint),
            Step::Fingerprint | Step::KeepPasses if !has_passes_to_keep => return None,
            Step::Fingerprint => measure(Quantity::DurableFingerprint),
            Step::MeasureData => measure(Quantity::DataBytes),
            Step::MarkIncomplete | Step::KeepPasses => {
                let mark = Box::new(member.slot_mark(SlotState::Incomplete));
                Action::Mark(Mark::Slot(member.slot(), mark, Labels::new()))
            }
            Step::MarkComplete => Action::Mark(complete_mark(member)),
            Step::Supersede => Action::Supersede {
                cycle: member.cycle(),
            },
            Step::Discard => Action::Tidy(self.leftovers_of_backup()),
        })
    }

    /// Takes the outcome of a step that `began` then. An error ends the attempt.
    pub(super) fn take_outcome(
        &mut self,
        position: usize,
        step: Step,
        outcome: Outcome,
        began: Duration,
        context: &Context,
    ) -> Result<(), CopyError> {
        let member = &mut self.members[position];
        match step {
            Step::CheckUnused => {
                check_no_container(member.name(), &outcome.into_users()?)
                    .map_err(CopyError::Node)?;
            }
            Step::CheckLocal => check_local(member.name(), &*outcome.into_disk()?)?,
            Step::CheckData => {
                let disk = outcome.into_disk()?;
                let data = disk.data(member.volume());
                data.map_err(|text| CopyError::Node(text.into()))?;
            }
            Step::CheckUnchanged => {
                if member.baseline.fingerprint != Some(outcome.into_number()?) {
                    member.baseline.pass = 0;
                }
            }
            Step::ChooseSlot => self.choose_slot(position, *outcome.into_slots()?, context),
            Step::MeasureVolume => member.volume_bytes = outcome.into_number()?,
            Step::MeasureCopy => member.copy_bytes = outcome.into_number()?,
            Step::MeasureData => member.data_bytes = outcome.into_number()?,
            Step::CheckRoom => self.check_room(outcome.into_usage()?)?,
            Step::MarkIncomplete => member.is_open = true,
            Step::LivePass | Step::LastPass => {
                member.baseline.pass = 0;
                member.passed = outcome.into_passed()?;
                if step == Step::LivePass {
                    member.baseline.index.note_pass(began);
                }
            }
            Step::SyncPass => member.baseline.pass = member.passed.id,
            Step::CheckWiped => {
                member.journal_bytes = outcome.into_number()?;
                standby::check_not_wiped(
                    member.volume(),
                    member.good.as_ref(),
                    &member.generation(),
                )
                .map_err(CopyError::SourceWiped)?;
            }
            Step::Fingerprint => member.baseline.fingerprint = Some(outcome.into_number()?),
            Step::MarkComplete => member.is_open = false,
            Step::NoteFullDisk => self.note_full_disk(outcome.into_usage()?),
            Step::ReadGoodCopy => member.good = outcome.into_slots()?.good,
            Step::VerifySlots
            | Step::CleanUp(_)
            | Step::PullImages
            | Step::Stage
            | Step::Freeze
            | Step::Supersede
            | Step::KeepPasses
            | Step::Discard => {}
        }
        Ok(())
    }

    fn tasks_with_distinct_images(&self) -> Vec<Task> {
        let tasks = self.members.iter().flat_map(|member| &member.info.tasks);
        let by_image: BTreeMap<_, _> = tasks
            .map(|task| (&task.spec.container.image, task))
            .collect();
        by_image.into_values().cloned().collect()
    }

    fn leftovers_of_backup(&self) -> Vec<Leftover> {
        let mut leftovers = vec![Leftover::HeldPass(FreezePurpose::Backup)];
        if self.failure.as_ref().map(CopyError::backup_fault) == Some(BackupFault::Skipped) {
            leftovers.push(Leftover::SkippedBackupCopy);
        }
        leftovers
    }

    fn freeze(&self) -> Option<Action> {
        let Purpose::Backup { max_freeze, .. } = self.purpose else {
            return None;
        };
        Some(Action::Freeze {
            purpose: FreezePurpose::Backup,
            group: self.names().map(Into::into).collect(),
            limit: max_freeze,
        })
    }

    fn choose_slot(&mut self, position: usize, copy: StandbyCopy, context: &Context) {
        let member = &mut self.members[position];
        let volume = context.record(member.name());
        if let Some(cleanup) = standby::cleanup(volume, &context.node, &copy.slots) {
            self.steps.push_front((position, Step::ChooseSlot));
            self.steps.push_front((position, Step::CleanUp(cleanup)));
            return;
        }

        let number = standby::spare_slot(&copy.slots, copy.good.as_ref());
        let spare = copy.slots[usize::from(number)].as_ref();
        member.destination = Destination::StandbySlot(number);
        member.baseline.pass = spare.map_or(0, Slot::checked_base);
        member.good = copy.good;
    }

    /// Checks the room for a move or a backup. The size of a standby copy arrives with each pass.
    fn check_room(&self, disk: DiskUsage) -> Result<(), CopyError> {
        if self.kind() == Kind::Move {
            let member = self.first();
            let check = if member.volume().moves_unprompted() {
                room::for_unprompted_move
            } else {
                room::for_move
            };
            return Ok(check(member.volume_bytes, member.copy_bytes, disk)?);
        }

        let missing = |member: &Member| member.volume_bytes.saturating_sub(member.copy_bytes);
        Ok(room::for_backup(
            self.members.iter().map(missing).sum(),
            disk,
        )?)
    }

    fn note_full_disk(&mut self, disk: DiskUsage) {
        match &mut self.purpose {
            Purpose::Cycle { is_disk_full } => *is_disk_full = room::standby_reserve(disk).is_err(),
            Purpose::Backup { .. } => {
                let names_room = matches!(self.failure, Some(CopyError::NoRoom(_)));
                if let Err(no_room) = room::for_backup(0, disk)
                    && !names_room
                {
                    self.failure = Some(no_room.into());
                }
            }
            Purpose::Move(_) => {}
        }
    }
}

fn check_local(name: &str, disk: &OnDisk) -> Result<(), CopyError> {
    if disk.copy.as_ref().is_some_and(|copy| copy.has_options) {
        let text = format!("its volume {name} has driver options or a plugin");
        return Err(CopyError::Node(text));
    }
    Ok(())
}

fn complete_mark(member: &Member) -> Mark {
    match member.destination {
        Destination::Incoming => Mark::Incoming(member.incoming(true)),
        Destination::StandbySlot(number) => {
            let mark = Box::new(member.slot_mark(SlotState::Complete));
            Mark::Slot(number, mark, member.frozen_labels())
        }
        Destination::BackupCopy => Mark::BackupCopy(member.frozen_labels()),
    }
}
