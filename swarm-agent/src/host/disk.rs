//! The space of the file system that has a path.

use std::{io, path::Path};

/// Bytes, as `df` counts them: blocks that are reserved for root are in neither figure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) used: u64,
    pub(crate) total: u64,
}

pub(crate) fn space(path: &Path) -> io::Result<Space> {
    let found = nix::sys::statvfs::statvfs(path)?;
    let used = found.blocks().saturating_sub(found.blocks_free());
    Ok(Space {
        used: used.saturating_mul(found.fragment_size()),
        total: (used + found.blocks_available()).saturating_mul(found.fragment_size()),
    })
}
