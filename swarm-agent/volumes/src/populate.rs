//! Fills an existing, empty volume from an image. Containers may have the volume already, and other
//! nodes too if it is a share, so its directory cannot be replaced as a whole.
//!
//! 1. The content is copied into `.swarm-copy-NUMBER`, in the volume.
//! 2. That is renamed to `.swarm-copy`, which only one node can do.
//! 3. Its entries move up into the volume. They replace nothing.
//!
//! After a crash, the next container repeats step 1 or finishes step 3.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use rustix::fs::RenameFlags;
use rustix::io::Errno;
use swarm_executor_base::sys::blocking::sync_tree;
use swarm_executor_base::sys::dir_tree::{self, descriptor_path, subdirectory};

use super::copy::{copy_attributes, copy_tree};

const COMPLETE: &str = ".swarm-copy";
/// The copy, inside either directory.
const CONTENT: &str = "content";

/// Copies `source` into `volume` if that is empty. `number` differs between nodes, and the caller
/// excludes other calls on this node.
pub(super) fn fill(volume: &File, source: Option<&File>, number: u64) -> io::Result<()> {
    let partial = format!("{COMPLETE}-{number}");
    remove(volume, &partial)?;
    publish(volume)?;
    let Some(source) = source else { return Ok(()) };
    if !is_empty(volume)? {
        return Ok(());
    }
    let filled = if is_empty(source)? {
        copy_attributes(source, &source.metadata()?, volume)
    } else {
        let staged = stage(volume, source, &partial);
        remove(volume, &partial)?;
        staged.and_then(|()| publish(volume))
    };
    match filled {
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(()),
        filled => filled,
    }
}

/// Whether a directory has nothing but copies that are in progress.
pub(super) fn is_empty(directory: &File) -> io::Result<bool> {
    for entry in fs::read_dir(descriptor_path(directory))? {
        if !entry?
            .file_name()
            .as_encoded_bytes()
            .starts_with(COMPLETE.as_bytes())
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Steps 1 and 2.
fn stage(volume: &File, source: &File, partial: &str) -> io::Result<()> {
    let top = descriptor_path(volume);
    fs::DirBuilder::new()
        .mode(0o700)
        .create(top.join(partial))?;
    let staging = subdirectory(volume, partial.as_ref())?;
    fs::create_dir(descriptor_path(&staging).join(CONTENT))?;
    copy_tree(source, &subdirectory(&staging, CONTENT.as_ref())?)?;
    sync_tree(&top)?;
    if !is_empty(volume)? {
        return Ok(());
    }
    match rustix::fs::renameat(volume, partial, volume, COMPLETE) {
        // Another node was faster.
        Ok(()) | Err(Errno::NOTEMPTY | Errno::EXIST) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Step 3, if there is a complete copy. Another node may do the same at the same time.
fn publish(volume: &File) -> io::Result<()> {
    let Some(complete) = directory(volume, COMPLETE)? else {
        return Ok(());
    };
    let moved = subdirectory(&complete, CONTENT.as_ref()).and_then(|content| {
        let attributes = content.metadata()?;
        for entry in fs::read_dir(descriptor_path(&content))? {
            move_up(&content, &entry?.file_name(), volume)?;
        }
        sync_tree(&descriptor_path(volume))?;
        copy_attributes(&content, &attributes, volume)
    });
    unless_gone(moved)?;
    let modified = volume.metadata()?.modified()?;
    remove(volume, COMPLETE)?;
    // Not every file system lets us set it.
    drop(volume.set_modified(modified));
    Ok(())
}

fn move_up(content: &File, name: &OsStr, volume: &File) -> io::Result<()> {
    let moved = match rustix::fs::renameat_with(content, name, volume, name, RenameFlags::NOREPLACE)
    {
        // NFS does not have this flag.
        Err(Errno::INVAL)
            if descriptor_path(volume)
                .join(name)
                .symlink_metadata()
                .is_ok() =>
        {
            Ok(())
        }
        Err(Errno::INVAL) => rustix::fs::renameat(content, name, volume, name),
        Err(Errno::EXIST) => Ok(()),
        moved => moved,
    };
    unless_gone(moved.map_err(io::Error::from))
}

/// `None` if there is nothing of this name that the agent can have made.
fn directory(volume: &File, name: &str) -> io::Result<Option<File>> {
    match subdirectory(volume, Path::new(name)) {
        Ok(found) => Ok(Some(found)),
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => Ok(None),
            _ => Err(error),
        },
    }
}

fn remove(volume: &File, name: &str) -> io::Result<()> {
    let Some(found) = directory(volume, name)? else {
        return Ok(());
    };
    let emptied = dir_tree::empty(&found);
    unless_gone(emptied.and_then(|()| fs::remove_dir(descriptor_path(volume).join(name))))
}

fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    use io::ErrorKind::{NotFound, StaleNetworkFileHandle};
    match result {
        Err(error) if matches!(error.kind(), NotFound | StaleNetworkFileHandle) => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, chown, symlink};

    use super::*;

    fn with_files(files: &[(&str, &str)]) -> tempfile::TempDir {
        let top = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = top.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        top
    }

    /// `name=text` of each entry.
    fn listing(top: &Path) -> String {
        let mut entries: Vec<String> = fs::read_dir(top)
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                let text = fs::read_to_string(entry.path()).unwrap_or_default();
                format!("{}={text}", entry.file_name().display())
            })
            .collect();
        entries.sort();
        entries.join(" ")
    }

    #[test]
    fn an_empty_volume_is_filled_and_an_interrupted_copy_loses_nothing() {
        let image = with_files(&[("a", "new"), ("b", "new")]);
        for (present, expected) in [
            (&[][..], "a=new b=new"),
            (&[("a", "own")], "a=own"),
            (&[(".swarm-copy-1/content/a", "torn")], "a=new b=new"),
            (
                &[("a", "old"), (".swarm-copy/content/b", "old")],
                "a=old b=old",
            ),
            (&[("a", "own"), (".swarm-copy/content/a", "old")], "a=own"),
            (
                &[(".swarm-copy-2/content/a", "another node's")],
                ".swarm-copy-2= a=new b=new",
            ),
        ] {
            let volume = with_files(present);
            let source = File::open(&image).unwrap();
            fill(&File::open(&volume).unwrap(), Some(&source), 1).unwrap();
            assert_eq!(listing(volume.path()), expected, "{present:?}");
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn the_volume_gets_the_owner_of_the_images_directory() {
        for files in [&[][..], &[("a", "")]] {
            let (image, volume) = (with_files(files), with_files(&[]));
            chown(&image, Some(472), Some(7)).unwrap();
            let (source, filled) = (File::open(&image).unwrap(), File::open(&volume).unwrap());
            fill(&filled, Some(&source), 1).unwrap();
            let facts = |file: &File| {
                file.metadata()
                    .map(|it| (it.uid(), it.mtime_nsec()))
                    .unwrap()
            };
            assert_eq!(facts(&filled), facts(&source));
        }
    }

    #[test]
    fn links_with_the_names_of_copies_are_not_followed() {
        let (host, volume) = (with_files(&[("content/a", "kept")]), with_files(&[]));
        for name in [".swarm-copy", ".swarm-copy-1"] {
            symlink(&host, volume.path().join(name)).unwrap();
        }
        fill(&File::open(&volume).unwrap(), None, 1).unwrap();
        assert_eq!(listing(&host.path().join("content")), "a=kept");
    }
}
