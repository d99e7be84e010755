//! Reflinks of the files that a snapshot reads later. They have no names, so a crash leaves none.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use blake3::Hash;
use rustix::fs::{IFlags, ioctl_ficlone, ioctl_getflags, ioctl_setflags};

use super::GRANULARITY;
use crate::extents::{ExtentMap, clone_part};
use crate::walk::{open_regular, sum_of_files};

/// The magic numbers of XFS and btrfs (statfs(2)). ZFS 2.2 has truncated clones.
const TRUSTED: [u32; 2] = [0x5846_5342, 0x9123_683e];
/// A smaller file is read as quickly as it is cloned.
const MIN_BYTES: u64 = 256 * 1024;
/// A file whose extents are smaller on average is read more quickly than it is cloned.
const MIN_EXTENT_BYTES: u64 = 32 * 1024;
/// The time to clone an extent on a fast machine. A higher estimate would skip freezes that fit.
const EXTENT_MICROS: u64 = 5;
/// Each takes a descriptor.
const MAX_CLONES: usize = 16 * 1024;
/// The stamp of a cloned file in the index, whose blocks are still those of the pass before.
pub(super) const CLONED: Hash = Hash::from_bytes([0; 32]);

/// A function whose error ends a snapshot.
pub(super) type Check<'a> = &'a (dyn Fn() -> io::Result<()> + Sync);

/// The clones of a snapshot that is being taken.
pub(super) struct Clones<'a> {
    pub(super) directory: &'a Path,
    pub(super) check: Check<'a>,
    /// In the order of the walk, each with whether the receiver has an earlier version.
    pub(super) files: &'a mut Vec<(File, bool)>,
}

impl Clones<'_> {
    /// Returns whether the file was cloned. Otherwise it has to be read now. A clone locks its
    /// source even after the thaw, so it is made in parts, with a check before each.
    pub(super) fn add(
        &mut self,
        file: &File,
        metadata: &Metadata,
        is_patch: bool,
    ) -> io::Result<bool> {
        if metadata.len() < MIN_BYTES || self.files.len() >= MAX_CLONES {
            return Ok(false);
        }
        let map = ExtentMap::of(file, metadata.len()).ok();
        let Some(map) = map.filter(|it| it.extents <= max_extents(metadata)) else {
            return Ok(false);
        };
        let Ok(clone) = empty_clone(file, metadata.len(), self.directory) else {
            return Ok(false);
        };
        for part in &map.parts {
            (self.check)()?;
            if clone_part(file, &clone, part).is_err() {
                return Ok(false);
            }
        }
        self.files.push((clone, is_patch));
        Ok(true)
    }
}

/// The number of extents that take as long to clone as the file takes to read.
fn max_extents(file: &Metadata) -> u64 {
    file.blocks() / (MIN_EXTENT_BYTES / 512)
}

/// btrfs clones only between files that agree in `chattr +C`, which only an empty file can change.
fn empty_clone(file: &File, length: u64, directory: &Path) -> io::Result<File> {
    let clone = tempfile::tempfile_in(directory)?;
    let flags = ioctl_getflags(&clone)?;
    if (flags ^ ioctl_getflags(file)?).contains(IFlags::NOCOW) {
        ioctl_setflags(&clone, !flags & IFlags::NOCOW)?;
    }
    clone.set_len(length)?;
    Ok(clone)
}

/// The least time that a snapshot with reflinks takes after a pass that began at `last_pass`.
pub fn clone_time(source: &Path, last_pass: SystemTime) -> Duration {
    let settled = (last_pass - GRANULARITY).duration_since(UNIX_EPOCH);
    let settled = settled.unwrap_or_default().as_secs().cast_signed();
    let extents = sum_of_files(source, |entry, it| {
        if it.len() < MIN_BYTES || it.ctime() < settled {
            return 0;
        }
        let file = open_regular(&entry.path()).map_err(io::Error::from);
        let map = file.and_then(|file| ExtentMap::of(&file, it.len()));
        map.map_or(0, |map| map.extents.min(max_extents(it)))
    });
    Duration::from_micros(extents.saturating_mul(EXTENT_MICROS))
}

/// Whether a snapshot clones the files of `source` into `index_dir`, and so need not read them.
pub fn has_reflinks(source: &Path, index_dir: &Path) -> bool {
    let probe = || -> io::Result<bool> {
        let file = tempfile::tempfile_in(index_dir)?;
        let magic = u32::try_from(rustix::fs::fstatfs(&file)?.f_type);
        Ok(magic.is_ok_and(|it| TRUSTED.contains(&it))
            && fs::metadata(source)?.dev() == file.metadata()?.dev()
            && ioctl_ficlone(tempfile::tempfile_in(index_dir)?, &file).is_ok())
    };
    probe().unwrap_or(false)
}
