//! A part of an array map in this process's memory, as words that the programs change meanwhile.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::ptr;
use std::sync::atomic::AtomicU64;

use nix::libc;

/// The offset of a mapping is a multiple of this, which is one of every size of pages.
pub(crate) const ALIGNMENT: usize = 65_536;

/// A mapping of an array with `BPF_F_MMAPABLE`. All of it counts as resident memory, so it is kept
/// only while it is used.
#[derive(Debug)]
pub(crate) struct Mapping {
    start: *mut libc::c_void,
    len: usize,
}

#[expect(unsafe_code, reason = "aya does not map arrays")]
impl Mapping {
    /// Maps so many bytes from an offset on.
    pub(crate) fn new(map: BorrowedFd<'_>, offset: usize, len: usize) -> io::Result<Self> {
        let offset = libc::off_t::try_from(offset).map_err(io::Error::other)?;
        let (rights, map) = (libc::PROT_READ | libc::PROT_WRITE, map.as_raw_fd());
        // SAFETY: the kernel chooses the address, and checks the range.
        let start =
            unsafe { libc::mmap(ptr::null_mut(), len, rights, libc::MAP_SHARED, map, offset) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { start, len })
    }

    pub(crate) fn words(&self) -> &[AtomicU64] {
        // SAFETY: whole pages that stay until `self` is dropped. Others write them, as atomics allow.
        unsafe { std::slice::from_raw_parts(self.start.cast(), self.len / 8) }
    }

    /// Copies an element. A program may change it meanwhile.
    pub(crate) fn read<T: aya::Pod>(&self, index: usize) -> Option<T> {
        let is_inside = (index + 1) * size_of::<T>() <= self.len;
        // SAFETY: inside the mapping, and aligned, because that begins with an element. `Pod` accepts
        // every content.
        is_inside.then(|| unsafe { self.start.cast::<T>().wrapping_add(index).read_volatile() })
    }

    /// Overwrites an element that the caller has claimed.
    pub(crate) fn write<T: aya::Pod>(&mut self, index: usize, value: T) {
        if (index + 1) * size_of::<T>() <= self.len {
            // SAFETY: as in `read`, and no reference to the words is alive.
            unsafe {
                self.start
                    .cast::<T>()
                    .wrapping_add(index)
                    .write_volatile(value);
            }
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        #[expect(unsafe_code, reason = "see above")]
        // SAFETY: the mapping of `new`, to which no reference is left.
        unsafe {
            libc::munmap(self.start, self.len);
        }
    }
}
