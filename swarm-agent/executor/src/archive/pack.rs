//! Writes a tar archive of a directory tree that may change meanwhile.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use rustix::fs::fgetxattr;
use swarm_disk::tar_header;
use swarm_executor_base::sys::mounts::is_mount_root;
use tar::{Builder, EntryType, Header};

use super::attributes::XATTR_PREFIX;

/// The only extended attribute that dockerd puts into an archive.
const CAPABILITY: &str = "security.capability";

/// Directories that the runtime fills. An archive has them empty.
const RUNTIME_PATHS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// What an archive has of the mounts in a tree.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mounts {
    Included,
    /// Only the mount points.
    Empty,
}

/// Writes `path` and everything below it. What disappears meanwhile is left out. With an empty
/// `name` the directory itself has no entry.
pub(super) fn pack(path: &Path, name: &Path, mounts: Mounts, out: impl Write) -> io::Result<()> {
    let mut packer = Packer::new(out, mounts);
    let mut waiting = if name.as_os_str().is_empty() {
        children(path, name)?
    } else {
        packer.add(path, name)?
    };
    while let Some((path, name)) = waiting.pop() {
        match packer.add(&path, &name) {
            Ok(inner) => waiting.extend(inner),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    packer.finish()
}

pub(super) struct Packer<W: Write> {
    archive: Builder<W>,
    mounts: Mounts,
    /// The names in the archive of files with several hard links, by device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    pub(super) fn new(out: W, mounts: Mounts) -> Self {
        Self {
            archive: Builder::new(out),
            mounts,
            linked: BTreeMap::new(),
        }
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.archive.finish()
    }

    /// Adds an empty file that is not on the disk.
    pub(super) fn add_empty(&mut self, name: &Path) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_mode(0);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        self.archive.append_data(&mut header, name, io::empty())
    }

    /// Adds one entry. Returns what is in a directory, with its names in the archive.
    pub(super) fn add(&mut self, path: &Path, name: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
        let metadata = fs::symlink_metadata(path)?;
        let is_emptied = RUNTIME_PATHS.iter().any(|own| path == Path::new(own))
            || (self.mounts == Mounts::Empty && is_mount_root(path)?);
        let kind = metadata.file_type();
        let mut header = tar_header(&metadata)?;
        if kind.is_symlink() {
            self.archive
                .append_link(&mut header, name, fs::read_link(path)?)?;
        } else if kind.is_file() && !is_emptied {
            self.add_file(path, name)?;
        } else if kind.is_dir() {
            // With a slash at the end, as usual.
            self.archive
                .append_data(&mut header, name.join(""), io::empty())?;
        } else if !kind.is_socket() {
            self.archive.append_data(&mut header, name, io::empty())?;
        }
        if kind.is_dir() && !is_emptied {
            children(path, name)
        } else {
            Ok(Vec::new())
        }
    }

    fn add_file(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        // It may be something else by now: neither follow a link, nor wait for the other end of a
        // pipe.
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(flags.bits())
            .open(path)?;
        let metadata = file.metadata()?;
        let mut header = tar_header(&metadata)?;
        // Also for a hard link, whose change of owner clears it. The longest format has 24 bytes.
        let mut value = [0; 24];
        if let Ok(length) = fgetxattr(&file, CAPABILITY, &mut value) {
            let key = format!("{XATTR_PREFIX}{CAPABILITY}");
            self.archive
                .append_pax_extensions([(key.as_str(), &value[..length])])?;
        }
        if metadata.nlink() > 1 {
            let first = self.linked.entry((metadata.dev(), metadata.ino()));
            let first = first.or_insert_with(|| name.to_owned());
            if first != name {
                header.set_entry_type(EntryType::Link);
                return self.archive.append_link(&mut header, name, first);
            }
        }
        header.set_entry_type(EntryType::Regular);
        header.set_size(metadata.len());
        // Logs grow and other files shrink while they are read. The archive has the length that was
        // announced.
        let content = file.chain(io::repeat(0)).take(metadata.len());
        self.archive.append_data(&mut header, name, content)
    }
}

pub(super) fn children(path: &Path, name: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let inner = fs::read_dir(path)?.map(|entry| {
        let entry = entry?;
        Ok((entry.path(), name.join(entry.file_name())))
    });
    let mut children = inner.collect::<io::Result<Vec<_>>>()?;
    // They are taken from the end, which gives dockerd's order.
    children.sort_unstable_by(|a, b| b.cmp(a));
    Ok(children)
}
