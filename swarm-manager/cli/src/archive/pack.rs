//! Writes local files into an archive. Symbolic links are stored, never followed.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use swarm_api::dockerignore::Ignore;
use swarm_disk::tar_header;
use tar::{Builder, EntryType, Header};

use super::{CAPABILITY, CAPABILITY_RECORD, about};

/// Who owns the files in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owners {
    Kept,
    Root,
}

pub(crate) struct Packer<W: Write> {
    /// It ends the archive when it is dropped, also after an error. So the stream that carries the
    /// archive must fail too.
    builder: Builder<W>,
    owners: Owners,
    /// The first name of each file with hard links, by device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
    content_bytes: u64,
}

impl<W: Write> Packer<W> {
    pub(crate) fn new(out: W, owners: Owners) -> Self {
        Self {
            builder: Builder::new(out),
            owners,
            linked: BTreeMap::new(),
            content_bytes: 0,
        }
    }

    /// Adds a file, or a directory with all that `ignore` leaves of it, under `name`. With an empty
    /// name a directory's contents are at the top.
    pub(crate) fn add_tree(&mut self, path: &Path, name: &Path, ignore: &Ignore) -> io::Result<()> {
        let text = name.to_string_lossy();
        let excluded = !text.is_empty() && ignore.excludes(&text);
        if excluded && !ignore.may_keep_below(&text) {
            return Ok(());
        }
        let found = fs::symlink_metadata(path).map_err(about(path))?;
        if !excluded && !text.is_empty() {
            self.add(path, name, &found).map_err(about(path))?;
        }
        if !found.is_dir() {
            return Ok(());
        }
        let children = fs::read_dir(path).and_then(|children| {
            let names = children.map(|child| Ok(child?.file_name()));
            names.collect::<io::Result<Vec<_>>>()
        });
        let mut children = match children {
            // Such as the data of a database, which is ignored because only root can read it.
            Err(error) if excluded && error.kind() == io::ErrorKind::PermissionDenied => Vec::new(),
            children => children.map_err(about(path))?,
        };
        children.sort_unstable();
        for child in children {
            self.add_tree(&path.join(&child), &name.join(&child), ignore)?;
        }
        Ok(())
    }

    /// Adds a file that is not on the disk.
    pub(crate) fn add_bytes(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        append_file(&mut self.builder, name, content, 0)
    }

    /// Ends the archive, and returns the size of the files in it.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        self.builder.finish()?;
        Ok(self.content_bytes)
    }

    fn add(&mut self, path: &Path, name: &Path, found: &Metadata) -> io::Result<()> {
        let mut header = tar_header(found)?;
        if self.owners == Owners::Root {
            header.set_uid(0);
            header.set_gid(0);
        }
        let kind = found.file_type();
        if kind.is_file() {
            self.add_file(path, name, found, header)
        } else if kind.is_symlink() {
            self.builder
                .append_link(&mut header, name, fs::read_link(path)?)
        } else if kind.is_socket() {
            // Tar has no type for it.
            Ok(())
        } else {
            self.builder.append_data(&mut header, name, io::empty())
        }
    }

    fn add_file(
        &mut self,
        path: &Path,
        name: &Path,
        found: &Metadata,
        mut header: Header,
    ) -> io::Result<()> {
        // 24 bytes are the longest format.
        let mut value = [0; 24];
        if let Ok(length) = rustix::fs::lgetxattr(path, CAPABILITY, &mut value) {
            self.builder
                .append_pax_extensions([(CAPABILITY_RECORD, &value[..length])])?;
        }
        if found.nlink() > 1 {
            let first = self.linked.entry((found.dev(), found.ino()));
            let first = first.or_insert_with(|| name.to_owned());
            if first != name {
                header.set_entry_type(EntryType::Link);
                return self.builder.append_link(&mut header, name, first);
            }
        }
        header.set_size(found.len());
        let mut content = File::open(path)?.take(found.len());
        self.builder.append_data(&mut header, name, &mut content)?;
        if content.limit() > 0 {
            return Err(io::Error::other("the file shrank while it was read"));
        }
        self.content_bytes += found.len();
        Ok(())
    }
}

/// Appends a regular file that is not on the disk. Only its owner can read it once it is unpacked.
pub(crate) fn append_file(
    archive: &mut Builder<impl Write>,
    name: &str,
    content: &[u8],
    unix_seconds: u64,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(unix_seconds);
    header.set_size(content.len() as u64);

    archive.append_data(&mut header, name, content)
}
