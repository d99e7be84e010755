//! Tells whether a tree has changed, without reading its files.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use blake3::Hasher;
use rustix::fs::{AtFlags, FileType, ResolveFlags, Stat};

use crate::walk::{Walk, has_vanished};

/// It is stored, so every release must compute the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// Of the top directory's inode number and time of birth.
    pub directory: u64,
    /// Of all names, inode numbers, sizes and times. No process can set a ctime back.
    pub files: u64,
    pub is_empty: bool,
}

/// The tree may be in use. The names of a large directory are sorted in a file in `temporary`.
pub fn fingerprint(directory: &Path, temporary: &Path) -> io::Result<Fingerprint> {
    let root = File::open(directory)?;
    let (top, mut files) = (root.metadata()?, Hasher::new());
    let birth = top
        .created()
        .ok()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    let mut identity = Hasher::new();
    identity.update(&top.ino().to_le_bytes());
    identity.update(&birth.unwrap_or_default().as_nanos().to_le_bytes());
    add(&mut files, b"", &rustix::fs::fstat(&root)?);
    let mut walk = Walk::new(root, temporary, ResolveFlags::empty());
    walk.list()?;
    let is_empty = walk.peek_name().is_none();
    while walk.depth() > 0 {
        let Some(name) = walk.next_name()? else {
            walk.leave();
            continue;
        };
        match visit(&mut walk, &name, &mut files) {
            Err(error) if !has_vanished(&error) => return Err(walk.error_at(&name, &error)),
            Ok(()) | Err(_) => {}
        }
    }
    let [directory, files] = [identity, files].map(|hasher| {
        let mut bytes = [0; 8];
        hasher.finalize_xof().fill(&mut bytes);
        u64::from_le_bytes(bytes)
    });
    Ok(Fingerprint {
        directory,
        files,
        is_empty,
    })
}

fn visit(walk: &mut Walk, name: &[u8], files: &mut Hasher) -> io::Result<()> {
    let found = rustix::fs::statat(walk.directory()?, name, AtFlags::SYMLINK_NOFOLLOW)?;
    add(files, name, &found);
    if FileType::from_raw_mode(found.st_mode) == FileType::Directory {
        walk.enter(name)?;
        walk.list()?;
    }
    Ok(())
}

/// Leaves out the device number, which may change with a reboot.
fn add(files: &mut Hasher, name: &[u8], it: &Stat) {
    let facts: [i128; 6] = [
        it.st_ino.into(),
        it.st_size.into(),
        it.st_ctime.into(),
        it.st_ctime_nsec.into(),
        it.st_mtime.into(),
        it.st_mtime_nsec.into(),
    ];
    files.update(name).update(b"/");
    files.update(facts.map(i128::to_le_bytes).as_flattened());
}
