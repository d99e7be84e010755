//! The files of Docker's init layer that are not mounts: `/.dockerenv`, by which applications
//! recognise a container, and `/etc/mtab`.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::Path;

use containerd_client::types::Mount;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};

use super::Mounted;
use crate::{Error, Timestamp};

/// Adds the files to a new snapshot that is not mounted. Equal calls make equal files, so a commit
/// can leave them out. `scratch` is a directory that does not exist.
pub(crate) fn add(snapshot: &[Mount], scratch: &Path, created_at: Timestamp) -> Result<(), Error> {
    let option = |name: &str| {
        let mut options = snapshot.iter().flat_map(|mount| &mount.options);
        options.find_map(|option| option.strip_prefix(name))
    };
    let etc = |root: &Path| fs::symlink_metadata(root.join("etc")).ok();
    let failed = |root| Error::file("create /.dockerenv and /etc/mtab in", root);
    // Unmounting a writable overlay would sync the whole file system of the snapshots.
    if let (Some(upper), Some(lower)) = (option("upperdir="), option("lowerdir=")) {
        let of_image = lower.split(':').map(Path::new).find_map(etc);
        let upper = Path::new(upper);
        return write(upper, of_image, created_at).map_err(failed(upper));
    }
    let _mounted = Mounted::writable(snapshot, scratch)?;
    write(scratch, etc(scratch), created_at).map_err(failed(scratch))
}

/// `etc` is what the image has at `/etc`. No link of the image is followed.
fn write(root: &Path, etc: Option<Metadata>, created_at: Timestamp) -> io::Result<()> {
    replace(&root.join(".dockerenv"), created_at, |path| {
        File::create_new(path)?.set_permissions(Permissions::from_mode(0o755))
    })?;
    if etc.as_ref().is_some_and(|etc| !etc.is_dir()) {
        return Ok(());
    }
    let directory = root.join("etc");
    if !directory.exists() {
        // The upper directory decides what the container sees of owner and mode.
        let (user, group, mode) = etc.map_or((0, 0, 0o755), |it| (it.uid(), it.gid(), it.mode()));
        fs::create_dir(&directory)?;
        lchown(&directory, Some(user), Some(group))?;
        fs::set_permissions(&directory, Permissions::from_mode(mode))?;
    }
    replace(&directory.join("mtab"), created_at, |path| {
        symlink("/proc/mounts", path)
    })
}

fn replace(
    path: &Path,
    modified: Timestamp,
    make: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    match swarm_disk::remove(path) {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => return Ok(()),
        removed => removed?,
    }
    make(path)?;
    let time = Timespec {
        tv_sec: (modified.0 / 1_000_000_000).cast_signed(),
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
        let top = tempfile::tempdir().unwrap();
        let [root, host] = ["root", "host"].map(|name| top.path().join(name));
        for directory in [&root, &host] {
            fs::create_dir(directory).unwrap();
        }
        symlink(host.join("file"), root.join(".dockerenv")).unwrap();
        symlink(&host, root.join("etc")).unwrap();
        let etc = fs::symlink_metadata(root.join("etc")).ok();
        write(&root, etc, Timestamp(0)).unwrap();
        assert!(root.join(".dockerenv").is_file());
        assert_eq!(fs::read_dir(host).unwrap().count(), 0);
    }
}
