//! Makes a directory equal to another one in two passes: a long one while a container still writes
//! to the source, and a short one after it has stopped.
//!
//! The first pass compares all content. The last one skips a file whose ctime is older than the
//! first pass: unlike the mtime, no process can set it back. As in [`super::copy`], no link is
//! followed.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use super::copy::{copy_attributes, copy_special, find, remove_other_xattrs};
use crate::Timestamp;
use crate::sys::blocking::sync_tree;
use crate::sys::dir_tree::{self, descriptor_path, subdirectory};
use crate::sys::time;

/// What is compared and written at once. A block of zeros in a new file stays a hole.
const BLOCK_BYTES: usize = 64 * 1024;
/// File systems round their times down by less than this.
const GRANULARITY_S: i64 = 2;

/// Takes the bytes that are done. An error ends the pass.
type Progress<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// Runs one pass, which survives a power cut, and returns when it began. The last pass gets that
/// time of the first as `since`. Nothing else may change the destination.
pub fn mirror(
    source: &Path,
    destination: &Path,
    since: Option<Timestamp>,
    progress: Progress<'_>,
) -> io::Result<Timestamp> {
    let began = time::now();
    if since.is_none() {
        // A write through `mmap` changes a file's times only if its page is clean.
        sync_tree(source)?;
    }
    let seconds = |time: Timestamp| i64::try_from(time.0 / 1_000_000_000).unwrap_or(0);
    let mut pass = Pass {
        source: File::open(source)?,
        destination: File::open(destination)?,
        settled_before: since.map(|time| seconds(time) - GRANULARITY_S),
        directories: vec![PathBuf::from(".")],
        linked: BTreeMap::new(),
        claimed: BTreeSet::new(),
        bytes: 0,
        progress,
    };
    while let Some(directory) = pass.directories.pop() {
        let done = pass.directory(&directory);
        pass.check(done, &directory)?;
    }
    sync_tree(destination)?;
    Ok(began)
}

/// The space that a directory takes on its disk.
pub fn allocated_bytes(directory: &Path) -> u64 {
    dir_tree::sum(directory, |file| file.blocks() * 512)
}

struct Pass<'a> {
    source: File,
    destination: File,
    /// In the last pass: the ctime before which the first pass has seen all changes.
    settled_before: Option<i64>,
    directories: Vec<PathBuf>,
    /// Directory and name of the first copy of each inode that has several names.
    linked: BTreeMap<(u64, u64), (PathBuf, OsString)>,
    /// The destination's inodes with several names that stand for an inode of the source.
    claimed: BTreeSet<u64>,
    bytes: u64,
    progress: Progress<'a>,
}

