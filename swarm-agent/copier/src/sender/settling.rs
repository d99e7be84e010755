//! Decides which files a later pass need not read. A file is settled if any change after it was
//! read must change its ctime, which no process can set back.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::{SystemTime, UNIX_EPOCH};

use blake3::Hash;

use crate::frame::put_fields;

/// The magic numbers of tmpfs, ramfs and hugetlbfs (statfs(2)). Their pages never become clean.
const IN_MEMORY: [u32; 3] = [0x0102_1994, 0x8584_58f6, 0x9584_58f6];

pub(super) struct Settling {
    device: u64,
    /// A later ctime could stay the same in a change. `None` if no file settles in this pass.
    before_s: Option<i64>,
    is_synced: bool,
}

impl Settling {
    pub(super) fn new(root: &File, before: Option<SystemTime>) -> io::Result<Self> {
        let before = before.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let before_s = before.map(|time| time.as_secs().cast_signed());
        let can_settle = can_settle(root)?;
        Ok(Self {
            device: root.metadata()?.dev(),
            before_s: before_s.filter(|_| can_settle),
            is_synced: false,
        })
    }

    /// The stamp of a file that is about to be read, if that settles it.
    pub(super) fn settle(&mut self, file: &File, it: &Metadata) -> io::Result<Option<Hash>> {
        if it.dev() != self.device || self.before_s.is_none_or(|before| it.ctime() >= before) {
            return Ok(None);
        }
        if !self.is_synced {
            // A write through `mmap` changes a file's times only if its page is clean.
            rustix::fs::syncfs(file)?;
            self.is_synced = true;
        }
        Ok(Some(stamp(it)))
    }
}

pub(crate) fn can_settle(root: &File) -> io::Result<bool> {
    let magic = rustix::fs::fstatfs(root)?.f_type;
    Ok(!u32::try_from(magic).is_ok_and(|magic| IN_MEMORY.contains(&magic)))
}

/// Includes the inode: the rename of a directory changes no time of the files in it.
pub(super) fn stamp(it: &Metadata) -> Hash {
    let mut fields = Vec::with_capacity(64);
    let times = [it.ctime(), it.ctime_nsec(), it.mtime(), it.mtime_nsec()];
    put_fields(&mut fields, &times.map(i64::cast_unsigned), &[]);
    put_fields(
        &mut fields,
        &[it.dev(), it.ino(), it.len(), it.mode().into()],
        &[],
    );
    blake3::hash(&fields)
}
