//! Holes in place of the zeros of files that another program has written.

use std::fs::{File, FileTimes, Metadata};
use std::io;
use std::ops::Range;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, fgetxattr};

use crate::blocks::{Blocks, PAGE_BYTES, is_zero};
use crate::walk::sum_of_files;

/// Frees the pages of zeros in a directory that nothing else uses, and returns their bytes. Content
/// and metadata stay, and so do the pages of a file that refuses a hole.
pub fn punch_holes(directory: &Path) -> u64 {
    sum_of_files(directory, |entry, metadata| {
        let may_have_zeros = metadata.is_file() && metadata.len() >= PAGE_BYTES as u64;
        let punched = may_have_zeros.then(|| punch_file(&entry.path(), metadata));
        punched.and_then(Result::ok).unwrap_or(0)
    })
}

fn punch_file(path: &Path, metadata: &Metadata) -> io::Result<u64> {
    let file = File::options().read(true).write(true).open(path)?;
    // The kernel removes the capabilities of a file that is written to.
    if fgetxattr(&file, "security.capability", &mut [0_u8; 0]).is_ok() {
        return Ok(0);
    }

    let times = FileTimes::new()
        .set_accessed(metadata.accessed()?)
        .set_modified(metadata.modified()?);
    let punched = punch_zeros(&file, metadata.len());
    file.set_times(times)?;
    punched
}

fn punch_zeros(file: &File, length: u64) -> io::Result<u64> {
    let (mut blocks, mut block) = (Blocks::new(file, 0..length), Vec::new());
    let (mut zeros, mut punched) = (0..0, 0);

    while let Some(offset) = blocks.read(&mut block)? {
        let pages = (offset..).step_by(PAGE_BYTES).zip(block.chunks(PAGE_BYTES));
        for (start, page) in pages.filter(|(_, page)| is_zero(page)) {
            if start != zeros.end {
                punched += punch(file, &zeros)?;
                zeros.start = start;
            }
            zeros.end = start + page.len() as u64;
        }
    }
    Ok(punched + punch(file, &zeros)?)
}

fn punch(file: &File, range: &Range<u64>) -> io::Result<u64> {
    let length = range.end - range.start;
    if length > 0 {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(file, flags, range.start, length)?;
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
    use std::time::{Duration, SystemTime};

    use rustix::fs::{XattrFlags, getxattr, setxattr};

    use super::*;

    /// One byte in every 256 KiB, and a last page that is not whole.
    fn scattered() -> Vec<u8> {
        let mut content = vec![0; (4 << 20) + 10];
        for byte in content.iter_mut().skip(5000).step_by(256 << 10) {
            *byte = 1;
        }
        content
    }

    #[test]
    fn zeros_become_holes_and_content_mode_and_time_stay() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("disk");
        let modified = SystemTime::UNIX_EPOCH + Duration::from_nanos(1_234_567_890_123);
        fs::write(&path, scattered()).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o6755)).unwrap();
        File::open(&path).unwrap().set_modified(modified).unwrap();

        assert!(punch_holes(directory.path()) > 3 << 20);

        let after = fs::metadata(&path).unwrap();
        assert!(after.blocks() * 512 < 128 << 10, "{after:?}");
        assert_eq!(after.mode() & 0o7777, 0o6755);
        assert_eq!(after.modified().unwrap(), modified);
        assert!(fs::read(&path).unwrap() == scattered());
    }

    #[test]
    #[ignore = "needs root"]
    fn a_program_keeps_its_capabilities() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ping");
        fs::write(&path, scattered()).unwrap();
        // Revision 2 of linux/capability.h, with CAP_NET_RAW permitted.
        let set = [0x0200_0000_u32, 1 << 13, 0, 0, 0].map(u32::to_le_bytes);
        let name = "security.capability";
        setxattr(&path, name, &set.concat(), XattrFlags::empty()).unwrap();

        punch_holes(directory.path());
        let mut kept = [0_u8; 20];
        getxattr(&path, name, &mut kept).unwrap();
        assert_eq!(kept[..], set.concat());
    }
}
