//! Unpacks a tar archive that a client sends, with Docker's rules for what is there already.

use std::fs;
use std::io::ErrorKind::{NotADirectory, NotFound, ResourceBusy};
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use swarm_executor_base::sys::mounts::is_mount_root;
use swarm_executor_base::sys::random::random;
use swarm_executor_base::sys::tar_reader::TarReader;
use tar::{Entry, EntryType, Header};

use super::attributes::{Attributes, apply_times};

/// `owner` replaces the user and the group of every entry.
pub(super) fn unpack(
    archive: impl Read,
    directory: &Path,
    owner: Option<(u32, u32)>,
    keep_directories: bool,
) -> io::Result<()> {
    if !directory.is_dir() {
        return Err(NotADirectory.into());
    }
    let directory = &directory.canonicalize()?;
    let mut archive = TarReader::new(archive);
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = destination(directory, &entry.path()?)?;
        let kind = entry.header().entry_type();
        if path == *directory || is_extension(kind) {
            continue;
        }
        let attributes = Attributes::of(&mut entry, owner)?;
        place(&mut entry, directory, &path, keep_directories)?;
        attributes.apply(&path)?;
        if kind.is_dir() {
            directories.push((path, attributes.times()));
        }
    }
    // Last, because each new file changes the time of its directory.
    for (path, times) in directories {
        match apply_times(&path, &times) {
            // A later entry has replaced a directory above it.
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => {}
            applied => applied?,
        }
    }
    Ok(())
}

/// Puts an entry at `path`. Its name and target are checked before the removal of what is there.
fn place(
    entry: &mut Entry<'_, impl Read>,
    directory: &Path,
    path: &Path,
    keep_directories: bool,
) -> io::Result<()> {
    check_inside(directory, path)?;
    let (header, target) = (entry.header(), link_target(entry)?);
    if let Some(target) = target.filter(|_| header.entry_type().is_hard_link()) {
        let source = destination(directory, &target)?;
        check_inside(directory, &source)?;
        return hard_link(&source, path, || make_room(path, header, keep_directories));
    }
    make_room(path, header, keep_directories)?;
    extract(entry, directory, path)
}

