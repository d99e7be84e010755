//! The records of off-site backups. Only the latest snapshot of each repository is stored here.

use alloc::{string::String, vec::Vec};
use core::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    autolock::SecretKey,
    id::{FileId, NodeId},
    time::Timestamp,
};

/// The swarm's part of the records. Each volume has an [`Archive`] of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// The key from which the keys of the volumes' repositories derive.
    pub seed: Option<SecretKey>,
    /// The version of the labelled secret. Empty while backups are off.
    pub secret: FileId,
    /// A hash of that secret's repository address.
    pub location: u64,
    /// Rises with each new location. An [`Archive`] of an earlier generation is void.
    pub generation: u64,
    /// The time at which backups to this location were turned on.
    pub since: Timestamp,
    /// The volumes whose repositories take their derived keys, also removed ones, the oldest first.
    pub prepared: Vec<String>,
    /// Whether a restore has turned the schedule off.
    pub is_paused: bool,
    /// Whether a round is to begin at once.
    pub is_requested: bool,
    /// Whether that round accepts the volumes that have shrunk, and the snapshots that have vanished.
    pub is_forced: bool,
    /// The last run that has begun.
    pub run: BackupRun,
    /// The start of the last round that has saved everything.
    pub last_success: Option<Timestamp>,
    /// The repository of the swarm's state.
    pub state: Archive,
    /// The repository of the images.
    pub image_archive: Archive,
    /// The images that no registry has.
    pub images: Vec<SavedImage>,
    /// The volumes without a home that services only read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_only: Vec<ReadOnlyVolume>,
    /// The restores of volumes that are under way, or have ended lately.
    pub restores: Vec<VolumeRestore>,
    /// Present from a restore of the state until a former node rejoins, or `restore --finish`.
    pub recovery: Option<Recovery>,
    /// Tells apart the swarms that restores have made of one. It is 0 before the first restore, and
    /// then the time of the last one, on the scale of the runs' numbers.
    pub incarnation: u64,
}

impl Backups {
    /// The records of all repositories but those of volumes with a home.
    pub fn archives(&self) -> impl Iterator<Item = &Archive> {
        let read_only = self.read_only.iter().map(|volume| &volume.archive);
        [&self.state, &self.image_archive]
            .into_iter()
            .chain(read_only)
    }

    /// The record of a volume that services only read.
    pub fn read_only_volume(&self, name: &str) -> Option<&ReadOnlyVolume> {
        self.read_only.iter().find(|volume| volume.name == name)
    }
}

/// A volume that replicas only read. Each of their nodes has its own copy, and a run saves the first
/// one that has files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadOnlyVolume {
    pub name: String,
    /// The node whose copy the latest snapshot has.
    pub node: NodeId,
    /// The nodes that the present run has yet to ask, beginning with the one that it asks now.
    pub sources: Vec<NodeId>,
    pub archive: Archive,
}

/// One attempt to save the swarm. A round is a scheduled or requested run with its retries, which
/// save only what the round still lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupRun {
    /// The run's number. The numbers follow the leader's clock, as epochs do.
    pub number: u64,
    /// The number of the round's first run.
    pub round: u64,
    /// The start of that run.
    pub round_started: Timestamp,
    pub phase: BackupPhase,
    /// See [`Backups::is_forced`].
    pub is_forced: bool,
    /// The error that has ended the run before it saved anything, or empty.
    pub error: String,
    /// The runs of the round after which a retry was needed. 0 if none is.
    pub failures: u32,
    /// The end of the last run.
    pub ended: Timestamp,
    /// Whether the error is [`BackupFault::Rival`].
    pub has_rival: bool,
}

/// The phases of a run, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupPhase {
    /// No run is under way.
    #[default]
    Idle,
    /// The leader's agent opens the store, so that nothing freezes for one that takes no data.
    Opening,
    /// Volumes and images are saved.
    Saving,
    /// The state is saved, with the list of the complete snapshots.
    State,
    /// Stored data is read back, and old snapshots are removed.
    Pruning,
}

impl BackupPhase {
    /// The name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Opening => "opening",
            Self::Saving => "saving",
            Self::State => "state",
            Self::Pruning => "pruning",
        }
    }
}

/// A restic repository below the secret's address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Repository {
    #[default]
    State,
    Images,
    Volume(String),
}

/// Writes the directory's name. restic's REST server allows too few levels for a nested one.
impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State => f.write_str("state"),
            Self::Images => f.write_str("images"),
            Self::Volume(name) => write!(f, "volume-{name}"),
        }
    }
}

