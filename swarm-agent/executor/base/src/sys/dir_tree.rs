//! Protects, removes, measures and opens directories whose content a container controls.

use std::ffi::OsStr;
use std::fs::{self, DirEntry, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use crate::sys::mounts::is_mount_root;
use crate::sys::random::random_hex;

/// Directories in directories that are removed where they are. Each level takes two descriptors and
/// a stack frame.
const MAX_DEPTH: usize = 32;

/// Makes a directory, or changes an existing one, so that only its owner can enter it.
pub fn make_private(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
}

/// Removes a directory with everything in it; succeeds as well if it, or a part of it, is gone
/// already. Never follows a link, and fails at a mount point: the files there belong to a share or
/// to the host.
///
/// The standard library's `remove_dir_all` calls itself for every directory in a directory, and
/// holds each of them open. A container can nest directories so deep that the agent's stack
/// overflows or its descriptors run out, again after every restart. Here a directory deeper than
/// `MAX_DEPTH` is moved to the top, and its content is removed from there.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(found) if !found.is_dir() => return unless_gone(fs::remove_file(path)),
        Ok(_) => unless_gone(empty_unless_mounted(path))?,
    }
    unless_gone(fs::remove_dir(path))
}

fn empty_unless_mounted(path: &Path) -> io::Result<()> {
    if is_mount_root(path)? {
        return Err(mounted(path.as_os_str()));
    }
    empty(&File::open(path)?)
}

/// Another process may remove an entry between its listing and its removal.
fn unless_gone(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes everything in a directory, as [`remove`] does.
pub fn empty(top: &File) -> io::Result<()> {
    let mut removal = Removal {
        top: descriptor_path(top),
        prefix: random_hex().map_err(io::Error::other)?,
        moved: 0,
    };
    removal.empty(top, 0)?;
    let mut next = 0;
    while next < removal.moved {
        unless_gone(removal.remove_directory(top, removal.name(next).as_ref(), 0))?;
        next += 1;
    }
    Ok(())
}

fn mounted(name: &OsStr) -> io::Error {
    let text = format!("{} is a mount point: unmount it first", name.display());
    io::Error::new(io::ErrorKind::ResourceBusy, text)
}

struct Removal {
    top: PathBuf,
    /// Start of the names of moved directories. It is random, so that nothing else has such a name.
    prefix: String,
    /// Number of directories that were moved to the top.
    moved: u64,
}

impl Removal {
    fn name(&self, number: u64) -> String {
        format!("{}-{number}", self.prefix)
    }

    /// Removes what is in a directory, except for moved directories: `remove` comes to them later.
    fn empty(&mut self, directory: &File, depth: usize) -> io::Result<()> {
        for entry in fs::read_dir(descriptor_path(directory))? {
            unless_gone(self.remove_entry(directory, &entry?, depth))?;
        }
        Ok(())
    }

    fn remove_entry(&mut self, parent: &File, entry: &DirEntry, depth: usize) -> io::Result<()> {
        let name = entry.file_name();
        if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())
        } else if name.as_encoded_bytes().starts_with(self.prefix.as_bytes()) {
            Ok(())
        } else {
            self.remove_directory(parent, &name, depth)
        }
    }

    fn remove_directory(&mut self, parent: &File, name: &OsStr, depth: usize) -> io::Result<()> {
        let path = descriptor_path(parent).join(name);
        if depth == MAX_DEPTH {
            fs::rename(path, self.top.join(self.name(self.moved)))?;
            self.moved += 1;
            return Ok(());
        }
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let how = OpenHow::new()
            .flags(flags)
            .resolve(ResolveFlag::RESOLVE_NO_XDEV);
        let directory = match openat2(parent, name, how) {
            Err(Errno::EXDEV) => return Err(mounted(name)),
            opened => opened?,
        };
        self.empty(&File::from(directory), depth + 1)?;
        fs::remove_dir(path)
    }
}

