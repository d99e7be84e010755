//! The directory for pinned maps and links. It must be on a BPF file system. If it is not, one is mounted there.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};
use swarm_common::layout::{FLOW_PIN_DIRECTORY, PIN_DIRECTORY};
use swarm_common::maps::names;

use crate::error::DataPathError;

/// Where distributions mount the BPF file system; sysfs has this directory for the purpose.
const USUAL_MOUNT: &str = "/sys/fs/bpf";

/// Makes sure `directory` exists on a BPF file system.
///
/// Below `/sys/fs/bpf` the file system is mounted at that place (directories cannot be made in
/// sysfs), elsewhere at `directory` itself.
pub(crate) fn ensure(directory: &Path) -> Result<(), DataPathError> {
    if !nearest_is_bpffs(directory)? {
        let usual = Path::new(USUAL_MOUNT);
        let target = if directory.starts_with(usual) {
            usual
        } else {
            directory
        };
        create(target)?;
        mount(
            Some("bpf"),
            target,
            Some("bpf"),
            MsFlags::empty(),
            Some("mode=0700"),
        )
        .map_err(|errno| failed("mount a BPF file system on", target, errno.into()))?;
    }
    create(directory)
}

/// Path of a pinned map. Maps of flows have a directory of their own, so that connections survive an upgrade that changes the layout of
/// other maps.
pub(crate) fn pin_of(directory: &Path, map: &str) -> PathBuf {
    let layout = if holds_flows(map) {
        FLOW_PIN_DIRECTORY
    } else {
        PIN_DIRECTORY
    };
    directory.join(layout).join(map)
}

/// Whether a map outlives an upgrade that changes the layout of other maps: those that hold flows, the count of their entries, and whose answers
/// are looked up among them.
pub(crate) fn holds_flows(map: &str) -> bool {
    names::FLOWS.contains(&map) || [names::TURNOVER, names::VIP_CLIENTS].contains(&map)
}

/// Whether `path` is on a BPF file system.
pub(crate) fn is_bpffs(path: &Path) -> io::Result<bool> {
    Ok(statfs(path)?.filesystem_type() == BPF_FS_MAGIC)
}

pub(crate) fn create(directory: &Path) -> Result<(), DataPathError> {
    fs::create_dir_all(directory).map_err(|source| failed("create", directory, source))
}

pub(crate) fn failed(action: &'static str, path: &Path, source: io::Error) -> DataPathError {
    DataPathError::Bpffs {
        action,
        path: path.to_owned(),
        source,
    }
}

/// Looks at the closest ancestor that exists, which is where new directories would be made.
fn nearest_is_bpffs(directory: &Path) -> Result<bool, DataPathError> {
    let existing = directory
        .ancestors()
        .find(|path| path.exists())
        .unwrap_or_else(|| Path::new("/"));
    is_bpffs(existing).map_err(|source| failed("inspect", existing, source))
}
