//! Copies a directory of an image with all that Docker keeps: owners, modes, times, extended
//! attributes, hard links and special files.
//!
//! A running container may have the destination, and change it meanwhile. So no link is followed,
//! and files are named by their descriptors.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;
use swarm_executor_base::sys::dir_tree::{descriptor_path, subdirectory};

/// The longest list of attribute names, and the longest value (xattr(7)).
const XATTR_BYTES: usize = 64 * 1024;

/// Copies what is in `source` into the empty directory `destination`, which gets its attributes.
pub fn copy_tree(source: &File, destination: &File) -> io::Result<()> {
    let mut copy = Copier {
        destination,
        linked: BTreeMap::new(),
    };
    let mut directories = vec![PathBuf::from(".")];
    while let Some(directory) = directories.pop() {
        let from = subdirectory(source, &directory)?;
        let to = subdirectory(destination, &directory)?;
        let attributes = from.metadata()?;
        for entry in fs::read_dir(descriptor_path(&from))? {
            let entry = entry?;
            let name = entry.file_name();
            if entry.file_type()?.is_dir() {
                fs::create_dir(descriptor_path(&to).join(&name))?;
                directories.push(directory.join(name));
            } else {
                copy.file(&entry.path(), &to, (&directory, &name))?;
            }
        }
        copy_attributes(&from, &attributes, &to)?;
    }
    Ok(())
}

struct Copier<'a> {
    destination: &'a File,
    /// Directory and name of the first copy of each inode that has several names.
    linked: BTreeMap<(u64, u64), (PathBuf, OsString)>,
}

impl Copier<'_> {
    /// Copies anything but a directory. Every call fails on what is there already, a link included.
    fn file(
        &mut self,
        old: &Path,
        to: &File,
        (directory, name): (&Path, &OsStr),
    ) -> io::Result<()> {
        let (source, new) = (find(old)?, descriptor_path(to).join(name));
        let metadata = source.metadata()?;
        let inode = (metadata.dev(), metadata.ino());
        if let Some((directory, name)) = self.linked.get(&inode) {
            let parent = subdirectory(self.destination, directory)?;
            if optional(rustix::fs::linkat(
                &parent,
                name,
                CWD,
                &new,
                AtFlags::empty(),
            ))? {
                return Ok(());
            }
        } else if metadata.nlink() > 1 && metadata.is_file() {
            self.linked.insert(inode, (directory.into(), name.into()));
        }
        if metadata.is_file() {
            let mut content = File::open(descriptor_path(&source))?;
            io::copy(&mut content, &mut File::create_new(&new)?)?;
        } else if !copy_special(old, &metadata, &new)? {
            return Ok(());
        }
        copy_attributes(&source, &metadata, &find(&new)?)
    }
}

/// Copies a link, a device, a FIFO or a socket. False if the file system has no such files.
pub(super) fn copy_special(old: &Path, metadata: &Metadata, new: &Path) -> io::Result<bool> {
    if metadata.is_symlink() {
        return symlink(fs::read_link(old)?, new).map(|()| true);
    }
    let kind = FileType::from_raw_mode(metadata.mode());
    optional(rustix::fs::mknodat(
        CWD,
        new,
        kind,
        Mode::empty(),
        metadata.rdev(),
    ))
}

/// A descriptor of the file or link itself, which is not opened.
pub(super) fn find(path: &Path) -> io::Result<File> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW;
    OpenOptions::new()
        .read(true)
        .custom_flags(flags.bits())
        .open(path)
}

