//! Mounts that only one thread sees, and the processes that it starts.

use std::{panic, thread};

use anyhow::Result;
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};

/// For an argument of `mount` that is not used.
pub(super) const NONE: Option<&str> = None;

/// Runs `work` on a thread in a new mount namespace. What it mounts ends with the thread and its
/// processes.
pub(super) fn privately<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS)?;
            mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;
            work()
        });
        thread
            .join()
            .unwrap_or_else(|panic| panic::resume_unwind(panic))
    })
}
