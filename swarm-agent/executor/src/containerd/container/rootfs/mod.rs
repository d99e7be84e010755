//! Reads from a container's root file system: the image's account files, and the content that a new
//! volume starts with.
//!
//! Whoever made the image, or controls the container, decides what is in there. So every path is
//! resolved as the container itself would see it (a link to `/etc/shadow` leads to the image's own
//! file, never to the host's), nothing but regular files is opened, and what is copied goes where
//! no container can reach it yet.

pub(super) mod command;
pub(super) mod init_files;
pub(crate) mod overlay;
pub(super) mod snapshot_mount;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use containerd_client::types;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MntFlags, umount2};
use swarm_executor_base::sys::dir_tree::descriptor_path;

use self::snapshot_mount::{mount, read_only};
use crate::Error;
use crate::oci::user::Accounts;

/// Longest account file that is read: some fifteen thousand accounts.
const MAX_ACCOUNTS_BYTES: u64 = 1 << 20;
/// `RESOLVE_IN_ROOT` fails with EAGAIN if a `..` coincides with any rename or mount on the host.
const MAX_LOOKUPS: usize = 1024;

/// The root directory of a container or an image.
pub(crate) struct Root(File);

impl Root {
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        let root = File::open(path).map_err(Error::file("open", path))?;
        Ok(Self(root))
    }

    /// The account files, empty where there are none.
    pub(crate) fn accounts(&self) -> Result<Accounts, Error> {
        let read = |path: &str| {
            self.small_file(path)
                .map_err(Error::file("read the container's", path))
        };
        Ok(Accounts {
            passwd: read("/etc/passwd")?,
            group: read("/etc/group")?,
        })
    }

    fn small_file(&self, path: &str) -> io::Result<String> {
        // O_PATH only finds the file: opening a named pipe would wait for a writer, and opening a
        // device may have effects.
        let Some(found) = self.find(path, OFlag::O_PATH)? else {
            return Ok(String::new());
        };
        let found = File::from(found);
        if !found.metadata()?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        // O_NONBLOCK: a process that holds a lease on the file would keep us waiting.
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(OFlag::O_NONBLOCK.bits())
            .open(descriptor_path(&found))?;
        let mut bytes = Vec::new();
        file.take(MAX_ACCOUNTS_BYTES + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > MAX_ACCOUNTS_BYTES {
            let reason = format!("longer than {MAX_ACCOUNTS_BYTES} bytes");
            return Err(io::Error::other(reason));
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Finds a file or directory without opening it. Links lead to places below this root only.
    pub(crate) fn subpath(&self, path: &str) -> Result<File, Error> {
        let missing = || io::Error::from(io::ErrorKind::NotFound);
        let found = self.find(path, OFlag::O_PATH);
        let found = found.and_then(|found| found.ok_or_else(missing));
        let found = found.map_err(Error::file("find in the volume", path))?;
        Ok(File::from(found))
    }

    /// Opens what is at `path` for the container; `None` if nothing is.
    fn find(&self, path: &str, flags: OFlag) -> io::Result<Option<OwnedFd>> {
        let how = OpenHow::new()
            .flags(flags | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        let mut lookups = (0..MAX_LOOKUPS).map(|_| openat2(&self.0, path, how));
        let settled = lookups.find(|found| !matches!(found, Err(Errno::EAGAIN)));
        match settled.unwrap_or(Err(Errno::EAGAIN)) {
            Ok(found) => Ok(Some(found)),
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Opens a directory; `None` if there is none at this path.
    pub(crate) fn directory(&self, path: &str) -> io::Result<Option<File>> {
        let found = self.find(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        Ok(found.map(File::from))
    }
}

/// A mounted root file system; gone when dropped.
pub(crate) struct Mounted {
    path: PathBuf,
}

impl Mounted {
    /// Mounts it read-only on `path`, a directory that does not exist.
    pub(crate) fn new(mounts: &[types::Mount], path: &Path) -> Result<Self, Error> {
        Self::writable(&mounts.iter().map(read_only).collect::<Vec<_>>(), path)
    }

    /// Mounts it with the snapshotter's own options.
    pub(crate) fn writable(mounts: &[types::Mount], path: &Path) -> Result<Self, Error> {
        fs::create_dir_all(path).map_err(Error::file("create", path))?;
        let mounted = Self {
            path: path.to_owned(),
        };
        for entry in mounts {
            mount(entry, path).map_err(Error::file("mount image on", path))?;
        }
        Ok(mounted)
    }

    pub(crate) fn root(&self) -> Result<Root, Error> {
        Root::open(&self.path)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Fails when nothing was mounted. What is still in use goes with its last user.
        if let Err(errno) = umount2(&self.path, MntFlags::MNT_DETACH) {
            tracing::debug!(path = %self.path.display(), %errno, "nothing to unmount");
        }
        if let Err(error) = fs::remove_dir(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a mount point");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::sys::stat::Mode;
    use nix::unistd::mkfifo;

    use super::*;

    /// A root with an empty `/etc`, and a file beside it that stands for one of the host.
    fn root() -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("root");
        fs::create_dir_all(root.join("etc")).unwrap();
        fs::write(directory.path().join("secret"), "of the host").unwrap();
        (directory, root)
    }

    #[test]
    fn account_files_are_read_within_the_image() {
        let (directory, root) = root();
        let accounts = || Root::open(&root).unwrap().accounts();
        assert_eq!(accounts().unwrap(), Accounts::default());
        fs::create_dir(root.join("store")).unwrap();
        fs::write(root.join("store/passwd"), "of the image").unwrap();
        symlink("/store/passwd", root.join("etc/passwd")).unwrap();
        for outside in [directory.path().join("secret"), "../../secret".into()] {
            symlink(&outside, root.join("etc/group")).unwrap();
            let found = accounts().unwrap();
            let texts = (found.passwd.as_str(), found.group.as_str());
            assert_eq!(texts, ("of the image", ""), "{}", outside.display());
            fs::remove_file(root.join("etc/group")).unwrap();
        }
    }

    #[test]
    fn account_files_that_are_no_files_or_too_long_are_refused() {
        let (_directory, root) = root();
        let passwd = root.join("etc/passwd");
        let start_failure = || {
            let error = Root::open(&root).unwrap().accounts().unwrap_err();
            error.to_string()
        };
        mkfifo(&passwd, Mode::S_IRWXU).unwrap();
        let text = "read the container's /etc/passwd: not a regular file";
        assert_eq!(start_failure(), text);
        fs::remove_file(&passwd).unwrap();
        let endless = File::create(&passwd).unwrap();
        endless.set_len(1 << 40).unwrap();
        let text = "read the container's /etc/passwd: longer than 1048576 bytes";
        assert_eq!(start_failure(), text);
    }

    #[test]
    fn directories_are_found_within_the_image() {
        let (directory, root) = root();
        fs::write(root.join("file"), "").unwrap();
        symlink("/etc", root.join("alias")).unwrap();
        symlink(directory.path(), root.join("out")).unwrap();
        let image = Root::open(&root).unwrap();
        let found = ["/alias", "/nosuch", "/file", "/out"]
            .map(|path| image.directory(path).unwrap().is_some());
        assert_eq!(found, [true, false, false, false]);
    }

    #[test]
    fn a_link_with_dots_is_resolved_beside_renames_elsewhere() {
        let (directory, root) = root();
        fs::create_dir_all(root.join("run/app")).unwrap();
        fs::create_dir(root.join("var")).unwrap();
        symlink("../run", root.join("var/run")).unwrap();
        let image = Root::open(&root).unwrap();
        let names = ["secret", "renamed"].map(|name| directory.path().join(name));
        std::thread::scope(|scope| {
            let renames = scope.spawn(|| {
                for round in 0..20_000 {
                    fs::rename(&names[round % 2], &names[1 - round % 2]).unwrap();
                }
            });
            while !renames.is_finished() {
                assert!(image.directory("/var/run/app").unwrap().is_some());
            }
        });
    }
}
