//! The conversion of a job's errors to those that the keeper knows.

use std::io;

use swarm_agent_core::volumes::{keeper::CopyError, room::NoRoom};
use swarm_executor_base::Error;
use tokio::task::JoinError;

/// A [`CopyError`] that `?` can make of this crate's errors.
#[derive(Debug)]
pub(super) struct JobError(pub(super) CopyError);

impl JobError {
    pub(super) fn node(text: impl Into<String>) -> Self {
        Self(CopyError::Node(text.into()))
    }

    /// An I/O error with another text.
    pub(super) fn of_io(error: &io::Error, text: String) -> Self {
        let is_full = matches!(
            error.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        );
        if is_full {
            return Self(CopyError::DiskFull(text));
        }
        Self::node(text)
    }
}

impl From<CopyError> for JobError {
    fn from(error: CopyError) -> Self {
        Self(error)
    }
}

impl From<io::Error> for JobError {
    fn from(error: io::Error) -> Self {
        Self::of_io(&error, error.to_string())
    }
}

impl From<Error> for JobError {
    fn from(error: Error) -> Self {
        Self::node(error.to_string())
    }
}

impl From<JoinError> for JobError {
    fn from(error: JoinError) -> Self {
        Self::node(error.to_string())
    }
}

/// The error with which a callback of the copier ends a pass for the lack of room.
pub(super) fn storage_full(no_room: NoRoom) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, no_room)
}
