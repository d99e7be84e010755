//! The requests about off-site backups, and the leader's report.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    agent_call::BackupProgress,
    time::Timestamp,
    types::{BackupRun, Recovery, Repository, RestoreOrder, VolumeRestore},
};

/// A request of the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupChange {
    /// `backup run`.
    Run { is_forced: bool },
    /// `volume restore`.
    Restore(RestoreOrder),
    /// `restore --resume`.
    Resume,
    /// `restore --finish`.
    Finish,
}

/// The reply to a [`BackupChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupChanged {
    /// The number of a new restore, or else that of the last run that has begun.
    pub number: u64,
}

/// The state of the backups and the restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    /// The name of the labelled secret. Empty while backups are off.
    pub secret: String,
    pub is_paused: bool,
    pub is_requested: bool,
    pub run: BackupRun,
    pub last_success: Option<Timestamp>,
    pub next_run: Option<Timestamp>,
    pub rows: Vec<BackupRow>,
    pub uncovered: Vec<UncoveredMount>,
    pub activities: Vec<BackupActivity>,
    pub restores: Vec<VolumeRestore>,
    pub recovery: Option<Recovery>,
    /// Whether a recovery loads images, or is about to fetch a volume.
    pub is_recovering: bool,
    /// The things that a restored swarm lacks, each with its remedy.
    pub missing: Vec<String>,
    /// The files of the hosts that a recovery needs beside the secret.
    pub host_files: Vec<String>,
}

/// The state, a volume or an image in a [`BackupReport`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRow {
    pub repository: Repository,
    /// The reference of an image, or empty.
    pub image: String,
    /// The hostname of a volume's home.
    pub node: String,
    /// The time of the latest snapshot.
    pub latest: Option<Timestamp>,
    pub bytes: u64,
    /// The number of snapshots, and the time of the oldest, after the last pruning.
    pub count: u64,
    pub oldest: Option<Timestamp>,
    /// The error of the last attempt to save it, or empty.
    pub error: String,
    /// Any other thing that the operator should know, or empty.
    pub message: String,
}

/// Data of a service that no run saves.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UncoveredMount {
    pub service: String,
    /// The path in the container.
    pub target: String,
    pub reason: String,
}

/// A job that runs. Only the leader's memory has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupActivity {
    /// The hostname of its node.
    pub node: String,
    pub is_restore: bool,
    pub progress: BackupProgress,
}
