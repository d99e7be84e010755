//! Secrets and configs, which must not touch a disk.
//!
//! Each container has a tmpfs for them, and its files are mounted into the container one by one.
//! The tmpfs is removed when the container has exited. Nothing is written into the container's own
//! files, so a symlink in the image cannot redirect a write.
//!
//! The same tmpfs has the bind mounts of volume subpaths. The runtime resolves the path of what it
//! mounts, and other containers that have the volume could replace a component by a symlink to the
//! host's files. A shareable `/dev/shm` is mounted there, too, and the device of a task's unnamed
//! volume with options: nothing in the tmpfs is ever removed recursively.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use oci_spec::runtime::Mount;
use rustix::fs::{AtFlags, FileType, StatxFlags, statx};
use swarm_executor_base::sys::dir_tree::descriptor_path;
use swarm_executor_base::sys::mount_table::is_mount_point;
use swarm_executor_base::sys::mounts::unmount;

use crate::Error;
use crate::oci::mounts::{bind, normalise};
use crate::spec::{ContainerFile, ContainerId};

/// The names of the mount points of volumes begin with these.
const SUBPATH: &str = "part";
const DEVICE: &str = "device";

/// `<run>/files/<container>/<number>`.
#[derive(Clone, Debug)]
pub(crate) struct SecretsTmpfs {
    root: PathBuf,
}

