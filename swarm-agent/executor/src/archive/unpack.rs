//! Unpacks a tar archive that a client sends, with Docker's rules for what is there already.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Component, Path, PathBuf};

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use tar::{Archive, Entry, Header};

/// `owner` replaces the user and the group of every entry.
pub(super) fn unpack(
    archive: impl Read,
    directory: &Path,
    owner: Option<(u32, u32)>,
    keep_directories: bool,
) -> io::Result<()> {
    if !directory.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let mut archive = Archive::new(archive);
    archive.set_preserve_permissions(true);
    archive.set_preserve_mtime(true);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = destination(directory, &entry.path()?)?;
        if path == directory || entry.header().entry_type().is_pax_global_extensions() {
            continue;
        }
        make_room(&path, entry.header(), keep_directories)?;
        extract(&mut entry, directory, &path, owner)?;
    }
    Ok(())
}

/// Where an entry goes. A slash at the start of its name is ignored.
fn destination(directory: &Path, name: &Path) -> io::Result<PathBuf> {
    if name.components().any(|part| part == Component::ParentDir) {
        let text = format!(
            "invalid entry name \"{}\": it contains \"..\"",
            name.display()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let parts = name
        .components()
        .filter(|part| matches!(part, Component::Normal(_)));
    Ok(directory.components().chain(parts).collect())
}

/// Removes what is at the place of an entry. Two directories are merged.
fn make_room(path: &Path, header: &Header, keep_directories: bool) -> io::Result<()> {
    let Ok(existing) = fs::symlink_metadata(path) else {
        return Ok(());
    };
    let refusal = |old, new| {
        let text = format!("cannot overwrite {old} \"{}\" with a {new}", path.display());
        Err(io::Error::other(text))
    };
    match (existing.is_dir(), header.entry_type().is_dir()) {
        (true, true) => Ok(()),
        (true, false) if keep_directories => refusal("directory", "non-directory"),
        (false, true) if keep_directories => refusal("non-directory", "directory"),
        (true, false) => fs::remove_dir_all(path),
        (false, _) => fs::remove_file(path),
    }
}

fn extract(
    entry: &mut Entry<'_, impl Read>,
    directory: &Path,
    path: &Path,
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    entry.unpack_in(directory)?;
    let header = entry.header();
    // The library makes an empty file of a device or a FIFO.
    if let Some(kind) = special_kind(header) {
        let numbers = [header.device_major(), header.device_minor()];
        let [major, minor] = numbers.map(|number| number.ok().flatten().unwrap_or(0).into());
        fs::remove_file(path)?;
        mknod(path, kind, Mode::empty(), makedev(major, minor))?;
    }
    // Some clients leave the owner's fields blank, which Docker reads as root.
    let id = |field: io::Result<u64>| u32::try_from(field.unwrap_or(0)).map_err(io::Error::other);
    let (user, group) = match owner {
        Some(owner) => owner,
        None => (id(header.uid())?, id(header.gid())?),
    };
    lchown(path, Some(user), Some(group))?;
    if header.entry_type().is_symlink() || header.entry_type().is_hard_link() {
        return Ok(());
    }
    // A change of the owner clears set-user-ID and set-group-ID.
    fs::set_permissions(path, fs::Permissions::from_mode(header.mode()?))
}

fn special_kind(header: &Header) -> Option<SFlag> {
    let kind = header.entry_type();
    let kinds = [
        (kind.is_fifo(), SFlag::S_IFIFO),
        (kind.is_character_special(), SFlag::S_IFCHR),
        (kind.is_block_special(), SFlag::S_IFBLK),
    ];
    kinds
        .into_iter()
        .find_map(|(is_it, flag)| is_it.then_some(flag))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

    use tar::EntryType;

    use super::*;

    fn archive(entries: &[(&str, EntryType)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, kind) in entries {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o750);
            header.set_size(0);
            header.set_cksum();
            builder.append(&header, io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn into(directory: &Path, archive: Vec<u8>, keep_directories: bool) -> io::Result<()> {
        let own = (
            nix::unistd::getuid().as_raw(),
            nix::unistd::getgid().as_raw(),
        );
        unpack(
            io::Cursor::new(archive),
            directory,
            Some(own),
            keep_directories,
        )
    }

    #[test]
    fn directories_and_files_replace_each_other_only_if_that_is_allowed() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let first = [
            ("./", EntryType::Directory),
            ("/d/f", EntryType::Regular),
            ("p", EntryType::Fifo),
        ];
        into(directory, archive(&first), true).unwrap();
        assert!(
            directory
                .join("p")
                .metadata()
                .unwrap()
                .file_type()
                .is_fifo()
        );
        into(directory, archive(&[("d", EntryType::Directory)]), true).unwrap();
        assert!(directory.join("d/f").is_file(), "directories are merged");
        for (entry, text) in [
            (("d", EntryType::Regular), "cannot overwrite directory"),
            (
                ("p", EntryType::Directory),
                "cannot overwrite non-directory",
            ),
        ] {
            let error = into(directory, archive(&[entry]), true).unwrap_err();
            assert!(error.to_string().starts_with(text), "{error}");
            into(directory, archive(&[entry]), false).unwrap();
        }
        assert!(directory.join("d").is_file() && directory.join("p").is_dir());
    }

    #[test]
    #[ignore = "needs root"]
    fn an_entry_without_an_owner_belongs_to_root() {
        let directory = tempfile::tempdir().unwrap();
        let blank = io::Cursor::new(archive(&[("f", EntryType::Regular)]));
        unpack(blank, directory.path(), None, true).unwrap();
        assert_eq!(directory.path().join("f").metadata().unwrap().uid(), 0);
    }

    #[test]
    fn an_entry_outside_of_the_directory_and_a_file_as_the_directory_are_refused() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        into(directory, archive(&[("f", EntryType::Regular)]), true).unwrap();
        assert_eq!(
            directory.join("f").metadata().unwrap().mode() & 0o777,
            0o750
        );
        let kind = |directory: &Path, archive| into(directory, archive, true).unwrap_err().kind();
        let outside = archive(&[("../x", EntryType::Regular)]);
        assert_eq!(kind(directory, outside), io::ErrorKind::InvalidInput);
        assert_eq!(
            kind(&directory.join("f"), archive(&[])),
            io::ErrorKind::NotADirectory
        );
    }
}