/// False if the file system cannot do this, as many network file systems cannot.
fn optional(result: Result<(), Errno>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(Errno::NOTSUP | Errno::PERM | Errno::ACCESS | Errno::NOSYS) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Gives `to` the attributes of `from`, whose metadata was read before its content.
pub(super) fn copy_attributes(from: &File, metadata: &Metadata, to: &File) -> io::Result<()> {
    let (path, present) = (descriptor_path(to), to.metadata()?);
    if (present.uid(), present.gid()) != (metadata.uid(), metadata.gid()) {
        chown(&path, Some(metadata.uid()), Some(metadata.gid()))?;
    }
    // After the change of owner, which clears set-user-ID and file capabilities.
    if !present.is_symlink() {
        fs::set_permissions(&path, Permissions::from_mode(metadata.mode() & 0o7777))?;
    }
    copy_xattrs(&descriptor_path(from), &path)?;
    let time = |tv_sec, tv_nsec| Timespec { tv_sec, tv_nsec };
    let times = Timestamps {
        last_access: time(metadata.atime(), metadata.atime_nsec()),
        last_modification: time(metadata.mtime(), metadata.mtime_nsec()),
    };
    optional(rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty())).map(drop)
}

fn xattr_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    if matches!(
        rustix::fs::listxattr_query(path),
        Ok(0) | Err(Errno::NOTSUP)
    ) {
        return Ok(Vec::new());
    }
    let mut names = vec![0_u8; XATTR_BYTES];
    let length = rustix::fs::listxattr(path, &mut names[..])?;
    let names = names[..length].split(|byte| *byte == 0);
    // The SELinux label belongs to the place of a file.
    let names = names.filter(|name| !name.is_empty() && *name != b"security.selinux");
    Ok(names.map(<[u8]>::to_vec).collect())
}

fn copy_xattrs(from: &Path, to: &Path) -> io::Result<()> {
    for name in xattr_names(from)? {
        let mut value = vec![0_u8; XATTR_BYTES];
        let length = rustix::fs::getxattr(from, &name, &mut value[..])?;
        optional(rustix::fs::setxattr(
            to,
            &name,
            &value[..length],
            XattrFlags::empty(),
        ))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::lchown;
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn owners_modes_times_attributes_and_all_kinds_of_files_are_kept() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let old = |name: &str| from.path().join(name);
        fs::create_dir(old("sub")).unwrap();
        fs::write(old("sub/file"), "text").unwrap();
        fs::hard_link(old("sub/file"), old("twin")).unwrap();
        symlink("/nowhere", old("link")).unwrap();
        for (name, kind, device) in [
            ("pipe", FileType::Fifo, 0),
            ("null", FileType::CharacterDevice, 0x103),
        ] {
            rustix::fs::mknodat(CWD, old(name), kind, Mode::RUSR, device).unwrap();
        }
        let names = ["sub/file", "twin", "sub", "link", "pipe", "null", "."];
        for name in names {
            lchown(old(name), Some(472), Some(7)).unwrap();
        }
        for (name, mode) in [("sub/file", 0o4750), ("sub", 0o1700), (".", 0o2770)] {
            fs::set_permissions(old(name), Permissions::from_mode(mode)).unwrap();
            rustix::fs::setxattr(old(name), "trusted.a", b"1", XattrFlags::empty()).unwrap();
            let time = UNIX_EPOCH + Duration::new(1000, 5);
            File::open(old(name)).unwrap().set_modified(time).unwrap();
        }
        copy_tree(&File::open(&from).unwrap(), &File::open(&to).unwrap()).unwrap();
        let facts = |path: PathBuf| {
            let found = fs::symlink_metadata(&path).unwrap();
            let xattr = rustix::fs::lgetxattr(&path, "trusted.a", &mut [0_u8; 9][..]);
            let owner = (found.uid(), found.gid());
            (
                owner,
                found.mode(),
                found.modified().unwrap(),
                found.nlink(),
                found.rdev(),
                xattr,
            )
        };
        for name in names {
            assert_eq!(facts(to.path().join(name)), facts(old(name)), "{name}");
        }
        assert_eq!(fs::read_to_string(to.path().join("twin")).unwrap(), "text");
    }

    #[test]
    fn a_link_at_the_destination_is_not_written_through() {
        let [from, to, host] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let secret = host.path().join("secret");
        fs::write(&secret, "of the host").unwrap();
        fs::write(from.path().join("passwd"), "of the image").unwrap();
        symlink(&secret, to.path().join("passwd")).unwrap();
        let copied = copy_tree(&File::open(&from).unwrap(), &File::open(&to).unwrap());
        assert_eq!(copied.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(secret).unwrap(), "of the host");
    }
}
