//! Reflinks of the files that a snapshot reads later. They have no names, so a crash leaves none.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use blake3::Hash;

/// The magic numbers of XFS and btrfs (statfs(2)). ZFS 2.2 has truncated clones.
const TRUSTED: [u32; 2] = [0x5846_5342, 0x9123_683e];
/// A smaller file is read as quickly as it is cloned.
const MIN_BYTES: u64 = 256 * 1024;
/// Each takes a descriptor.
const MAX_CLONES: usize = 16 * 1024;
/// The stamp of a cloned file in the index, whose blocks are still those of the pass before.
pub(super) const CLONED: Hash = Hash::from_bytes([0; 32]);

/// The default clones nothing.
#[derive(Debug, Default)]
pub(super) struct Clones {
    pub(super) directory: Option<PathBuf>,
    /// In the order of the walk, each with whether the receiver has an earlier version.
    pub(super) files: Vec<(File, bool)>,
}

impl Clones {
    /// Returns whether the file was cloned. Otherwise it has to be read now.
    pub(super) fn add(&mut self, file: &File, metadata: &Metadata, is_patch: bool) -> bool {
        let is_worthwhile = metadata.len() >= MIN_BYTES && self.files.len() < MAX_CLONES;
        let directory = self.directory.as_ref().filter(|_| is_worthwhile);
        let Some(Ok(clone)) = directory.map(|it| clone(file, it)) else {
            return false;
        };
        self.files.push((clone, is_patch));
        true
    }
}

fn clone(file: &File, directory: &Path) -> io::Result<File> {
    let clone = tempfile::tempfile_in(directory)?;
    rustix::fs::ioctl_ficlone(&clone, file)?;
    Ok(clone)
}

/// Whether a snapshot clones the files of `source` into `index_dir`, and so need not read them.
pub fn has_reflinks(source: &Path, index_dir: &Path) -> bool {
    let probe = || -> io::Result<bool> {
        let file = tempfile::tempfile_in(index_dir)?;
        let magic = u32::try_from(rustix::fs::fstatfs(&file)?.f_type);
        Ok(magic.is_ok_and(|it| TRUSTED.contains(&it))
            && fs::metadata(source)?.dev() == file.metadata()?.dev()
            && clone(&file, index_dir).is_ok())
    };
    probe().unwrap_or(false)
}
