//! Recognises, protects and removes mounts.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::{io, ptr};

use nix::errno::Errno;
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

/// Whether something is mounted at `path`. Needs no `/proc`, and follows no link at the end.
pub fn is_mount_root(path: &Path) -> io::Result<bool> {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty())?;
    Ok(found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Makes the mount at `path` and all below it read-only (mount_setattr(2), Linux 5.12).
pub fn make_tree_read_only(path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_RDONLY,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };
    #[expect(unsafe_code, reason = "neither nix nor rustix has this call")]
    // SAFETY: the kernel only reads the string and the structure, whose size it is given, and both
    // outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            path.as_ptr(),
            libc::AT_RECURSIVE,
            ptr::from_ref(&attributes),
            size_of::<libc::mount_attr>(),
        )
    };
    Errno::result(result)?;
    Ok(())
}

/// Unmounts `path`, lazily if it is busy. Succeeds as well if nothing is mounted there.
pub fn unmount(path: &Path) -> io::Result<()> {
    let unmounted = match umount2(path, MntFlags::UMOUNT_NOFOLLOW) {
        Err(Errno::EBUSY) => {
            // Mounts below a bind mount are peers of the host's own, which would be unmounted with
            // them (mount_namespaces(7)).
            let none = None::<&str>;
            mount(none, path, none, MsFlags::MS_SLAVE | MsFlags::MS_REC, none)?;
            umount2(path, MntFlags::UMOUNT_NOFOLLOW | MntFlags::MNT_DETACH)
        }
        unmounted => unmounted,
    };
    match unmounted {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::fs;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    /// Gives the test's thread a mount namespace that ends with it.
    pub(crate) fn isolate() {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        change(Path::new("/"), MsFlags::MS_PRIVATE);
    }

    fn change(path: &Path, propagation: MsFlags) {
        let none = None::<&str>;
        mount(none, path, none, propagation | MsFlags::MS_REC, none).unwrap();
    }

    pub(crate) fn bind(source: &Path, target: &Path) {
        let (none, flags) = (None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC);
        mount(Some(source), target, none, flags, none).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn unmounting_a_recursive_bind_leaves_the_mounts_below_its_source() {
        isolate();
        let top = tempfile::tempdir().unwrap();
        let [source, disk, target] = ["a", "a/disk", "b"].map(|name| top.path().join(name));
        for directory in [&disk, &target] {
            fs::create_dir_all(directory).unwrap();
        }
        bind(&source, &source);
        bind(&disk, &disk);
        change(&source, MsFlags::MS_SHARED);
        bind(&source, &target);
        unmount(&target).unwrap();
        let mounted = [&target, &disk].map(|path| is_mount_root(path).unwrap());
        assert_eq!(mounted, [false, true]);
        unmount(&source).unwrap();
    }
}
