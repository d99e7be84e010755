//! Blocking file operations and syncs.

use std::fs::File;
use std::io;
use std::path::Path;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work`, which may block, while another thread takes over this one's tasks. Unlike
/// `spawn_blocking` this is no await point: a caller that is cancelled cannot release its lock
/// while the work still goes on.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Makes a whole tree survive a power cut. One flush of its file system is much faster than one
/// for each of thousands of files.
pub fn sync_tree(path: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(path)?)?)
}
