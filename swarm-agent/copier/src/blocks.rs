//! The content of regular files. Holes are not read, and zeros are not written.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;

/// What has one digest in the index, and is sent at once.
pub(crate) const BLOCK_BYTES: usize = 64 * 1024;
pub(crate) const BLOCK: u64 = BLOCK_BYTES as u64;
/// What the receiver compares and writes at once, and so the smallest hole that it keeps.
pub(crate) const PAGE_BYTES: usize = 4096;

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

pub(crate) fn is_zero(block: &[u8]) -> bool {
    block == &ZEROS[..block.len()]
}

/// Reads those blocks of a file that are not entirely in a hole.
pub(crate) struct Blocks<'a> {
    file: &'a File,
    rest: Range<u64>,
    /// Where the next hole begins.
    hole: u64,
}

impl<'a> Blocks<'a> {
    pub(crate) fn new(file: &'a File, rest: Range<u64>) -> Self {
        Self {
            file,
            rest,
            hole: 0,
        }
    }

    /// Fills `block` and returns its offset. What a file has lost by shrinking reads as zeros.
    pub(crate) fn read(&mut self, block: &mut Vec<u8>) -> io::Result<Option<u64>> {
        if self.rest.start >= self.hole && !self.rest.is_empty() {
            self.skip_hole()?;
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        let offset = self.rest.start;
        let length = usize::try_from(self.rest.end - offset).unwrap_or(BLOCK_BYTES);
        block.resize(length.min(BLOCK_BYTES), 0);
        let mut done = 0;
        while done < block.len() {
            match self.file.read_at(&mut block[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        block[done..].fill(0);
        self.rest.start += BLOCK;
        Ok(Some(offset))
    }

    fn skip_hole(&mut self) -> io::Result<()> {
        match seek(self.file, SeekFrom::Data(self.rest.start)) {
            Ok(data) => {
                self.rest.start = self.rest.start.max(data / BLOCK * BLOCK);
                self.hole = seek(self.file, SeekFrom::Hole(data)).unwrap_or(u64::MAX);
            }
            Err(Errno::NXIO) => self.rest.start = self.rest.end,
            // The file system does not report holes.
            Err(Errno::INVAL | Errno::NOTSUP) => self.hole = u64::MAX,
            Err(errno) => return Err(errno.into()),
        }
        Ok(())
    }
}

/// Writes the pages that differ. `is_new`: the file has only zeros there.
pub(crate) fn write(file: &File, offset: u64, block: &[u8], is_new: bool) -> io::Result<()> {
    let mut read = Vec::new();
    if !is_new {
        read.resize(block.len(), 0);
        file.read_exact_at(&mut read, offset)?;
    }
    let present = if is_new { &ZEROS[..] } else { &read };
    let mut start = 0;
    for page in (0..block.len()).step_by(PAGE_BYTES) {
        let end = block.len().min(page + PAGE_BYTES);
        if block[page..end] == present[page..end] {
            file.write_all_at(&block[start..page], offset + start as u64)?;
            start = end;
        }
    }
    file.write_all_at(&block[start..], offset + start as u64)
}

/// Makes a range of a file read as zeros.
pub(crate) fn clear(file: &File, range: Range<u64>) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    match fallocate(file, flags, range.start, range.end - range.start) {
        Err(Errno::NOTSUP | Errno::NOSYS) => {}
        punched => return Ok(punched?),
    }
    let (mut blocks, mut block) = (Blocks::new(file, range), Vec::new());
    while let Some(offset) = blocks.read(&mut block)? {
        write(file, offset, &ZEROS[..block.len()], false)?;
    }
    Ok(())
}