impl Pass<'_> {
    /// Names the file in an error. The first pass leaves what vanishes under it to the last one.
    fn check(&self, done: io::Result<()>, path: &Path) -> io::Result<()> {
        const VANISHED: [Errno; 4] = [Errno::NOENT, Errno::NOTDIR, Errno::LOOP, Errno::INVAL];
        let Err(error) = done else { return Ok(()) };
        match Errno::from_io_error(&error) {
            Some(errno) if self.settled_before.is_none() && VANISHED.contains(&errno) => Ok(()),
            Some(_) => Err(io::Error::other(format!("{}: {error}", path.display()))),
            None => Err(error),
        }
    }

    fn directory(&mut self, path: &Path) -> io::Result<()> {
        let from = subdirectory(&self.source, path)?;
        let to = subdirectory(&self.destination, path)?;
        let attributes = from.metadata()?;
        let wanted = names(&from)?;
        for name in names(&to)?.difference(&wanted) {
            remove(&descriptor_path(&to).join(name))?;
        }
        for name in &wanted {
            let [old, new] = [&from, &to].map(|it| descriptor_path(it).join(name));
            let done = self.entry(&old, &new, (path, name));
            self.check(done, &path.join(name))?;
        }
        set_attributes(&from, &attributes, &to)
    }

    fn entry(&mut self, old: &Path, new: &Path, (path, name): (&Path, &OsStr)) -> io::Result<()> {
        self.advance(0)?;
        let source = find(old)?;
        let wanted = source.metadata()?;
        let found = fs::symlink_metadata(new).ok();
        if wanted.is_dir() {
            if !found.is_some_and(|found| found.is_dir()) {
                remove(new)?;
                fs::create_dir(new)?;
            }
            self.directories.push(path.join(name));
            return Ok(());
        }
        let inode = (wanted.dev(), wanted.ino());
        if let Some((directory, first)) = self.linked.get(&inode) {
            let parent = subdirectory(&self.destination, directory)?;
            let first = descriptor_path(&parent).join(first);
            if found.map(|found| found.ino()) != Some(fs::symlink_metadata(&first)?.ino()) {
                remove(new)?;
                fs::hard_link(first, new)?;
            }
            return Ok(());
        }
        // An inode that another file has claimed must not be written through this name.
        let found = found.filter(|found| !self.claimed.contains(&found.ino()));
        if let Some(shared) = found.as_ref().filter(|found| found.nlink() > 1) {
            self.claimed.insert(shared.ino());
        }
        if found
            .as_ref()
            .is_some_and(|it| self.is_settled(&wanted, it))
        {
            self.advance(wanted.len())?;
        } else if wanted.is_file() {
            if !found.is_some_and(|found| found.is_file()) {
                remove(new)?;
                File::create_new(new)?;
            }
            let copy = find(new)?;
            self.content(&source, &copy, wanted.len())?;
            set_attributes(&source, &wanted, &copy)?;
        } else {
            remove(new)?;
            if !copy_special(old, &wanted, new)? {
                return Err(Errno::NOTSUP.into());
            }
            set_attributes(&source, &wanted, &find(new)?)?;
        }
        if wanted.nlink() > 1 {
            self.linked.insert(inode, (path.into(), name.into()));
        }
        Ok(())
    }

    /// The ctime alone would miss a file whose directory has been renamed.
    fn is_settled(&self, source: &Metadata, copy: &Metadata) -> bool {
        let facts = |it: &Metadata| {
            let modified = (it.mtime(), it.mtime_nsec());
            (it.mode(), it.uid(), it.gid(), it.len(), modified)
        };
        self.settled_before.is_some_and(|it| source.ctime() < it) && facts(source) == facts(copy)
    }

    /// Writes the blocks that differ.
    fn content(&mut self, source: &File, copy: &File, length: u64) -> io::Result<()> {
        let mut source = File::open(descriptor_path(source))?.take(length);
        let mut options = OpenOptions::new();
        let copy = options.read(true).write(true).open(descriptor_path(copy))?;
        copy.set_len(length)?;
        let size = usize::try_from(length).map_or(BLOCK_BYTES, |it| it.min(BLOCK_BYTES));
        let (mut wanted, mut found, mut offset) = (vec![0; size], vec![0; size], 0);
        loop {
            let read = source.read(&mut wanted)?;
            if read == 0 {
                return Ok(());
            }
            copy.read_exact_at(&mut found[..read], offset)?;
            if wanted[..read] != found[..read] {
                copy.write_all_at(&wanted[..read], offset)?;
            }
            offset += read as u64;
            self.advance(read as u64)?;
        }
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.bytes += bytes;
        (self.progress)(self.bytes)
    }
}

