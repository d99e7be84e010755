//! Extracts an archive of a container's files. The container decides what is in it, so no entry
//! may write outside the destination, by its name or through a link.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use rustix::fs::{XattrFlags, lsetxattr};
use rustix::io::Errno;
use tar::{Archive, Entry, EntryType, Header};

use super::{CAPABILITY, CAPABILITY_RECORD, about};

#[derive(Debug)]
pub(crate) struct Unpacker {
    /// An existing directory, with no symbolic link in its path.
    pub(crate) directory: PathBuf,
    /// The name in it of the copied file or directory; empty for `directory` itself.
    pub(crate) name: PathBuf,
    /// Whether each entry begins with the name of what is copied. Those of `/` do not.
    pub(crate) named_entries: bool,
    /// Whether files keep their owners. Otherwise they lose setuid, setgid and capabilities.
    pub(crate) keep_owners: bool,
}

impl Unpacker {
    /// Returns the size of the files.
    pub(crate) fn unpack(&self, archive: impl Read) -> io::Result<u64> {
        let mut directories = Vec::new();
        let mut content_bytes = 0;
        for entry in Archive::new(archive).entries()? {
            let mut entry = entry?;
            let path = self.path_of(&entry.path()?)?;
            if path == self.directory {
                continue;
            }
            content_bytes += entry.size();
            self.create(&mut entry, &path).map_err(about(&path))?;
            if entry.header().entry_type().is_dir() {
                directories.push((path, entry.header().clone()));
            }
        }
        // Last, because a directory can be read-only, and each new file changes its time.
        for (path, header) in directories.iter().rev() {
            self.finish_directory(path, header).map_err(about(path))?;
        }
        Ok(content_bytes)
    }

    fn path_of(&self, entry: &Path) -> io::Result<PathBuf> {
        let parts = entry.components();
        let parts = parts.filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        let mut path = self.directory.clone();
        path.extend(&self.name);
        path.extend(parts.skip(self.named_entries.into()));
        let parent = path.parent().filter(|_| path != self.directory);
        let resolved = parent.map(|it| it.canonicalize().map_err(about(it)));
        let goes_up = entry.components().any(|part| part == Component::ParentDir);
        if goes_up || resolved.transpose()?.as_deref() != parent {
            let text = format!(
                "refusing to write {} outside the destination",
                entry.display()
            );
            return Err(io::Error::other(text));
        }
        Ok(path)
    }

    fn create(&self, entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
        let kind = entry.header().entry_type();
        match (
            fs::symlink_metadata(path).map(|it| it.is_dir()),
            kind.is_dir(),
        ) {
            (Ok(true), true) => return Ok(()),
            (Ok(true), false) => return Err(io::Error::other("cannot overwrite a directory")),
            (Ok(false), true) => return Err(io::Error::other("cannot overwrite a non-directory")),
            (Ok(false), false) => fs::remove_file(path)?,
            (Err(_), true) => return fs::create_dir(path),
            (Err(_), false) => {}
        }
        if kind.is_hard_link() {
            let first = entry.link_name()?.unwrap_or_default();
            return fs::hard_link(self.path_of(&first)?, path);
        }
        match special(entry.header())? {
            Some((kind, device)) => mknod(path, kind, Mode::empty(), device)?,
            None => drop(entry.unpack(path)?),
        }
        self.set_owner_and_mode(path, entry.header())?;
        let mut records = entry.pax_extensions()?.into_iter().flatten().flatten();
        let capability = records.find(|record| record.key() == Ok(CAPABILITY_RECORD));
        let Some(capability) = capability.filter(|_| self.keep_owners) else {
            return Ok(());
        };
        match lsetxattr(
            path,
            CAPABILITY,
            capability.value_bytes(),
            XattrFlags::empty(),
        ) {
            Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    fn finish_directory(&self, path: &Path, header: &Header) -> io::Result<()> {
        if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?)) {
            File::open(path)?.set_modified(time)?;
        }
        self.set_owner_and_mode(path, header)
    }

    fn set_owner_and_mode(&self, path: &Path, header: &Header) -> io::Result<()> {
        if self.keep_owners {
            let id = |id| u32::try_from(id).map_err(io::Error::other);
            lchown(path, Some(id(header.uid()?)?), Some(id(header.gid()?)?))?;
        }
        if fs::symlink_metadata(path)?.is_symlink() {
            return Ok(());
        }
        let kept = if self.keep_owners { 0o7777 } else { 0o1777 };
        fs::set_permissions(path, Permissions::from_mode(header.mode()? & kept))
    }
}

/// The type and number of a device or a named pipe.
fn special(header: &Header) -> io::Result<Option<(SFlag, nix::libc::dev_t)>> {
    let kind = header.entry_type();
    if kind == EntryType::Fifo {
        return Ok(Some((SFlag::S_IFIFO, 0)));
    }
    let kinds = [
        (EntryType::Char, SFlag::S_IFCHR),
        (EntryType::Block, SFlag::S_IFBLK),
    ];
    let Some((_, flag)) = kinds.into_iter().find(|(device, _)| *device == kind) else {
        return Ok(None);
    };
    let numbers = [header.device_major()?, header.device_minor()?];
    let [major, minor] = numbers.map(|number| u64::from(number.unwrap_or_default()));
    Ok(Some((flag, makedev(major, minor))))
}