/// The record of one repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Archive {
    /// See [`Backups::generation`].
    pub generation: u64,
    /// Whether runs save the volume. Its home keeps a local copy for as long.
    pub is_covered: bool,
    /// Whether the volume's last writers have opted out. That outlasts their removal.
    pub is_opted_out: bool,
    /// The volumes that the present run is to save at one instant. Empty once that has ended.
    pub group: Vec<String>,
    /// The limit of their freeze.
    pub max_freeze: Duration,
    /// The last run whose attempt to save has ended.
    pub attempt: u64,
    /// The error of that attempt, or empty.
    pub error: String,
    /// Whether that error is [`BackupFault::Skipped`].
    pub is_skipped: bool,
    /// The latest snapshot that is complete for its whole group.
    pub snapshot: Option<Snapshot>,
    /// The last snapshot before the volume shrank. Nothing is pruned while there is one.
    pub shrunk_from: Option<Snapshot>,
    /// The last run whose attempt to read back and prune has ended.
    pub pruned: u64,
    /// The error of that attempt, or empty.
    pub prune_error: String,
    /// The parts that were read back without an error. A damaged part is read until it is repaired.
    pub checks: u32,
    /// The time of the last of them.
    pub checked: Timestamp,
    /// The number of snapshots after the last pruning.
    pub count: u64,
    /// The time of the oldest of them.
    pub oldest: Timestamp,
    /// The time of the latest snapshot that a later incarnation has made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub successor: Option<Timestamp>,
    /// Whether all earlier snapshots have vanished from the store, until the operator accepts that.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_lost_history: bool,
}

/// A snapshot in a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Snapshot {
    /// restic's identifier.
    pub id: String,
    /// The volume. Empty for the state and for an image.
    pub volume: String,
    /// The run that has made it.
    pub run: u64,
    /// The time of the freeze.
    pub time: Timestamp,
    /// The volumes that were frozen with it, and itself.
    pub group: Vec<String>,
    /// The space that a restore takes.
    pub space: u64,
    /// The size of its files, without SQLite's journals.
    pub bytes: u64,
    pub files: u64,
    /// Whether restic could not read some of the files. Only a rescue restores such a snapshot.
    pub is_partial: bool,
}

/// The errors of a job on which the leader acts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupFault {
    /// Any other error, or none.
    #[default]
    Other,
    /// The copy would fill the disk or freeze for too long. No retry follows.
    Skipped,
    /// The repository is missing, or refuses the key.
    NoAccess,
    /// An earlier incarnation has written to the store since the restore.
    Rival,
}

/// An image of a service that no registry has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedImage {
    /// The name with the digest of the manifest.
    pub reference: String,
    /// restic's identifier of its snapshot, or empty.
    pub snapshot: String,
    /// The last run whose attempt to save it has ended.
    pub attempt: u64,
    /// The error of the last attempt to save or load it, or empty.
    pub error: String,
    /// Whether a recovery has yet to load it.
    pub is_awaited: bool,
}

/// The state of a restored swarm that may be a rehearsal. Cron jobs and the ingress addresses are
/// off while it lasts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recovery {
    /// Whether volumes are fetched, and tasks may start.
    pub is_resumed: bool,
    /// The nodes of the backup. The return of one shows that the recovery is real.
    pub former_nodes: Vec<NodeId>,
}

/// The restore of a volume, or of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeRestore {
    /// Identifies it, also on the target's disk. The numbers follow the leader's clock.
    pub number: u64,
    pub request: RestoreOrder,
    /// Whether a recovery has begun it.
    pub is_automatic: bool,
    pub phase: RestorePhase,
    /// The snapshots, once they are found.
    pub snapshots: Vec<Snapshot>,
    /// The node that fetches them, and becomes their home.
    pub node: NodeId,
    /// The error that has ended it, or empty.
    pub error: String,
    /// The time of its end.
    pub ended: Timestamp,
}

/// The arguments of `volume restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreOrder {
    pub volume: String,
    /// The latest time of the snapshot.
    pub at: Option<Timestamp>,
    /// The name of a new volume for the data. Empty to restore the group under its own names.
    pub new_name: String,
    /// Whether present data may be set aside.
    pub is_forced: bool,
}

/// The phases of a restore, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorePhase {
    /// The leader's agent searches the repositories.
    #[default]
    Finding,
    /// The leader chooses the target.
    Placing,
    /// The target fetches the snapshots.
    Fetching,
    Ended,
}

impl VolumeRestore {
    /// The name that the data of one of its snapshots gets.
    pub fn name_of<'a>(&'a self, snapshot: &'a Snapshot) -> &'a String {
        Some(&self.request.new_name)
            .filter(|it| !it.is_empty())
            .unwrap_or(&snapshot.volume)
    }

    /// The volumes that it writes, as far as they are known.
    pub fn names(&self) -> Vec<&String> {
        let request = &self.request;
        if !request.new_name.is_empty() {
            Vec::from([&request.new_name])
        } else if self.snapshots.is_empty() {
            Vec::from([&request.volume])
        } else {
            self.snapshots.iter().map(|it| &it.volume).collect()
        }
    }

    /// Whether it has yet to end.
    pub fn is_pending(&self) -> bool {
        self.phase != RestorePhase::Ended
    }

    /// Ends it, with an error or an empty text.
    pub fn end(&mut self, error: String, now: Timestamp) {
        (self.phase, self.error, self.ended) = (RestorePhase::Ended, error, now);
    }
}
