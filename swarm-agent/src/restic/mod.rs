//! restic, which stores the off-site backups. `process` runs it, and `repository` has its commands.
//! Every call blocks, in a thread of the runtime that lives as long as the process.

mod key_files;
mod process;
mod repository;

use std::{
    io,
    path::Path,
    process::{Command, Stdio},
};

use swarm_agent_core::volumes::room::NoRoom;
use swarm_model::{agent_call::BackupProgress, types::BackupFault};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use process::Restic;
pub(crate) use repository::{Listing, Opened};

/// The first release with exit codes for a missing repository and for a lock.
const LEAST_VERSION: [u32; 2] = [0, 17];
/// The remedy for a restic that is missing or old.
pub(crate) const ADVICE: &str = "install restic 0.17 or later, from https://restic.net";

/// The failure of a command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResticError {
    #[error("restic is not installed")]
    Missing,
    #[error("restic {0} is too old")]
    Old(String),
    #[error("the store has no repository {0}")]
    NoRepository(String),
    #[error("wrong password for repository {0}")]
    WrongPassword(String),
    #[error("repository {0} is locked: {1}")]
    Locked(String, String),
    #[error(
        "the swarm that made the backup still writes to this store, last at {0}: give this one another path, or take the store over with `backup run --force` once that swarm is gone for good"
    )]
    Rival(String),
    #[error("the store has not replied for {0} s{1}")]
    Stalled(u64, String),
    #[error("restic {0} has failed: {1}")]
    Failed(String, String),
    #[error(
        "{0}; rest-server serves only two levels of directories, and each repository adds one to the address: shorten its path to one level"
    )]
    TooDeep(Box<Self>),
    #[error("restic {0} has done only a part: {1}")]
    Partial(String, String),
    #[error(transparent)]
    NoRoom(#[from] NoRoom),
    #[error("the job was cancelled")]
    Cancelled,
    #[error("cannot run restic")]
    Io(#[from] io::Error),
}

impl ResticError {
    pub(crate) const fn fault(&self) -> BackupFault {
        if matches!(self, Self::NoRepository(_) | Self::WrongPassword(_)) {
            BackupFault::NoAccess
        } else if matches!(self, Self::Rival(_)) {
            BackupFault::Rival
        } else {
            BackupFault::Other
        }
    }
}

/// The version of restic, if it is new enough.
pub(crate) fn version(binary: &Path) -> Result<String, ResticError> {
    let output = match Command::new(binary)
        .arg("version")
        .stdin(Stdio::null())
        .output()
    {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(ResticError::Missing),
        output => output?,
    };
    read_version(&String::from_utf8_lossy(&output.stdout))
}

fn read_version(printed: &str) -> Result<String, ResticError> {
    let version = printed
        .split_whitespace()
        .nth(1)
        .unwrap_or("of an unknown version");
    let numbers: Vec<u32> = version.split('.').map_while(|it| it.parse().ok()).collect();
    if numbers[..] < LEAST_VERSION[..] {
        return Err(ResticError::Old(version.to_owned()));
    }
    Ok(version.to_owned())
}

/// The link between a job and its caller, who sees its progress and may cancel it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Monitor {
    pub(crate) progress: watch::Sender<BackupProgress>,
    pub(crate) cancelled: CancellationToken,
}

impl Monitor {
    /// Begins a step.
    pub(crate) fn begin(&self, step: String, total_bytes: u64) {
        self.progress.send_replace(BackupProgress {
            step,
            total_bytes,
            ..BackupProgress::default()
        });
    }

    pub(crate) fn advance(&self, done_bytes: u64) {
        self.progress.send_modify(|it| it.done_bytes = done_bytes);
    }

    /// Fails once the job is cancelled.
    pub(crate) fn check(&self) -> Result<(), ResticError> {
        if self.cancelled.is_cancelled() {
            return Err(ResticError::Cancelled);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restic_is_accepted_from_0_17_on() {
        for (printed, is_accepted) in [
            ("restic 0.14.0 compiled with go1.19.8 on linux/amd64", false),
            ("restic 0.9.6", false),
            ("", false),
            ("restic 0.17.0 compiled with go1.22.5 on linux/arm64", true),
            ("restic 0.18.1-dev (compiled manually)", true),
            ("restic 1.0.0", true),
        ] {
            assert_eq!(read_version(printed).is_ok(), is_accepted, "{printed}");
        }
    }
}
