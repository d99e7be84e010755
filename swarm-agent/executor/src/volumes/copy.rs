//! Copies a directory of an image into a volume.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;

use crate::tree::{descriptor_path, subfolder};

/// Folders, files and links with owner and mode. Devices, sockets and pipes stay behind. Every folder is opened without
/// following links, and named by its descriptor from then on.
pub(crate) fn copy_tree(source: &File, destination: &File) -> io::Result<()> {
    let mut folders = vec![PathBuf::from(".")];
    while let Some(folder) = folders.pop() {
        let (from, to) = (
            subfolder(source, &folder)?,
            subfolder(destination, &folder)?,
        );
        for entry in fs::read_dir(descriptor_path(&from))? {
            let entry = entry?;
            let (name, kind) = (entry.file_name(), entry.file_type()?);
            let (old, new) = (entry.path(), descriptor_path(&to).join(&name));
            if kind.is_dir() {
                fs::create_dir(&new)?;
                folders.push(folder.join(name));
            } else if kind.is_symlink() {
                symlink(fs::read_link(&old)?, &new)?;
                let metadata = fs::symlink_metadata(&old)?;
                lchown(&new, Some(metadata.uid()), Some(metadata.gid()))?;
            } else if kind.is_file() {
                copy_file(&old, &new)?;
            } else {
                tracing::debug!(path = %folder.join(name).display(), ?kind, "not copied into the volume");
            }
        }
        copy_attributes(&from, &to)?;
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = OpenOptions::new()
        .read(true)
        .custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits())
        .open(from)?;
    // Fails on anything that is there, a link included.
    let mut copy = OpenOptions::new().write(true).create_new(true).open(to)?;
    io::copy(&mut source, &mut copy)?;
    copy_attributes(&source, &copy)
}

fn copy_attributes(from: &File, to: &File) -> io::Result<()> {
    let metadata = from.metadata()?;
    fchown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    // After the change of owner, which clears set-user-ID.
    to.set_permissions(Permissions::from_mode(metadata.mode() & 0o7777))
}
