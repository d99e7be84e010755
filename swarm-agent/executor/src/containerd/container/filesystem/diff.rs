//! What a container has changed in the files of its image: the upper directory of its overlay file
//! system.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use swarm_executor_base::sys::dir_tree::{descriptor_path, subdirectory};

use crate::Error;
use crate::archive::layer::{is_opaque, is_whiteout};
use crate::containerd::container::rootfs::init_files;
use crate::containerd::container::rootfs::overlay::Overlay;
use crate::containerd::{Engine, joined};
use crate::executor::{Change, ChangeKind};
use crate::spec::ContainerId;

impl Engine {
    pub(crate) async fn changes(&self, id: &ContainerId) -> Result<Vec<Change>, Error> {
        // Says which container is missing.
        self.containers.record(id).await?;
        let mounts = self.containers.snapshot_mounts(id).await?;
        let Some(Overlay { upper, lower }) = Overlay::of(&mounts) else {
            return Err(Error::BadResponse {
                call: "snapshot mounts",
                reason: "changes can be listed only with the overlayfs snapshotter".to_owned(),
            });
        };
        joined(tokio::task::spawn_blocking(move || {
            let changes = changes(&upper, &lower);
            changes.map_err(Error::file("read the changes in", upper))
        }))
        .await
    }
}

/// Compares the upper directory with what lies below it. The container may change it meanwhile, so
/// no link is followed, and what has disappeared is left out.
fn changes(upper: &Path, lower: &[PathBuf]) -> io::Result<Vec<Change>> {
    let top = File::open(upper)?;
    let mut changes = Vec::new();
    let mut directories = vec![(PathBuf::from("."), false)];
    while let Some((directory, is_below_opaque)) = directories.pop() {
        let Some(opened) = unless_gone(subdirectory(&top, &directory))? else {
            continue;
        };
        // A directory that was removed and made again hides the image's entries without whiteouts.
        let hides = is_below_opaque || is_opaque(&descriptor_path(&opened).join("."));
        let mut hidden = if hides {
            names(lower, &directory)
        } else {
            BTreeSet::new()
        };
        for entry in fs::read_dir(descriptor_path(&opened))? {
            let entry = entry?;
            hidden.remove(&entry.file_name());
            let path = directory.join(entry.file_name());
            let Some(metadata) = unless_gone(entry.metadata())? else {
                continue;
            };
            let kind = if is_whiteout(&metadata) {
                ChangeKind::Deleted
            } else if exists(lower, &path) {
                ChangeKind::Modified
            } else {
                ChangeKind::Added
            };
            if metadata.is_dir() {
                directories.push((path.clone(), hides));
            }
            changes.push(change(&path, kind));
        }
        let hidden = hidden.iter().map(|name| directory.join(name));
        let deleted = hidden.filter(|path| exists(lower, path));
        changes.extend(deleted.map(|path| change(&path, ChangeKind::Deleted)));
    }
    // The init layer is no change, and neither is a directory that has nothing else.
    let others = changes.iter().filter(|it| !init_files::has(&it.path));
    let parents: BTreeSet<_> = others
        .filter_map(|it| it.path.parent())
        .map(Path::to_owned)
        .collect();
    changes.retain(|change| !init_files::has(&change.path) || parents.contains(&change.path));
    changes.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(changes)
}

fn change(path: &Path, kind: ChangeKind) -> Change {
    let path = Path::new("/").join(path.strip_prefix(".").unwrap_or(path));
    Change { path, kind }
}

/// The entries of a directory in any layer. No link is followed.
fn names(layers: &[PathBuf], directory: &Path) -> BTreeSet<OsString> {
    let list = |layer| {
        fs::read_dir(descriptor_path(&subdirectory(
            &File::open(layer)?,
            directory,
        )?))
    };
    let entries = layers.iter().flat_map(list).flatten().flatten();
    entries.map(|entry| entry.file_name()).collect()
}

/// `None` if the entry was removed after its listing, or a file or a link has replaced a directory.
fn unless_gone<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    found.map(Some).or_else(|error| {
        let errno = Errno::from_io_error(&error);
        let is_gone = matches!(errno, Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP));
        if is_gone { Ok(None) } else { Err(error) }
    })
}

/// Whether the image has the file. The highest layer that knows it decides.
fn exists(layers: &[PathBuf], path: &Path) -> bool {
    let mut found = layers
        .iter()
        .filter_map(|layer| fs::symlink_metadata(layer.join(path)).ok());
    found.next().is_some_and(|metadata| !is_whiteout(&metadata))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn changes_are_listed_while_the_container_removes_and_replaces_directories() {
        let directory = tempfile::tempdir().unwrap();
        let upper = directory.path();
        fs::write(upper.join("stays"), "").unwrap();
        let paths: Vec<_> = (0..50).map(|it| upper.join(it.to_string())).collect();
        let container = || {
            for path in paths.iter().cycle().take(40 * paths.len()) {
                if path.is_symlink() {
                    fs::remove_file(path).unwrap();
                } else if path.exists() {
                    fs::remove_dir(path).unwrap();
                    symlink("/", path).unwrap();
                } else {
                    fs::create_dir(path).unwrap();
                }
            }
        };
        std::thread::scope(|scope| {
            let container = scope.spawn(container);
            while !container.is_finished() {
                let listed = changes(upper, &[]).unwrap();
                assert!(listed.iter().any(|it| it.path == Path::new("/stays")));
                assert!(listed.iter().all(|it| it.path.components().count() == 2));
            }
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn the_entries_of_a_directory_that_was_made_again_are_deleted() {
        let top = tempfile::tempdir().unwrap();
        for path in ["lower/var/www", "lower/var/log/old", "upper/var/log"] {
            fs::create_dir_all(top.path().join(path)).unwrap();
        }
        let (upper, flags) = (top.path().join("upper"), rustix::fs::XattrFlags::empty());
        rustix::fs::setxattr(upper.join("var"), "trusted.overlay.opaque", b"y", flags).unwrap();
        let expected = [
            ("var", ChangeKind::Modified),
            ("var/log", ChangeKind::Modified),
            ("var/log/old", ChangeKind::Deleted),
            ("var/www", ChangeKind::Deleted),
        ];
        let listed = changes(&upper, &[top.path().join("lower")]).unwrap();
        assert_eq!(
            listed,
            expected.map(|(path, kind)| change(Path::new(path), kind))
        );
    }
}