impl SecretsTmpfs {
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self {
            root: run_dir.join("files"),
        }
    }

    pub(crate) fn directory(&self, id: &ContainerId) -> PathBuf {
        self.root.join(id.as_str())
    }

    /// Makes the file system of a new container.
    pub(crate) fn make(&self, id: &ContainerId) -> Result<(), Error> {
        let directory = self.directory(id);
        let made = fs::create_dir_all(&directory)
            .and_then(|()| fs::set_permissions(&self.root, Permissions::from_mode(0o700)))
            .and_then(|()| mount_tmpfs(&directory));
        made.map_err(Error::file("mount a tmpfs on", &directory))
    }

    /// Makes the file system unless the container has it.
    pub(crate) fn ensure(&self, id: &ContainerId) -> Result<(), Error> {
        if is_mount_point(&self.directory(id)).unwrap_or(false) {
            return Ok(());
        }
        self.make(id)
    }

    /// Where [`Self::mount_subpath`] mounts the subpath for the container's mount of this number.
    pub(crate) fn subpath_mount(&self, id: &ContainerId, number: usize) -> PathBuf {
        self.directory(id).join(format!("{SUBPATH}{number}"))
    }

    /// Where the volume of this number is mounted if it is a plugin's, or unnamed with options.
    pub(crate) fn device_mount(&self, id: &ContainerId, number: usize) -> PathBuf {
        self.directory(id).join(format!("{DEVICE}{number}"))
    }

    /// Where the container's root file system is mounted while a volume is filled from it.
    pub(crate) fn image_mount(&self, id: &ContainerId) -> PathBuf {
        self.directory(id).join("image")
    }

    /// Unmounts the container's subpaths and devices. Its secrets and configs stay.
    pub(crate) fn unmount_volumes(&self, id: &ContainerId) -> Result<(), Error> {
        let entries = fs::read_dir(self.directory(id)).into_iter().flatten();
        for entry in entries.flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            let begins = |prefix: &&str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
            if [SUBPATH, DEVICE].iter().any(begins) {
                let remove = |()| fs::remove_dir(&path).or_else(|_| fs::remove_file(&path));
                let removed = unmount(&path).and_then(remove);
                removed.map_err(Error::file("unmount volume", &path))?;
            }
        }
        Ok(())
    }

    /// Mounts a subpath of a volume, which was found without following links out of the volume.
    pub(crate) fn mount_subpath(
        &self,
        id: &ContainerId,
        number: usize,
        found: &File,
    ) -> Result<(), Error> {
        let place = self.subpath_mount(id, number);
        // Without a request to the file system, which may be a plugin's and frozen.
        let cached = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        let status = statx(found, "", cached, StatxFlags::TYPE).map_err(io::Error::from);
        let held = status.and_then(|status| {
            if FileType::from_raw_mode(status.stx_mode.into()) == FileType::Directory {
                fs::create_dir(&place)?;
            } else {
                File::create_new(&place)?;
            }
            let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
            let source = descriptor_path(found);
            Ok(mount(
                Some(&source),
                &place,
                None::<&str>,
                flags,
                None::<&str>,
            )?)
        });
        held.map_err(Error::file("mount a volume's subpath on", place))
    }

    /// The `/dev/shm` of a container that others can share.
    pub(crate) fn shm(&self, id: &ContainerId) -> PathBuf {
        self.directory(id).join("shm")
    }

    /// Mounts that directory, unless an interrupted start has done so.
    pub(crate) fn mount_shm(&self, id: &ContainerId, size_bytes: u64) -> Result<(), Error> {
        let place = self.shm(id);
        if is_mount_point(&place).unwrap_or(false) {
            return Ok(());
        }
        self.ensure(id)?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        let options = format!("mode=1777,size={size_bytes}");
        let mounted = fs::create_dir_all(&place).and_then(|()| {
            Ok(mount(
                Some("shm"),
                &place,
                Some("tmpfs"),
                flags,
                Some(options.as_str()),
            )?)
        });
        mounted.map_err(Error::file("mount a tmpfs on", &place))
    }

    /// Writes the files of a new container.
    pub(crate) fn write(&self, id: &ContainerId, files: &[ContainerFile]) -> Result<(), Error> {
        let directory = self.directory(id);
        for (number, file) in files.iter().enumerate() {
            write(&directory.join(number.to_string()), file)
                .map_err(Error::file("write", &file.target))?;
        }
        Ok(())
    }

    /// The content of a container's file of this number.
    pub(crate) fn read(&self, id: &ContainerId, number: usize) -> io::Result<Vec<u8>> {
        fs::read(self.directory(id).join(number.to_string()))
    }

    /// The mounts that show the files in the container.
    pub(crate) fn mounts(&self, id: &ContainerId, files: &[ContainerFile]) -> Vec<Mount> {
        let directory = self.directory(id);
        let files = files.iter().enumerate();
        let mounts = files.map(|(number, file)| {
            let source = directory.join(number.to_string());
            let options = ["bind", "ro", "nosuid", "nodev"];
            bind(&source, &normalise(&file.target), &options)
        });
        mounts.collect()
    }

    /// Removes the files of a container. Succeeds as well if there are none.
    pub(crate) fn remove(&self, id: &ContainerId) -> Result<(), Error> {
        let directory = self.directory(id);
        let removed = match unmount(&directory).and_then(|()| fs::remove_dir(&directory)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        removed.map_err(Error::file("remove", directory))
    }

    /// The containers that have files.
    pub(crate) fn ids(&self) -> Result<Vec<ContainerId>, Error> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(Error::file("list", &self.root))?,
        };
        let names = entries.flatten().map(|entry| entry.file_name());
        let ids = names.filter_map(|name| ContainerId::new(name.to_str()?).ok());
        Ok(ids.collect())
    }
}

/// Linux can keep a file system out of the swap space since version 6.4.
fn mount_tmpfs(directory: &Path) -> io::Result<()> {
    let with = |options: &str| {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        mount(
            Some("tmpfs"),
            directory,
            Some("tmpfs"),
            flags,
            Some(options),
        )
    };
    match with("mode=700,noswap") {
        Err(Errno::EINVAL) => with("mode=700")?,
        mounted => mounted?,
    }
    Ok(())
}

fn write(path: &Path, file: &ContainerFile) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut opened = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    opened.write_all(file.data.bytes())?;
    fchown(&opened, Some(file.uid), Some(file.gid))?;
    opened.set_permissions(Permissions::from_mode(file.mode & 0o7777))
}
