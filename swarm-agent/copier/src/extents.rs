//! The ioctls that map and clone parts of a file.
#![expect(unsafe_code, reason = "rustix has neither FIEMAP nor FICLONERANGE")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;

use rustix::ioctl::{Opcode, Setter, Updater, ioctl, opcode};

/// The most extents in a part. XFS clones as many in about 5 ms.
const PART_EXTENTS: u32 = 128;
/// The most data in a part, because FIEMAP merges adjacent extents that are cloned one by one.
const PART_BYTES: u64 = 128 << 20;

const FS_IOC_FIEMAP: Opcode = opcode::read_write::<[u64; 4]>(b'f', 11);
const FICLONERANGE: Opcode = opcode::write::<[u64; 4]>(0x94, 13);
const FIEMAP_FLAG_SYNC: u32 = 1;

/// `struct fiemap` of linux/fiemap.h. The first word of an extent is its offset in the file.
#[repr(C)]
struct Fiemap {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
    extents: [[u64; 7]; PART_EXTENTS as usize + 1],
}

/// A file in parts, each of which is cloned quickly.
#[derive(Debug, Default)]
pub(crate) struct ExtentMap {
    pub(crate) parts: Vec<Range<u64>>,
    pub(crate) extents: u64,
}

impl ExtentMap {
    /// Writes the file's dirty pages back first, which a clone would do while it locks the file.
    pub(crate) fn of(file: &File, length: u64) -> io::Result<Self> {
        let (mut map, mut start) = (Self::default(), 0);
        while start < length {
            let offsets = offsets(file, start..length)?;
            let first = offsets.first().map_or(length, |it| start.max(*it));
            let next = offsets.get(PART_EXTENTS as usize).filter(|it| **it > start);
            let end = first.saturating_add(PART_BYTES).min(length);
            let end = next.map_or(end, |it| end.min(*it));
            map.extents += offsets.iter().filter(|it| **it < end).count() as u64;
            map.parts.push(start..end);
            start = end;
        }
        Ok(map)
    }
}

/// The offsets of the first extents in a range: those of a part, and one more.
fn offsets(file: &File, range: Range<u64>) -> io::Result<Vec<u64>> {
    let mut map = Fiemap {
        start: range.start,
        length: range.end - range.start,
        flags: if range.start == 0 {
            FIEMAP_FLAG_SYNC
        } else {
            0
        },
        mapped_extents: 0,
        extent_count: PART_EXTENTS + 1,
        reserved: 0,
        extents: [[0; 7]; PART_EXTENTS as usize + 1],
    };
    // SAFETY: `Fiemap` has the layout that the opcode expects.
    let request = unsafe { Updater::<FS_IOC_FIEMAP, _>::new(&mut map) };
    // SAFETY: the kernel writes at most `extent_count` extents, for which there is room.
    unsafe { ioctl(file, request) }?;
    let mapped = map.extents.iter().take(map.mapped_extents as usize);
    Ok(mapped.map(|extent| extent[0]).collect())
}

/// Clones a part to the same offset. Writes to `source` wait until the call returns.
pub(crate) fn clone_part(source: &File, clone: &File, part: &Range<u64>) -> io::Result<()> {
    let descriptor = u64::from(source.as_raw_fd().cast_unsigned());
    let range = [descriptor, part.start, part.end - part.start, part.start];
    // SAFETY: the four words are `struct file_clone_range` of linux/fs.h.
    let request = unsafe { Setter::<FICLONERANGE, _>::new(range) };
    // SAFETY: the kernel only reads the argument, and both descriptors are open.
    Ok(unsafe { ioctl(clone, request) }?)
}