/// Whether an entry describes other entries, and is no file.
fn is_extension(kind: EntryType) -> bool {
    kind.is_pax_global_extensions()
        || kind.is_pax_local_extensions()
        || kind.is_gnu_longname()
        || kind.is_gnu_longlink()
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

/// Fails if a link above `path` leads out of `directory`, which must be canonical.
fn check_inside(directory: &Path, path: &Path) -> io::Result<()> {
    let mut above = path.ancestors().skip(1);
    let existing = above.find(|parent| parent.symlink_metadata().is_ok());
    let parent = existing.unwrap_or(directory).canonicalize()?;
    if parent.starts_with(directory) {
        return Ok(());
    }
    let text = format!(
        "cannot unpack \"{}\": a symbolic link leads out of \"{}\"; copy into \"{}\" instead",
        path.display(),
        directory.display(),
        parent.display()
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// `None` for an entry that is no link.
fn link_target(entry: &Entry<'_, impl Read>) -> io::Result<Option<PathBuf>> {
    let kind = entry.header().entry_type();
    if !kind.is_hard_link() && !kind.is_symlink() {
        return Ok(None);
    }
    let target = entry.link_name()?.unwrap_or_default();
    if target.as_os_str().is_empty() {
        let text = format!("the link \"{}\" has no target", entry.path()?.display());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(Some(target.into_owned()))
}

/// Links under a temporary name before it calls `clear`, because the source may be missing, on
/// another mount, or the very file that is replaced.
fn hard_link(source: &Path, path: &Path, clear: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_file_name(format!(".link-{:x}", u64::from_ne_bytes(random()?)));
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::hard_link(source, &temporary).map_err(|error| {
        let (path, source) = (path.display(), source.display());
        let text = format!("cannot link \"{path}\" to \"{source}\": {error}");
        io::Error::new(error.kind(), text)
    })?;
    let replaced = clear().and_then(|()| fs::rename(&temporary, path));
    if replaced.is_err() {
        fs::remove_file(&temporary)?;
    }
    replaced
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
        (true, false) => check_no_mounts(path).and_then(|()| fs::remove_dir_all(path)),
        (false, _) => match fs::remove_file(path) {
            Err(error) if error.kind() == ResourceBusy => Err(busy(path)),
            removed => removed,
        },
    }
}

/// Fails if the removal of a directory would empty a volume or a directory of the host.
fn check_no_mounts(directory: &Path) -> io::Result<()> {
    let mut waiting = vec![directory.to_owned()];
    while let Some(path) = waiting.pop() {
        // The container's `/proc` is not mounted for a copy.
        if path == Path::new("/proc") || is_mount_root(&path)? {
            return Err(busy(&path));
        }
        if fs::symlink_metadata(&path)?.is_dir() {
            for entry in fs::read_dir(&path)? {
                waiting.push(entry?.path());
            }
        }
    }
    Ok(())
}

fn busy(path: &Path) -> io::Error {
    let text = format!(
        "cannot replace the mount point {}: device or resource busy",
        path.display()
    );
    io::Error::new(ResourceBusy, text)
}

fn extract(entry: &mut Entry<'_, impl Read>, directory: &Path, path: &Path) -> io::Result<()> {
    entry.unpack_in(directory)?;
    let header = entry.header();
    // The library makes an empty file of a device or a FIFO.
    if let Some(kind) = special_kind(header) {
        let numbers = [header.device_major(), header.device_minor()];
        let [major, minor] = numbers.map(|number| number.ok().flatten().unwrap_or(0).into());
        fs::remove_file(path)?;
        mknod(path, kind, Mode::empty(), makedev(major, minor))?;
    }
    Ok(())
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
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, symlink};

    use super::*;
    use crate::archive::pack::{Mounts, pack};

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
        assert_eq!(kind(&directory.join("f"), archive(&[])), NotADirectory);
    }

    fn link(name: &str, kind: EntryType, target: &str) -> Vec<u8> {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_link_name_literal(target).unwrap();
        header.set_mode(0o640);
        header.set_size(0);
        let mut builder = tar::Builder::new(Vec::new());
        builder.append_data(&mut header, name, io::empty()).unwrap();
        builder.into_inner().unwrap()
    }

    #[test]
    fn a_refused_entry_leaves_the_file_that_it_was_to_replace() {
        let top = tempfile::tempdir().unwrap();
        let [app, data] = ["app", "data"].map(|name| top.path().join(name));
        for directory in [&app, &data] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join("file"), "old").unwrap();
        }
        symlink(&data, app.join("conf")).unwrap();
        for refused in [
            archive(&[("conf/file", EntryType::Regular)]),
            archive(&[("conf/new/file", EntryType::Regular)]),
            link("file", EntryType::Link, "missing"),
            link("file", EntryType::Link, "conf/file"),
            link("file", EntryType::Link, "../data/file"),
            link("file", EntryType::Symlink, ""),
        ] {
            into(&app, refused, false).unwrap_err();
            for (directory, count) in [(&app, 2), (&data, 1)] {
                assert_eq!(fs::read(directory.join("file")).unwrap(), b"old");
                assert_eq!(fs::read_dir(directory).unwrap().count(), count);
            }
        }
    }

    #[test]
    fn a_hard_link_may_name_itself_or_an_absolute_path_in_the_archive() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        fs::write(directory.join("file"), "old").unwrap();
        fs::write(directory.join("other"), "replaced").unwrap();
        for (name, target) in [("file", "file"), ("other", "/file"), ("new/one", "./file")] {
            into(directory, link(name, EntryType::Link, target), true).unwrap();
            assert_eq!(fs::read(directory.join(name)).unwrap(), b"old");
        }
        assert_eq!(directory.join("file").metadata().unwrap().nlink(), 3);
    }

    /// Version 2 of `security.capability`, with `CAP_NET_RAW`.
    const CAPABILITY: [u8; 20] = [1, 0, 0, 2, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

    fn with_attributes() -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        let file: [(&str, &[u8]); 3] = [
            ("SCHILY.xattr.security.capability", &CAPABILITY),
            ("SCHILY.xattr.com.apple.quarantine", b"x"),
            ("mtime", b"1000.25"),
        ];
        for (name, kind, link, records) in [
            (
                "d",
                EntryType::Directory,
                "",
                &[("SCHILY.xattr.trusted.a", &b"b"[..])][..],
            ),
            ("d/file", EntryType::Regular, "", &file),
            ("d/hard", EntryType::Link, "d/file", &file),
            ("d/pipe", EntryType::Fifo, "", &[]),
            ("d/soft", EntryType::Symlink, "file", &[]),
        ] {
            let mut header = Header::new_ustar();
            header.set_entry_type(kind);
            header.set_link_name_literal(link).unwrap();
            header.set_mode(0o6750);
            header.set_uid(7);
            header.set_gid(8);
            header.set_mtime(0);
            header.set_size(0);
            builder
                .append_pax_extensions(records.iter().copied())
                .unwrap();
            builder.append_data(&mut header, name, io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn owners_modes_times_and_extended_attributes_are_kept_as_by_dockerd() {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let facts = |top: &Path, name: &str, attribute: &str| {
            let (path, mut value) = (top.join(name), [0; 64]);
            let it = fs::symlink_metadata(&path).unwrap();
            let length = rustix::fs::lgetxattr(&path, attribute, &mut value).unwrap_or(0);
            let (owner, time) = ((it.uid(), it.gid()), (it.mtime(), it.mtime_nsec()));
            (owner, it.mode() & 0o7777, time, value[..length].to_vec())
        };
        unpack(&with_attributes()[..], first.path(), None, true).unwrap();
        for (name, attribute, mode, time, value) in [
            ("d", "trusted.a", 0o6750, (0, 0), &b"b"[..]),
            (
                "d/file",
                "security.capability",
                0o6750,
                (1000, 250_000_000),
                &CAPABILITY,
            ),
            ("d/pipe", "trusted.a", 0o6750, (0, 0), b""),
            ("d/soft", "trusted.a", 0o777, (0, 0), b""),
        ] {
            let expected = ((7, 8), mode, time, value.to_vec());
            assert_eq!(facts(first.path(), name, attribute), expected, "{name}");
        }
        // On the way out, dockerd keeps capabilities and whole seconds.
        let mut packed = Vec::new();
        pack(first.path(), Path::new(""), Mounts::Included, &mut packed).unwrap();
        unpack(&packed[..], second.path(), None, true).unwrap();
        let expected = ((7, 8), 0o6750, (1000, 0), CAPABILITY.to_vec());
        assert_eq!(
            facts(second.path(), "d/file", "security.capability"),
            expected
        );
        assert_eq!(second.path().join("d/hard").metadata().unwrap().nlink(), 2);
    }
}
