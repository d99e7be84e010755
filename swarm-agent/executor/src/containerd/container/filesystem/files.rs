//! The files of a container, for `docker cp` and `export`.
//!
//! A running container's are in a copy of its mount namespace. For another, a thread mounts the
//! snapshot and the bind mounts of the runtime specification in a new one. Either ends with its
//! last descriptor, so nothing stays mounted if the agent is killed.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use containerd_client::types::Mount;
use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::Mode;
use nix::unistd::{chroot, fchdir};
use oci_spec::runtime::{Mount as OciMount, Spec};
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::sys::mounts::make_tree_read_only;

use crate::containerd::Engine;
use crate::containerd::container::record::runtime_spec;
use crate::containerd::container::rootfs::snapshot_mount;
use crate::executor::Status;
use crate::oci::{is_read_only, mounts, owner};
use crate::spec::ContainerId;
use crate::{ContainerFiles, Error};

/// As many as the kernel follows.
const MAX_LINKS: usize = 40;
const NONE: Option<&str> = None;

impl Engine {
    pub(crate) async fn files(&self, id: &ContainerId) -> Result<ContainerFiles, Error> {
        // A second mount of a running container's overlay would clear its work directory.
        let lock = self.containers.lock(id).await;
        let mut container = self.containers.inspect(id).await?;
        let oci = runtime_spec(&self.containers.stored(id).await?)?;
        container.effective.apply(&mut container.spec);
        let user = owner(&oci).filter(|_| !container.spec.user.is_empty());
        if let Status::Running { pid, .. } = container.status {
            let (root, namespace) = blocking(|| {
                let copied = in_own_thread(|| without_proc(pid));
                copied.map_err(Error::file("open", format!("/proc/{pid}/root")))
            })?;
            return Ok(ContainerFiles {
                root,
                user,
                mount_namespace: namespace,
                volumes: None,
                lock: None,
            });
        }
        let snapshot = self.containers.snapshot_mounts(id).await?;
        let holder = self.plugin_volumes.holder(id)?;
        let sources = self
            .mounts
            .mount_plugin_volumes(id, holder.name(), &container.spec);
        let sources = sources.await?;
        let volumes = self.mounts.mounted_volumes(&container.spec)?;
        let _mounting = self.mounts.lock_volumes(&volumes).await;
        let place = self.containers.directory(id).scratch();
        let made = self
            .mounts
            .make_mount_sources(id, &container.spec, sources)
            .await;
        let assembled = made.and_then(|()| {
            let mounted = blocking(|| in_own_thread(|| assemble(&snapshot, &oci, &place)));
            mounted.map_err(Error::file("mount the container's files on", &place))
        });
        // The new namespace has mounts of its own.
        self.mounts.unmount_own_volumes(id).await?;
        self.mounts.unmount_unused(&volumes, id).await;
        let (root, namespace) = assembled?;
        Ok(ContainerFiles {
            root,
            user,
            mount_namespace: namespace,
            volumes: Some(holder),
            lock: Some(lock),
        })
    }
}

fn in_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let ended = std::thread::scope(|scope| scope.spawn(work).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Like [`assemble`], with the mounts of a process except `/proc`. In a shared PID namespace, a link
/// to `/proc/1/root` would lead a copy out of the container.
fn without_proc(pid: u32) -> io::Result<(File, File)> {
    let theirs = File::open(format!("/proc/{pid}/ns/mnt"))?;
    let own = File::open("/proc/thread-self/ns")?;
    unshare(CloneFlags::CLONE_FS)?;
    setns(theirs, CloneFlags::CLONE_NEWNS)?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?;
    match umount2("/proc", MntFlags::MNT_DETACH) {
        // A privileged container may have unmounted it.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
        Err(error) => return Err(error.into()),
    }
    let flags = OFlag::O_RDONLY | OFlag::O_CLOEXEC;
    let namespace = openat(&own, "mnt", flags, Mode::empty())?;
    Ok((File::open("/")?, namespace.into()))
}

/// Returns the root directory and the mount namespace. The calling thread is left in both.
fn assemble(snapshot: &[Mount], oci: &Spec, place: &Path) -> io::Result<(File, File)> {
    fs::create_dir_all(place)?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?;
    let namespace = File::open("/proc/thread-self/ns/mnt")?;
    for entry in snapshot {
        snapshot_mount::mount(entry, place)?;
    }
    let mounts = oci.mounts().iter().flatten();
    let binds: Vec<_> = mounts.filter_map(Bind::open).collect();
    let (root, descriptors) = (File::open(place)?, File::open("/proc/self/fd")?);
    // From here on, links in a destination cannot lead out of the container, and the host's files
    // are reached only by the numbers of their descriptors.
    chroot(place)?;
    fchdir(&descriptors)?;
    for bind in binds {
        bind.mount()?;
    }
    if is_read_only(oci) {
        make_read_only(Path::new("/"))?;
    }
    Ok((root, namespace))
}

/// A bind mount of the runtime specification.
struct Bind<'a> {
    source: File,
    destination: &'a Path,
    options: Vec<&'a str>,
}

