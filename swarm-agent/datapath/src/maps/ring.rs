//! The ring buffers through which the programs signal the agent.

use std::fmt;
use std::marker::PhantomData;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::Pod;
use aya::maps::{MapData, RingBuf};

use crate::error::{StoreError, failed};
use crate::maps::kernel::KernelMaps;

/// The records of a ring buffer. The file descriptor is readable when there are new ones.
pub struct Ring<T>(RingBuf<MapData>, PhantomData<T>);

impl<T> Ring<T> {
    /// Opens a ring buffer of this host's programs.
    pub fn open(bpffs: &Path, name: &'static str) -> Result<Self, StoreError> {
        let ring = RingBuf::try_from(KernelMaps::open_one(bpffs, name)?);
        Ok(Self(ring.map_err(failed(name, "open"))?, PhantomData))
    }
}

impl<T: Pod> Iterator for Ring<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        Some(split(&self.0.next()?)?.0)
    }
}

impl<T> AsFd for Ring<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl<T> fmt::Debug for Ring<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ring").finish_non_exhaustive()
    }
}

/// The struct with which a record begins, and the bytes after it.
#[expect(
    unsafe_code,
    reason = "aya gives the records of a ring buffer as bytes"
)]
pub(crate) fn split<T: Pod>(record: &[u8]) -> Option<(T, &[u8])> {
    let (head, rest) = record.split_at_checked(size_of::<T>())?;
    // SAFETY: `head` is as long as a `T`, which is plain data and may be read from any address.
    Some((unsafe { head.as_ptr().cast::<T>().read_unaligned() }, rest))
}
