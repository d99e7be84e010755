//! The jobs that the keeper gives to its shell, with their outcomes and errors.

use alloc::{boxed::Box, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    agent_call::VolumePass,
    time::Timestamp,
    types::{BackupFault, Generation, Labels, Task},
};

use crate::volumes::{
    Incoming, NodeStep, OnDisk, User,
    room::{DiskUsage, NoRoom},
    standby::{Cleanup, Slot, Slots},
};

/// Identifies a job within the life of one keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(pub u64);

/// Identifies a request to the keeper. The shell chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// A piece of work with one volume, or with the group that begins with it.
#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    pub volume: String,
    pub action: Action,
}

/// The directory into which a volume is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The staging directory at the target of a move.
    Incoming,
    /// One of the two slots at the target of a standby's cycle.
    StandbySlot(u8),
    /// The copy at the home that a backup uploads.
    BackupCopy,
}

/// The work of a job. The outcome is [`Outcome::Done`] unless a variant names another. A change of
/// the disk survives a power cut once its job has finished, except for [`Action::Pass`].
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Read what the node has under the volume's name: [`Outcome::Disk`].
    Read,
    /// Carry out a step that changes the disk.
    Apply(NodeStep),
    /// Delete files and memory that have no use any more.
    Tidy(Vec<Leftover>),
    /// List the containers that mount the volume: [`Outcome::Users`].
    ListUsers,
    /// Read the size of the volumes' disk: [`Outcome::Usage`].
    ReadUsage,
    /// Add up the space that a copy of the volume would take: [`Outcome::Number`].
    MeasureVolume,
    /// Walk through a copy: [`Outcome::Number`].
    MeasureCopy(Destination, Quantity),
    /// Make sure that the node has the images of these tasks. Can be cancelled.
    PullImages(Vec<Task>),
    /// Make the staging directory of a move, unless it exists.
    Stage(Incoming, Labels),
    /// Receive one pass, from the home or from the node's own volume: [`Outcome::Passed`]. Can be
    /// cancelled.
    Pass(Destination, VolumePass),
    /// Make the last pass into a destination survive a power cut.
    Sync(Destination),
    /// Freeze the writers of a group, take a snapshot on top of each volume's last live pass, and
    /// thaw them within the limit.
    Freeze {
        purpose: FreezePurpose,
        group: Vec<String>,
        limit: Duration,
    },
    /// Take the snapshots of an automatic standby copy while the writers run. Fails if a file changes.
    Snapshot { group: Vec<String> },
    /// Measure a small volume, and report its next change as [`super::Event::Changed`]:
    /// [`Outcome::Survey`].
    Survey,
    /// Write the file that says what a destination has.
    Mark(Mark),
    /// Read the slots of the standby copy: [`Outcome::Slots`].
    ReadSlots,
    /// Mark the slots whose files no longer match their fingerprints as damaged.
    VerifySlots,
    /// Give up a slot.
    CleanUp(Cleanup),
    /// Write the marks of [`crate::volumes::standby::superseded`].
    Supersede { cycle: u64 },
    /// Send a pass to the node that has asked for it: [`Outcome::Number`] with the pass's number.
    Send(RequestId, Sending),
}

impl Action {
    /// Whether the job reads or changes which data a name has. Of such jobs, a volume has one at a
    /// time. They are short, because the admission of a task waits for them.
    pub(super) const fn is_exclusive(&self) -> bool {
        matches!(
            self,
            Self::Read | Self::Apply(_) | Self::Stage(..) | Self::Mark(_) | Self::Supersede { .. }
        )
    }
}

/// The user of a freeze. Each has its own live passes and snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FreezePurpose {
    Standby,
    Backup,
}

/// A measure of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantity {
    /// The blocks that it takes on this disk, in bytes.
    Allocated,
    /// The space that it takes on a disk without compression.
    Space,
    /// The size of SQLite's journals.
    JournalBytes,
    /// The apparent size of all other files. A restore makes holes of zeros, and loses no data by
    /// that.
    DataBytes,
    /// The hash of its files' names, inodes, sizes and times.
    Fingerprint,
    /// The same after a sync of the file system, so that no power cut changes a time in it.
    DurableFingerprint,
}