/// Bytes in the files of a directory. What disappears meanwhile, or cannot be read, does not count.
pub fn size(path: &Path) -> u64 {
    sum(path, fs::Metadata::len)
}

/// The same, by any measure of a file.
pub fn sum(path: &Path, measure: fn(&fs::Metadata) -> u64) -> u64 {
    let (mut bytes, mut directories) = (0, vec![path.to_owned()]);
    while let Some(directory) = directories.pop() {
        let Ok(entries) = fs::read_dir(directory) else {
            continue;
        };
        for entry in entries.flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => directories.push(entry.path()),
                Ok(metadata) => bytes += measure(&metadata),
                Err(_) => {}
            }
        }
    }
    bytes
}

/// Opens a directory below `root`. No component of the path may be a link.
pub fn subdirectory(root: &File, path: &Path) -> io::Result<File> {
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    Ok(File::from(openat2(root, path, how)?))
}

/// A path that leads to the open file itself, whatever happens to its name.
pub fn descriptor_path(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::fcntl::openat;
    use nix::sys::stat::{Mode, mkdirat};

    use super::*;
    use crate::sys::mounts::tests::{bind, isolate};
    use crate::sys::mounts::unmount;

    /// A hundred bytes of stack for each directory, which is less than a recursive removal needs.
    #[test]
    fn the_stack_does_not_limit_how_deep_directories_may_be_nested() {
        const DIRECTORIES: usize = 5_000;
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().join("top");
        fs::create_dir(&top).unwrap();
        let mut directory = File::open(&top).unwrap();
        for _ in 0..DIRECTORIES {
            mkdirat(&directory, "a", Mode::S_IRWXU).unwrap();
            let inner = openat(&directory, "a", OFlag::O_DIRECTORY, Mode::empty()).unwrap();
            directory = File::from(inner);
        }
        let thread = std::thread::Builder::new().stack_size(100 * DIRECTORIES);
        let removing = top.clone();
        let removed = thread.spawn(move || remove(&removing)).unwrap().join();
        removed.unwrap().unwrap();
        assert!(!top.exists());
        remove(&top).unwrap();
    }

    /// Both list a directory before either has removed its entries.
    #[test]
    fn two_removals_of_one_directory_both_succeed() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().join("top");
        for number in 0..500 {
            let inner = top.join(number.to_string());
            fs::create_dir_all(&inner).unwrap();
            fs::write(inner.join("file"), "").unwrap();
        }
        let start = std::sync::Barrier::new(2);
        let removal = || {
            start.wait();
            remove(&top).unwrap();
            assert!(!top.exists());
        };
        std::thread::scope(|scope| {
            scope.spawn(removal);
            removal();
        });
    }

    #[test]
    fn links_are_removed_and_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let (top, kept) = (directory.path().join("top"), directory.path().join("kept"));
        for name in ["top/a/b", "top/c", "kept"] {
            fs::create_dir_all(directory.path().join(name)).unwrap();
        }
        fs::write(kept.join("file"), "").unwrap();
        fs::write(top.join("a/b/file"), "").unwrap();
        symlink(&kept, top.join("a/b/link")).unwrap();
        symlink(&kept, top.join("link")).unwrap();
        remove(&top).unwrap();
        assert!(!top.exists());
        symlink(&kept, &top).unwrap();
        remove(&top).unwrap();
        assert!(!top.exists());
        assert!(kept.join("file").exists());
    }

    #[test]
    #[ignore = "needs root"]
    fn a_removal_stops_at_a_mount_point() {
        isolate();
        let directory = tempfile::tempdir().unwrap();
        let [top, point, share] = ["top", "top/a/b", "share"].map(|it| directory.path().join(it));
        for path in [&point, &share] {
            fs::create_dir_all(path).unwrap();
        }
        fs::write(share.join("file"), "").unwrap();
        bind(&share, &point);
        for path in [&top, &point] {
            let error = remove(path).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ResourceBusy, "{error}");
        }
        assert!(share.join("file").exists());
        unmount(&point).unwrap();
        remove(&top).unwrap();
    }
}
