//! Docker's init layer: `/.dockerenv`, by which applications recognise a container, `/etc/mtab`, and
//! the mount points of the runtime. They replace the image's links, which would otherwise decide
//! where `/dev` or `/etc/resolv.conf` is mounted.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use containerd_client::types::Mount;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};

use super::Mounted;
use super::overlay::Overlay;
use crate::archive::layer::is_opaque;
use crate::{Error, Timestamp};

#[derive(Clone, Copy, Debug)]
enum Kind {
    Directory,
    File,
    Link(&'static str),
}

/// A directory comes before its entries.
const ENTRIES: [(&str, Kind); 12] = [
    (".dockerenv", Kind::File),
    ("dev", Kind::Directory),
    ("dev/console", Kind::File),
    ("dev/pts", Kind::Directory),
    ("dev/shm", Kind::Directory),
    ("etc", Kind::Directory),
    ("etc/hostname", Kind::File),
    ("etc/hosts", Kind::File),
    ("etc/mtab", Kind::Link("/proc/mounts")),
    ("etc/resolv.conf", Kind::File),
    ("proc", Kind::Directory),
    ("sys", Kind::Directory),
];

/// The user, the group and the mode of an entry that the image lacks.
const DEFAULT_ACCESS: (u32, u32, u32) = (0, 0, 0o755);

/// Whether an absolute path is an entry of the init layer.
pub(crate) fn has(path: &Path) -> bool {
    let mut names = ENTRIES.iter().map(|(name, _)| Path::new(name));
    path.strip_prefix("/")
        .is_ok_and(|path| names.any(|name| name == path))
}

/// Adds the files to a new snapshot that is not mounted. Equal calls make equal files, so a commit
/// can leave them out. `scratch` is a directory that does not exist.
pub(crate) fn add(snapshot: &[Mount], scratch: &Path, created_at: Timestamp) -> Result<(), Error> {
    let failed = |root: &Path| Error::file("create the init layer in", root.to_owned());
    // Unmounting a writable overlay would sync the whole file system of the snapshots.
    if let Some(Overlay { upper, lower }) = Overlay::of(snapshot) {
        return write(&upper, &lower, created_at).map_err(failed(&upper));
    }
    let _mounted = Mounted::writable(snapshot, scratch)?;
    write(scratch, &[scratch.to_owned()], created_at).map_err(failed(scratch))
}

/// The entries that are still as [`add`] has made them, by their relative paths.
pub(crate) fn untouched(overlay: &Overlay, created_at: Timestamp) -> BTreeSet<PathBuf> {
    let mut untouched = BTreeSet::new();
    for (name, kind) in ENTRIES.into_iter().rev() {
        let path = overlay.upper.join(name);
        let Ok(found) = fs::symlink_metadata(&path) else {
            continue;
        };
        let access = (found.uid(), found.gid(), found.mode() & 0o7777);
        let is_untouched = match kind {
            Kind::File => {
                found.is_file()
                    && (found.len(), found.mtime()) == (0, seconds(created_at))
                    && access == DEFAULT_ACCESS
            }
            Kind::Link(target) => fs::read_link(&path).is_ok_and(|it| it == Path::new(target)),
            Kind::Directory => {
                let is_known = |entry: io::Result<DirEntry>| {
                    entry.is_ok_and(|it| untouched.contains(&Path::new(name).join(it.file_name())))
                };
                found.is_dir()
                    && !is_opaque(&path)
                    && access == access_of(in_image(&overlay.lower, name).filter(Metadata::is_dir))
                    && fs::read_dir(&path).is_ok_and(|mut entries| entries.all(is_known))
            }
        };
        if is_untouched {
            untouched.insert(PathBuf::from(name));
        }
    }
    untouched
}

/// The user, the group and the mode that a directory gets.
fn access_of(in_image: Option<Metadata>) -> (u32, u32, u32) {
    in_image.map_or(DEFAULT_ACCESS, |it| {
        (it.uid(), it.gid(), it.mode() & 0o7777)
    })
}

const fn seconds(time: Timestamp) -> i64 {
    (time.0 / 1_000_000_000).cast_signed()
}

/// `layers` are the image's, the highest first. A directory of the image always stays.
fn write(root: &Path, layers: &[PathBuf], created_at: Timestamp) -> io::Result<()> {
    for (name, kind) in ENTRIES {
        let path = root.join(name);
        match (in_image(layers, name).filter(Metadata::is_dir), kind) {
            (directory, Kind::Directory) => make_directory(&path, directory)?,
            (Some(_), Kind::File | Kind::Link(_)) => {}
            (None, Kind::File) => replace(&path, created_at, |path| {
                File::create_new(path)?.set_permissions(Permissions::from_mode(0o755))
            })?,
            (None, Kind::Link(target)) => replace(&path, created_at, |path| symlink(target, path))?,
        }
    }
    Ok(())
}

/// Looks an entry up without following a link, also in the place of its directory.
fn in_image(layers: &[PathBuf], name: &str) -> Option<Metadata> {
    let parent = Path::new(name).parent()?;
    for layer in layers {
        // `components` drops the slash at the end, which would follow a link.
        match fs::symlink_metadata(layer.join(parent).components().as_path()) {
            Ok(directory) if !directory.is_dir() => return None,
            Ok(_) | Err(_) => {}
        }
        if let Ok(found) = fs::symlink_metadata(layer.join(name)) {
            return Some(found);
        }
    }
    None
}

/// The upper directory decides what the container sees of owner and mode, so it gets the image's.
fn make_directory(path: &Path, of_image: Option<Metadata>) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok_and(|it| it.is_dir()) {
        return Ok(());
    }
    swarm_disk::remove(path)?;
    let (user, group, mode) = access_of(of_image);
    fs::create_dir(path)?;
    if (user, group) != (0, 0) {
        lchown(path, Some(user), Some(group))?;
    }
    fs::set_permissions(path, Permissions::from_mode(mode))
}

fn replace(
    path: &Path,
    modified: Timestamp,
    make: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    swarm_disk::remove(path)?;
    make(path)?;
    let time = Timespec {
        tv_sec: seconds(modified),
        tv_nsec: 0,
    };
    let times = Timestamps {
        last_access: time,
        last_modification: time,
    };
    Ok(rustix::fs::utimensat(
        CWD,
        path,
        &times,
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_the_image_are_replaced_or_left_and_never_followed() {
        for is_overlay in [false, true] {
            let top = tempfile::tempdir().unwrap();
            let [image, upper, host] = ["image", "upper", "host"].map(|it| top.path().join(it));
            for directory in [&image.join("etc/hosts"), &upper, &host.join("console")] {
                fs::create_dir_all(directory).unwrap();
            }
            for link in [".dockerenv", "dev", "proc", "etc/resolv.conf", "etc/other"] {
                symlink(&host, image.join(link)).unwrap();
            }
            let root = if is_overlay { &upper } else { &image };
            write(root, std::slice::from_ref(&image), Timestamp(0)).unwrap();
            let kind = |name| fs::symlink_metadata(root.join(name)).unwrap().file_type();
            for name in [".dockerenv", "dev/console", "etc/resolv.conf"] {
                assert!(kind(name).is_file(), "{name}");
            }
            for name in ["dev", "dev/pts", "dev/shm", "proc", "sys"] {
                assert!(kind(name).is_dir(), "{name}");
            }
            assert!(!root.join("etc/hosts").is_file(), "a directory stays");
            assert!(image.join("etc/other").is_symlink());
            assert_eq!(fs::read_dir(host).unwrap().count(), 1);
        }
    }
}