/// The file that says what a destination has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    Incoming(Incoming),
    /// The slot is made if it is new. The labels are written first, and only for a complete slot.
    Slot(u8, Box<Slot>, Labels),
    BackupCopy(Labels),
}

/// Something that an ended move, cycle or backup leaves on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leftover {
    /// The copier's index at the source of a move.
    MoveIndex,
    /// The live pass that the home holds for a freeze, or the snapshot of that.
    HeldPass(FreezePurpose),
    /// The copier's indexes at the home of a volume with a standby.
    StandbyIndexes,
    /// The local copy of a volume that this node no longer saves. It is deleted in the background.
    BackupCopy,
    /// The local copy of a group that is skipped. Its room is free when the job finishes.
    SkippedBackupCopy,
    /// The note that `volume rm` has removed the data.
    Removal,
}

/// A pass as its source sends it. A base of 0 makes it a full one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    Move {
        base: u64,
        is_last: bool,
    },
    /// A pass of a cycle while the writers run.
    Live {
        slot: u8,
        base: u64,
    },
    /// The snapshot of the last freeze.
    Frozen,
}

/// The result of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Disk(Box<OnDisk>),
    Users(Vec<User>),
    Usage(DiskUsage),
    Number(u64),
    Slots(Box<StandbyCopy>),
    Passed(Passed),
    /// The volume's fingerprint, or `None` if it exceeds a limit of [`swarm_model::types::Watch`].
    Survey(Option<u64>),
}

/// The slots of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbyCopy {
    pub slots: Slots,
    /// See [`crate::volumes::standby::good_copy`].
    pub good: Option<Generation>,
}

/// A pass that has arrived whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passed {
    /// The copier's number of the pass, which the next one names as its base.
    pub id: u64,
    pub bytes: u64,
    pub files: u64,
    /// Present if the pass has sent a snapshot.
    pub frozen: Option<Frozen>,
}

/// The facts about a volume at a freeze.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frozen {
    pub at: Timestamp,
    pub length: Duration,
    /// See [`Generation::directory`].
    pub directory: u64,
    pub labels: Labels,
}

/// The failure of a job, or of a whole copy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    #[error("the copy was cancelled")]
    Cancelled,
    /// The stream of a pass was refused, broke off or was cancelled.
    #[error("{reason}")]
    Source {
        reason: String,
        /// Whether a byte has arrived. If none has, the destination is as the last pass left it.
        has_begun: bool,
    },
    #[error(transparent)]
    NoRoom(#[from] NoRoom),
    /// A write has met a full disk, or its reserve.
    #[error("{0}")]
    DiskFull(String),
    /// A freeze would be longer than its limit, or was ended at it.
    #[error("{0}")]
    FreezeTooLong(String),
    #[error("{0}")]
    SourceWiped(String),
    #[error("cannot get the image of {task}: {reason}")]
    Image { task: String, reason: String },
    /// Any other failure or refusal of this node.
    #[error("{0}")]
    Node(String),
}

impl CopyError {
    /// The kind of the error for the leader. A group is skipped for the sake of its services.
    pub const fn backup_fault(&self) -> BackupFault {
        if matches!(self, Self::NoRoom(_) | Self::FreezeTooLong(_)) {
            BackupFault::Skipped
        } else {
            BackupFault::Other
        }
    }
}

/// Defines a method that takes the value out of the outcome that an action promises.
macro_rules! accessor {
    ($name:ident, $variant:ident, $value:ty) => {
        pub(super) fn $name(self) -> Result<$value, CopyError> {
            let Self::$variant(value) = self else {
                return Err(CopyError::Node("a job has the wrong outcome".into()));
            };
            Ok(value)
        }
    };
}

impl Outcome {
    accessor!(into_disk, Disk, Box<OnDisk>);
    accessor!(into_users, Users, Vec<User>);
    accessor!(into_usage, Usage, DiskUsage);
    accessor!(into_number, Number, u64);
    accessor!(into_slots, Slots, Box<StandbyCopy>);
    accessor!(into_passed, Passed, Passed);
    accessor!(into_survey, Survey, Option<u64>);
}
