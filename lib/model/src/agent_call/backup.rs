//! The jobs of off-site backups, which the leader gives to agents. A job may be repeated, and ends
//! when its call does. The keys travel only in that call, so no node stores them.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    backup_store::BackupStore,
    id::{ClusterId, NodeId, VolumeId},
    labels::backup::Retention,
    time::Timestamp,
    types::{BackupFault, Repository, RestoreOrder, Snapshot},
};

/// The number of parts in which the stored data is read back, one each day.
pub const CHECK_PARTS: u32 = 30;

/// A job with what it needs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCall {
    pub job: BackupJob,
    pub store: BackupStore,
    /// See [`crate::types::Backups::incarnation`].
    pub incarnation: u64,
    /// The derived keys of [`BackupJob::keyed_volumes`].
    pub keys: BTreeMap<String, String>,
    /// The nodes that may have the image of [`BackupJob::SaveImage`], the likely ones first.
    pub sources: Vec<NodeId>,
}

impl fmt::Debug for BackupCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut call = f.debug_struct("BackupCall");
        call.field("job", &self.job).finish_non_exhaustive()
    }
}

/// The work of one call. Only those without the password go to other agents than the leader's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupJob {
    /// Create or open the repository of the state, and refuse that of another swarm or of a
    /// rival. With its run, the job of a new secret differs from one that still tries the old keys.
    Open { run: u64, swarm: ClusterId },
    /// Create the repositories of volumes, and add their derived keys.
    Prepare { volumes: Vec<String> },
    /// Copy a group at one instant, and upload the copies.
    Save {
        run: u64,
        volumes: BTreeMap<String, VolumeId>,
        max_freeze: Duration,
    },
    /// Upload the node's copy of a volume that tasks only read. One without files gets no snapshot.
    SaveReadOnly { run: u64, volume: String },
    /// Get an image from a node, and upload it.
    SaveImage { run: u64, reference: String },
    /// Upload the swarm's state.
    SaveState { run: u64, swarm: ClusterId },
    /// Read a part of each repository back, then remove its old snapshots.
    Prune {
        targets: Vec<PruneTarget>,
        /// `None` if nothing may be removed.
        keep: Option<Retention>,
    },
    /// List the snapshots of a volume.
    List { volume: String },
    /// Choose the snapshots of a restore.
    Find { restore: u64, request: RestoreOrder },
    /// Fetch snapshots beside the volumes. The leader's commit installs them.
    Fetch {
        restore: u64,
        /// By the name that each gets.
        snapshots: BTreeMap<String, Snapshot>,
        /// Whether the node may have other data under those names.
        replaces: bool,
    },
    /// Fetch an image into the node's store.
    LoadImage { reference: String, snapshot: String },
}

/// Jobs of one lane run one after another on a node. So a restore never waits for an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// The leader's part of a run.
    Run,
    Save,
    Restore,
    List,
}

impl BackupJob {
    /// See [`Lane`].
    pub const fn lane(&self) -> Lane {
        match self {
            Self::Open { .. }
            | Self::Prepare { .. }
            | Self::SaveImage { .. }
            | Self::SaveState { .. }
            | Self::Prune { .. } => Lane::Run,
            Self::Save { .. } | Self::SaveReadOnly { .. } => Lane::Save,
            Self::Find { .. } | Self::Fetch { .. } | Self::LoadImage { .. } => Lane::Restore,
            Self::List { .. } => Lane::List,
        }
    }

    /// Whether it needs the operator's password, which never reaches a worker.
    pub const fn needs_password(&self) -> bool {
        !matches!(
            self,
            Self::Save { .. } | Self::SaveReadOnly { .. } | Self::Fetch { .. }
        )
    }

    /// The volumes whose derived keys it needs.
    pub fn keyed_volumes(&self) -> Vec<&String> {
        match self {
            Self::Prepare { volumes } => volumes.iter().collect(),
            Self::Save { volumes, .. } => volumes.keys().collect(),
            Self::SaveReadOnly { volume, .. } => Vec::from([volume]),
            Self::Fetch { snapshots, .. } => snapshots.values().map(|it| &it.volume).collect(),
            Self::Open { .. }
            | Self::SaveImage { .. }
            | Self::SaveState { .. }
            | Self::Prune { .. }
            | Self::List { .. }
            | Self::Find { .. }
            | Self::LoadImage { .. } => Vec::new(),
        }
    }
}

/// One repository of [`BackupJob::Prune`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PruneTarget {
    pub repository: Repository,
    /// The snapshots that the saved state names. They stay in any case.
    pub protected: Vec<String>,
    /// The part to read back, from 1 to [`CHECK_PARTS`], or 0 for none.
    pub part: u32,
}

/// The result for a [`PruneTarget`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pruned {
    /// The error, or empty.
    pub error: String,
    /// The protected snapshots that the repository lacks.
    pub missing: Vec<String>,
    /// The number of snapshots that are left.
    pub count: u64,
    /// The time of the oldest of them.
    pub oldest: Timestamp,
    /// The time of the latest snapshot that a later incarnation has made.
    pub successor: Option<Timestamp>,
    /// The earliest run of which it had a snapshot before the pruning. The highest number if it had
    /// none, and 0 if it could not be listed.
    pub first_run: u64,
}

/// The state of a job that runs. It is sent every second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The present step, such as `uploading shop_data`.
    pub step: String,
    pub done_bytes: u64,
    /// 0 if the step has no measure.
    pub total_bytes: u64,
    /// The reason why the step does not advance, or empty.
    pub warning: String,
}

/// The end of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOutcome {
    /// The error, or empty.
    pub error: String,
    /// The kind of that error.
    pub fault: BackupFault,
    /// The snapshots that it has made, listed or chosen.
    pub snapshots: Vec<Snapshot>,
    /// One for each [`PruneTarget`].
    pub pruned: Vec<Pruned>,
}

impl BackupOutcome {
    /// The outcome of a job that has failed.
    pub fn failed(error: String, fault: BackupFault) -> Self {
        Self {
            error,
            fault,
            ..Self::default()
        }
    }

    /// The outcome of a job that has succeeded.
    pub fn of(snapshots: Vec<Snapshot>) -> Self {
        Self {
            snapshots,
            ..Self::default()
        }
    }
}