fn names(directory: &File) -> io::Result<BTreeSet<OsString>> {
    let entries = fs::read_dir(descriptor_path(directory))?;
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

fn set_attributes(from: &File, metadata: &Metadata, to: &File) -> io::Result<()> {
    remove_other_xattrs(from, to)?;
    copy_attributes(from, metadata, to)
}

/// Removes whatever is there.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => dir_tree::remove(path),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};

    use rustix::fs::{XattrFlags, lgetxattr, removexattr, setxattr};
    use tempfile::{TempDir, tempdir};

    use super::*;

    fn pass(from: &TempDir, to: &TempDir, since: Option<Timestamp>) -> Timestamp {
        mirror(from.path(), to.path(), since, &mut |_| Ok(())).unwrap()
    }

    /// All that a container could tell about the files.
    fn listing(root: &Path) -> Vec<String> {
        let (mut lines, mut paths) = (Vec::new(), vec![PathBuf::from(".")]);
        while let Some(path) = paths.pop() {
            let full = root.join(&path);
            let it = fs::symlink_metadata(&full).unwrap();
            if it.is_dir() {
                let names = names(&File::open(&full).unwrap()).unwrap();
                paths.extend(names.iter().map(|name| path.join(name)));
            }
            let content = it.is_file().then(|| fs::read_to_string(&full).unwrap());
            let xattr = lgetxattr(&full, "trusted.a", &mut [0_u8; 9][..]);
            let facts = (it.mode(), it.uid(), it.nlink(), it.modified().unwrap());
            let target = fs::read_link(&full).ok();
            lines.push(format!("{:?}", (path, facts, xattr, content, target)));
        }
        lines
    }

    #[test]
    #[ignore = "needs root"]
    fn the_last_pass_brings_every_kind_of_change() {
        let [from, to, host] = [(); 3].map(|()| tempdir().unwrap());
        let old = |name: &str| from.path().join(name);
        fs::create_dir_all(old("gone/deep")).unwrap();
        fs::create_dir(old("becomes-file")).unwrap();
        for name in ["gone/deep/a", "same-size", "shrinks", "twin", "marked"] {
            fs::write(old(name), "before").unwrap();
        }
        fs::hard_link(old("twin"), old("twin-parted")).unwrap();
        symlink(host.path(), old("becomes-directory")).unwrap();
        setxattr(old("marked"), "trusted.a", b"1", XattrFlags::empty()).unwrap();
        let began = pass(&from, &to, None);
        assert_eq!(listing(to.path()), listing(from.path()));

        fs::remove_dir_all(old("gone")).unwrap();
        fs::remove_dir(old("becomes-file")).unwrap();
        for name in ["becomes-directory", "twin-parted"] {
            fs::remove_file(old(name)).unwrap();
        }
        fs::create_dir(old("becomes-directory")).unwrap();
        let modified = fs::metadata(old("same-size")).unwrap().modified().unwrap();
        for (name, text) in [
            ("becomes-file", "new"),
            ("becomes-directory/a", "new"),
            ("same-size", "after!"),
            ("shrinks", "b"),
            ("twin-parted", "other"),
        ] {
            fs::write(old(name), text).unwrap();
        }
        let file = File::open(old("same-size")).unwrap();
        file.set_modified(modified).unwrap();
        fs::hard_link(old("shrinks"), old("new-twin")).unwrap();
        removexattr(old("marked"), "trusted.a").unwrap();
        lchown(old("marked"), Some(70), None).unwrap();
        pass(&from, &to, Some(began));
        assert_eq!(listing(to.path()), listing(from.path()));
        assert_eq!(fs::read_dir(&host).unwrap().count(), 0);
    }

    #[test]
    fn only_the_first_pass_reads_files_that_have_not_changed() {
        let [from, to] = [(); 2].map(|()| tempdir().unwrap());
        fs::write(from.path().join("a"), "right").unwrap();
        let began = pass(&from, &to, None);
        let copy = OpenOptions::new().write(true).open(to.path().join("a"));
        let copy = copy.unwrap();
        let modified = copy.metadata().unwrap().modified().unwrap();
        copy.write_all_at(b"wrong", 0).unwrap();
        copy.set_modified(modified).unwrap();
        let text = || fs::read_to_string(to.path().join("a")).unwrap();
        pass(&from, &to, Some(Timestamp(began.0 + 60_000_000_000)));
        assert_eq!(text(), "wrong");
        pass(&from, &to, None);
        assert_eq!(text(), "right");
    }

    #[test]
    fn holes_stay_holes_and_the_caller_can_end_a_pass() {
        let [from, to] = [(); 2].map(|()| tempdir().unwrap());
        let file = File::create(from.path().join("sparse")).unwrap();
        file.write_all_at(b"end", 8 << 20).unwrap();
        let mut stop = |bytes| match bytes {
            0 => Ok(()),
            _ => Err(io::Error::other("enough")),
        };
        let ended = mirror(from.path(), to.path(), None, &mut stop);
        assert_eq!(ended.unwrap_err().to_string(), "enough");
        pass(&from, &to, None);
        assert_eq!(listing(to.path()), listing(from.path()));
        assert!(allocated_bytes(to.path()) < 1 << 20);
    }
}