impl<'a> Bind<'a> {
    /// `None` for other mounts, and for a source that exists only during a run, such as a secret.
    fn open(mount: &'a OciMount) -> Option<Self> {
        let options: Vec<_> = mounts::options(mount).iter().map(String::as_str).collect();
        if !options
            .iter()
            .any(|option| matches!(*option, "bind" | "rbind"))
        {
            return None;
        }
        let mut find = File::options();
        find.read(true).custom_flags(OFlag::O_PATH.bits());
        Some(Self {
            source: find.open(mount.source().as_ref()?).ok()?,
            destination: mount.destination(),
            options,
        })
    }

    fn mount(&self) -> io::Result<()> {
        let target = follow_links(Path::new("/").join(self.destination));
        if self.source.metadata()?.is_dir() {
            fs::create_dir_all(&target)?;
        } else if !target.exists() {
            fs::create_dir_all(target.parent().unwrap_or(&target))?;
            File::create_new(&target)?;
        }
        let mut flags = MsFlags::MS_BIND;
        flags.set(MsFlags::MS_REC, self.options.contains(&"rbind"));
        let source = self.source.as_raw_fd().to_string();
        mount(Some(source.as_str()), &target, NONE, flags, NONE)?;
        if self.options.contains(&"ro") {
            make_read_only(&target)?;
        }
        if self.options.contains(&"rro") {
            make_tree_read_only(&target)?;
        }
        Ok(())
    }
}

/// Where a link at the end of a path leads, even if nothing is there yet.
fn follow_links(mut path: PathBuf) -> PathBuf {
    for _ in 0..MAX_LINKS {
        let Ok(target) = fs::read_link(&path) else {
            break;
        };
        path.pop();
        path.push(target);
    }
    path
}

fn make_read_only(mount_point: &Path) -> io::Result<()> {
    let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    let harmless = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    Ok(mount(NONE, mount_point, NONE, flags | harmless, NONE)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn a_copy_cannot_write_to_a_mount_below_a_recursively_read_only_bind() {
        let top = tempfile::tempdir().unwrap();
        let (source, disk) = (top.path().join("source"), top.path().join("source/disk"));
        fs::create_dir_all(&disk).unwrap();
        let write_below = |name: &str, options: &[&'static str]| {
            let destination = top.path().join(name);
            let bind = Bind {
                source: File::open(&source).unwrap(),
                destination: &destination,
                options: options.to_vec(),
            };
            bind.mount().unwrap();
            fs::write(destination.join("disk/file"), "").map_err(|error| error.kind())
        };
        let written = in_own_thread(|| {
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            mount(NONE, "/", NONE, MsFlags::MS_PRIVATE | MsFlags::MS_REC, NONE).unwrap();
            mount(Some("tmpfs"), &disk, Some("tmpfs"), MsFlags::empty(), NONE).unwrap();
            fchdir(File::open("/proc/self/fd").unwrap()).unwrap();
            [
                write_below("all", &["rbind", "ro", "rro"]),
                write_below("top", &["rbind", "ro"]),
            ]
        });
        assert_eq!(written, [Err(io::ErrorKind::ReadOnlyFilesystem), Ok(())]);
    }
}
