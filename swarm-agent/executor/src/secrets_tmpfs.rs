//! Files of containers that must not touch a disk: secrets and configs. Each container has a file system in memory for them,
//! and its files are mounted into the container one by one. The file system is removed when the container has ended.
//!
//! Nothing is written into the container's own files, so a link in the image cannot lead a write elsewhere.
//!
//! The same file system has the parts of volumes that the container sees. The runtime looks up the path of what it mounts, and
//! other containers that have the volume could put a link to the host's files in its way.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::Error;
use crate::oci::mounts::{OciMount, bind, normalise};
use crate::spec::{ContainerFile, ContainerId};
use crate::sys::dir_tree::descriptor_path;

/// `<run>/files/<container>/<number>`.
#[derive(Clone, Debug)]
pub(crate) struct MemoryFiles {
    root: PathBuf,
}

impl MemoryFiles {
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self {
            root: run_dir.join("files"),
        }
    }

    fn folder(&self, id: &ContainerId) -> PathBuf {
        self.root.join(id.as_str())
    }

    /// Makes the file system of a new container.
    pub(crate) fn make(&self, id: &ContainerId) -> Result<(), Error> {
        let folder = self.folder(id);
        let made = fs::create_dir_all(&folder)
            .and_then(|()| fs::set_permissions(&self.root, Permissions::from_mode(0o700)))
            .and_then(|()| mount_memory(&folder));
        made.map_err(Error::file("make a file system in memory on", &folder))
    }

    /// Where [`Self::hold`] mounts what the container's mount of this number shows.
    pub(crate) fn part(&self, id: &ContainerId, number: usize) -> PathBuf {
        self.folder(id).join(format!("part{number}"))
    }

    /// Mounts a part of a volume, which was found without following links out of the volume.
    pub(crate) fn hold(&self, id: &ContainerId, number: usize, found: &File) -> Result<(), Error> {
        let place = self.part(id, number);
        let held = found.metadata().and_then(|metadata| {
            if metadata.is_dir() {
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
        held.map_err(Error::file("mount a part of a volume on", place))
    }

    /// Writes the files of a new container.
    pub(crate) fn write(&self, id: &ContainerId, files: &[ContainerFile]) -> Result<(), Error> {
        let folder = self.folder(id);
        for (number, file) in files.iter().enumerate() {
            write(&folder.join(number.to_string()), file)
                .map_err(Error::file("write", &file.target))?;
        }
        Ok(())
    }

    /// The mounts that show the files in the container.
    pub(crate) fn mounts(&self, id: &ContainerId, files: &[ContainerFile]) -> Vec<OciMount> {
        let folder = self.folder(id);
        let files = files.iter().enumerate();
        let mounts = files.map(|(number, file)| {
            let source = folder.join(number.to_string());
            let options = ["bind", "ro", "nosuid", "nodev"];
            bind(&source, &normalise(&file.target), &options)
        });
        mounts.collect()
    }

    /// Removes the files of a container. Succeeds as well if there are none.
    pub(crate) fn remove(&self, id: &ContainerId) -> Result<(), Error> {
        let folder = self.folder(id);
        let removed = match umount2(&folder, MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::EINVAL) => fs::remove_dir(&folder),
            Err(Errno::ENOENT) => Ok(()),
            Err(errno) => Err(errno.into()),
        };
        removed.map_err(Error::file("remove", folder))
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
fn mount_memory(folder: &Path) -> io::Result<()> {
    let with = |options: &str| {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        mount(Some("tmpfs"), folder, Some("tmpfs"), flags, Some(options))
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
