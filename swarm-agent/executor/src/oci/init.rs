//! The init process of containers with `--init`: a static binary that this crate embeds, so that
//! it is there on every host and runs in every image. Its source is `init/main.rs`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use swarm_disk::Survives;

use crate::Error;

/// Where a container sees the init process; Docker's place.
pub(crate) const TARGET: &str = "/sbin/docker-init";

const BINARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/swarm-init"));

/// Where the binary is on the host. The run directory will not do: distributions mount `/run` so
/// that nothing in it can be executed.
pub(crate) fn path(state_dir: &Path) -> PathBuf {
    state_dir.join("swarm-init")
}

/// Writes the binary, unless it is there and whole.
pub(crate) fn install(path: &Path) -> Result<(), Error> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _installing = INSTALLING.lock();
    if !fs::read(path).is_ok_and(|present| present == BINARY) {
        // Running containers keep the file that they were started with.
        swarm_disk::replace(path, BINARY, 0o755, Survives::PowerCut)
            .map_err(Error::file("write", path))?;
    }
    let executable = Permissions::from_mode(0o755);
    fs::set_permissions(path, executable).map_err(Error::file("write", path))
}
