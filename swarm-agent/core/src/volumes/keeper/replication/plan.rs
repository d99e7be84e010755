//! The sequence of a copy: its phases, and the steps that each kind of copy takes in them.
//!
//! A new step needs a variant of [`Step`], its place in [`sweeps`], and its two arms in `steps.rs`.

use core::time::Duration;

use Step::{
    CheckData, CheckLocal, CheckRoom, CheckUnchanged, CheckUnused, CheckWiped, ChooseSlot, Discard,
    Fingerprint, Freeze, KeepPasses, LastPass, LivePass, MarkComplete, MarkIncomplete, MeasureCopy,
    MeasureData, MeasureVolume, NoteFullDisk, PullImages, ReadGoodCopy, Stage, Supersede, SyncPass,
    VerifySlots,
};

use crate::volumes::standby::Cleanup;

/// The purpose of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// To this node's staging directory. The leader stops the writers, and the source seals.
    Move,
    /// To this node's spare slots. The home freezes the writers before its first last pass.
    Cycle,
    /// From this node's volumes to their local copies. It has one for each, because restic takes
    /// every file of another slot for changed.
    Backup,
}

/// The phases of a copy, in order. A failure in any of them leads to [`Self::Abandoning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Finds out what the node has.
    Checking,
    /// Makes room for the copy.
    Preparing,
    /// One round of passes while the writers run. It repeats until [`has_converged`].
    Live,
    /// Stops the writers, or waits for that.
    Quiescing,
    /// The pass that makes the copy a state that the volume has had.
    Final,
    /// Records that the copy is complete.
    Marking,
    /// The steps that need the whole group to be complete.
    Concluding,
    /// Keeps what the next attempt can build on. Errors are ignored from here on.
    Abandoning,
    /// Reads what the leader is to learn, after a success and after a failure.
    Reporting,
}

/// One job of a copy, for one volume of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Refuses a container with the volume's name.
    CheckUnused,
    /// Refuses a volume of that name with driver options.
    CheckLocal,
    /// Refuses a volume that is not the data to be saved.
    CheckData,
    /// Drops the base of a copy whose files have changed since its last pass.
    CheckUnchanged,
    VerifySlots,
    /// Chooses the spare slot, after a [`Self::CleanUp`] for each one that has no use.
    ChooseSlot,
    CleanUp(Cleanup),
    MeasureVolume,
    MeasureCopy,
    CheckRoom,
    PullImages,
    Stage,
    MarkIncomplete,
    LivePass,
    Freeze,
    LastPass,
    SyncPass,
    /// Refuses a new generation whose source looks wiped.
    CheckWiped,
    Fingerprint,
    MeasureData,
    MarkComplete,
    Supersede,
    /// Finds out whether the lack of room may have caused the failure.
    NoteFullDisk,
    /// Marks an incomplete slot with its last whole pass.
    KeepPasses,
    /// Deletes the snapshot of a failed backup, and its local copy too if the group is skipped.
    Discard,
    ReadGoodCopy,
}

impl Step {
    /// Whether one job serves the whole group.
    pub(super) const fn is_for_group(self) -> bool {
        matches!(self, CheckRoom | PullImages | Freeze | NoteFullDisk)
    }

    /// Whether its job may take long, and can be cancelled.
    pub(super) const fn is_interruptible(self) -> bool {
        matches!(self, PullImages | LivePass | LastPass)
    }
}

/// The sweeps of a phase. In a sweep, each volume of the group takes all its steps in turn.
pub(super) const fn sweeps(kind: Kind, phase: Phase) -> &'static [&'static [Step]] {
    match (kind, phase) {
        (Kind::Move, Phase::Checking) => &[&[CheckUnused, CheckLocal]],
        (Kind::Move, Phase::Preparing) => &[&[Stage, MeasureCopy, CheckRoom, PullImages]],
        (Kind::Move | Kind::Cycle, Phase::Live) => &[&[LivePass, SyncPass]],
        (Kind::Move | Kind::Backup, Phase::Final) => &[&[LastPass, SyncPass]],
        (Kind::Move, Phase::Marking) => &[&[MarkComplete]],

        (Kind::Cycle, Phase::Checking) => &[&[VerifySlots], &[ChooseSlot]],
        (Kind::Cycle, Phase::Preparing) => &[&[MarkIncomplete]],
        (Kind::Cycle, Phase::Final) => &[&[LastPass, SyncPass, CheckWiped]],
        (Kind::Cycle, Phase::Marking) => &[&[Fingerprint, MarkComplete]],
        // An image may have been removed since the last cycle. The copy counts without it.
        (Kind::Cycle, Phase::Concluding) => &[&[Supersede], &[PullImages]],
        (Kind::Cycle, Phase::Abandoning) => &[&[NoteFullDisk], &[Fingerprint, KeepPasses]],
        (Kind::Cycle, Phase::Reporting) => &[&[ReadGoodCopy]],

        (Kind::Backup, Phase::Checking) => {
            &[&[CheckData, CheckUnchanged, MeasureVolume, MeasureCopy]]
        }
        (Kind::Backup, Phase::Preparing) => &[&[CheckRoom]],
        (Kind::Backup, Phase::Live) => &[&[CheckData, LivePass, SyncPass]],
        (Kind::Backup, Phase::Quiescing) => &[&[Freeze]],
        (Kind::Backup, Phase::Marking) => &[&[Fingerprint, MeasureCopy, MeasureData, MarkComplete]],
        (Kind::Backup, Phase::Abandoning) => &[&[NoteFullDisk], &[Discard]],

        (Kind::Move | Kind::Cycle, Phase::Quiescing)
        | (Kind::Move | Kind::Backup, Phase::Concluding | Phase::Reporting)
        | (Kind::Move, Phase::Abandoning) => &[],
    }
}

/// Whether a further round of live passes would not shorten the last one.
pub(super) fn has_converged(rounds: &[Duration]) -> bool {
    const MAX_ROUNDS: usize = 5;
    let [.., before, last] = *rounds else {
        return false;
    };
    last <= Duration::from_secs(1) || last >= before.mul_f32(0.8) || rounds.len() >= MAX_ROUNDS
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn passes_go_on_while_they_get_shorter_and_at_most_five_times() {
        let cases: [(&[u64], bool); 6] = [
            (&[0], false),
            (&[60, 1], true),
            (&[60, 9], false),
            (&[60, 9, 8], true),
            (&[90, 60, 30, 9], false),
            (&[90, 60, 30, 9, 4], true),
        ];
        for (seconds, expected) in cases {
            let rounds: Vec<_> = seconds.iter().copied().map(Duration::from_secs).collect();
            assert_eq!(has_converged(&rounds), expected, "{seconds:?}");
        }
    }
}
