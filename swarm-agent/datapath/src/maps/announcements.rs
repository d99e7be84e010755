//! The interfaces whose containers have joined or left a multicast group, or have announced an
//! address.

use std::fmt;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::maps::{MapData, RingBuf};
use swarm_abi::maps::names;

use crate::error::{StoreError, failed};
use crate::maps::kernel::KernelMaps;

/// The indexes of those interfaces. The file descriptor is readable when there are new ones.
pub struct AnnouncementRing(RingBuf<MapData>);

impl AnnouncementRing {
    /// Opens the ring buffer of this host's programs.
    pub fn open(bpffs: &Path) -> Result<Self, StoreError> {
        let map = KernelMaps::open_one(bpffs, names::ANNOUNCEMENTS)?;
        RingBuf::try_from(map)
            .map(Self)
            .map_err(failed(names::ANNOUNCEMENTS, "open"))
    }
}

impl Iterator for AnnouncementRing {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        Some(u32::from_ne_bytes(*self.0.next()?.first_chunk()?))
    }
}

impl AsFd for AnnouncementRing {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl fmt::Debug for AnnouncementRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnnouncementRing").finish_non_exhaustive()
    }
}
