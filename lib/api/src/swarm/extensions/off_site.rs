//! Our own routes for off-site backups. Those of one volume are below [`super::volume_home::path`]:
//! `GET NAME/snapshots` lists [`Snapshot`]s, and `POST NAME/restore` returns [`Accepted`].

use serde::{Deserialize, Serialize};
use swarm_model::{
    requests::{BackupActivity, BackupReport, BackupRow},
    types::{self, Repository, VolumeRestore},
};

use crate::json::rfc3339;

/// `GET`: [`Backups`].
pub const PATH: &str = "/swarm.v1/backups";
/// `POST`: requests a run. [`Accepted`] has the number of the last one before it.
pub const RUN_PATH: &str = "/swarm.v1/backups/run";
/// `POST` of the file with restic's variables: as [`super::backup::RESTORE_PATH`], from that store.
pub const RECOVER_PATH: &str = "/swarm.v1/backups/recover";
/// `POST`: `restore --resume`.
pub const RESUME_PATH: &str = "/swarm.v1/backups/resume";
/// `POST`: `restore --finish`.
pub const FINISH_PATH: &str = "/swarm.v1/backups/finish";

/// Parameter of [`PATH`]: also ask the nodes for the volumes of standalone containers.
pub const CONTAINERS: &str = "containers";
/// Parameter of a restore: the latest time of the snapshot, as a Unix timestamp.
pub const AT: &str = "at";
/// Parameter of a restore: the name of a new volume.
pub const AS: &str = "as";

/// The reply to a request whose work goes on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Accepted {
    pub number: u64,
}

/// The state of the backups and the restores. Times are as in RFC 3339.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Backups {
    /// The name of the labelled secret. Empty while backups are off.
    pub secret: String,
    /// Whether a restore has turned the schedule off.
    pub paused: bool,
    /// Whether a run is about to begin.
    pub requested: bool,
    /// The number of the last run that has begun.
    pub run: u64,
    /// Its phase: `opening`, `saving`, `state`, `pruning` or `idle`.
    pub phase: String,
    /// The error that has ended it before it saved anything.
    pub error: String,
    pub last_success: Option<String>,
    pub next_run: Option<String>,
    pub items: Vec<Item>,
    pub uncovered: Vec<Uncovered>,
    pub jobs: Vec<Job>,
    pub restores: Vec<Restore>,
    /// `held` after `restore --from`, `resumed` until the hold of any restore ends, and otherwise
    /// empty.
    pub recovery: String,
    /// Whether a recovery has images or volumes to fetch that it can fetch now.
    pub fetching: bool,
    /// The things that a restored swarm lacks.
    pub missing: Vec<String>,
    /// The files of the hosts that a recovery needs beside the secret.
    pub host_files: Vec<String>,
    /// The nodes that were asked in vain.
    pub warnings: Vec<String>,
}

/// The state, a volume or an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Item {
    /// `state`, `volume` or `image`.
    pub kind: String,
    pub name: String,
    /// The hostname of a volume's home.
    pub node: String,
    pub latest: Option<String>,
    pub oldest: Option<String>,
    pub snapshots: u64,
    pub bytes: u64,
    /// The error of the last attempt to save it.
    pub error: String,
    pub message: String,
}

/// Data that no run saves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Uncovered {
    /// The service or the standalone container.
    pub user: String,
    /// The path in a service's containers.
    pub target: String,
    pub reason: String,
}

/// The work that a node does now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Job {
    pub node: String,
    pub restore: bool,
    pub step: String,
    pub done_bytes: u64,
    pub total_bytes: u64,
    /// The reason why it does not advance.
    pub warning: String,
}

/// A restore of volumes that is under way, or has ended in the last ten minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Restore {
    pub number: u64,
    pub volumes: Vec<String>,
    /// The time of their snapshots, once those are found.
    pub time: Option<String>,
    /// Whether a snapshot lacks files.
    pub partial: bool,
    pub ended: bool,
    pub error: String,
}

/// A snapshot of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Snapshot {
    /// restic's identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// The time of the freeze.
    pub time: String,
    pub bytes: u64,
    pub files: u64,
    /// The volumes that were frozen with it, and itself.
    pub group: Vec<String>,
    /// Whether it lacks files that could not be read.
    pub partial: bool,
}

impl Snapshot {
    pub fn from_core(snapshot: types::Snapshot) -> Self {
        Self {
            id: snapshot.id,
            time: rfc3339(snapshot.time),
            bytes: snapshot.space,
            files: snapshot.files,
            group: snapshot.group,
            partial: snapshot.is_partial,
        }
    }
}

impl Backups {
    pub fn from_core(report: BackupReport) -> Self {
        let uncovered = report.uncovered.into_iter().map(|it| Uncovered {
            user: it.service,
            target: it.target,
            reason: it.reason,
        });
        let recovery = report
            .recovery
            .map(|it| if it.is_resumed { "resumed" } else { "held" });
        Self {
            secret: report.secret,
            paused: report.is_paused,
            requested: report.is_requested,
            run: report.run.number,
            phase: report.run.phase.name().to_owned(),
            error: report.run.error,
            last_success: report.last_success.map(rfc3339),
            next_run: report.next_run.map(rfc3339),
            items: report.rows.into_iter().map(item).collect(),
            uncovered: uncovered.collect(),
            jobs: report.activities.into_iter().map(job).collect(),
            restores: report.restores.iter().map(restore).collect(),
            recovery: recovery.unwrap_or_default().to_owned(),
            fetching: report.is_recovering,
            missing: report.missing,
            host_files: report.host_files,
            warnings: Vec::new(),
        }
    }
}

fn item(row: BackupRow) -> Item {
    let (kind, name) = match row.repository {
        Repository::State => ("state", String::new()),
        Repository::Images => ("image", row.image),
        Repository::Volume(name) => ("volume", name),
    };
    Item {
        kind: kind.to_owned(),
        name,
        node: row.node,
        latest: row.latest.map(rfc3339),
        oldest: row.oldest.map(rfc3339),
        snapshots: row.count,
        bytes: row.bytes,
        error: row.error,
        message: row.message,
    }
}

fn job(activity: BackupActivity) -> Job {
    Job {
        node: activity.node,
        restore: activity.is_restore,
        step: activity.progress.step,
        done_bytes: activity.progress.done_bytes,
        total_bytes: activity.progress.total_bytes,
        warning: activity.progress.warning,
    }
}

fn restore(restore: &VolumeRestore) -> Restore {
    Restore {
        number: restore.number,
        volumes: restore.names().into_iter().cloned().collect(),
        time: restore.snapshots.first().map(|it| rfc3339(it.time)),
        partial: restore.snapshots.iter().any(|snapshot| snapshot.is_partial),
        ended: !restore.is_pending(),
        error: restore.error.clone(),
    }
}
