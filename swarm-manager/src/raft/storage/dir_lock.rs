//! The advisory lock on the state directory.

use std::{fs, path::Path};

use super::StateError;

/// The right to use a state directory, which one process at a time can have. It is an advisory lock
/// (flock) on the directory itself. It needs no file and ends with the process.
#[derive(Debug)]
pub(crate) struct DirLock(fs::File);

/// Closing alone would leave the lock with a forked child until that calls exec.
impl Drop for DirLock {
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

impl DirLock {
    pub(crate) fn take(dir: &Path) -> Result<Self, StateError> {
        let failed = StateError::directory(dir);
        let file = fs::File::open(dir).map_err(&failed)?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(fs::TryLockError::WouldBlock) => Err(StateError::InUse {
                path: dir.to_owned(),
            }),
            Err(fs::TryLockError::Error(error)) => Err(failed(error)),
        }
    }
}
