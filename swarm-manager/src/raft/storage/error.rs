//! Errors of the state directory.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::{integrity::Problem, seal::KeyError};

/// Why the state on disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    /// The directory cannot be created or written.
    #[error("state directory {}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    /// A manager or `recover` is using the directory.
    #[error("state directory {}: another process uses it, a running manager or swarm-manager recover", path.display())]
    InUse { path: PathBuf },
    /// The database cannot be opened.
    #[error("{}: {source}", path.display())]
    Database {
        path: PathBuf,
        source: redb::DatabaseError,
    },
    /// The key file is missing or damaged.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A value cannot be read or written.
    #[error("{}: {source}", path.display())]
    Value { path: PathBuf, source: io::Error },
    /// A record on disk differs from what was written. Nothing was changed.
    #[error("{problem}. Nothing was changed. `swarm-manager recover --state-dir {}` shows the whole state and the possible repairs", dir.display())]
    Damaged { dir: PathBuf, problem: Problem },
}

impl StateError {
    /// For `map_err`: an error of the state directory itself.
    pub(crate) fn directory(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Directory {
            path: path.to_owned(),
            source,
        }
    }
}
