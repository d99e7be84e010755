//! The space of the file system that has a path.

use std::{io, path::Path};

pub(crate) use swarm_agent_core::findings::Space;

pub(crate) fn space(path: &Path) -> io::Result<Space> {
    Ok(bytes_and_inodes(path)?.0)
}

pub(super) fn bytes_and_inodes(path: &Path) -> io::Result<(Space, Space)> {
    let found = nix::sys::statvfs::statvfs(path)?;
    let used = found.blocks().saturating_sub(found.blocks_free());
    let bytes = Space {
        used: used.saturating_mul(found.fragment_size()),
        total: (used + found.blocks_available()).saturating_mul(found.fragment_size()),
    };
    let inodes = Space {
        used: found.files().saturating_sub(found.files_free()),
        total: found.files(),
    };
    Ok((bytes, inodes))
}
