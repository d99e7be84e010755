//! Copies files out of a container and into it.
//!
//! Whoever controls the container decides what is in its file system, and may change it meanwhile.
//! So a thread does the work whose own root directory is the container's: no path and no link leads
//! out of it.

mod attributes;
pub(crate) mod layer;
mod pack;
pub(crate) mod tree;
mod unpack;

use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::StreamExt as _;
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{chroot, fchdir};
use swarm_agent_volumes::plugin::Holder;
use swarm_executor_base::sys::decompress::decompressed;
use tokio::io::DuplexStream;
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{ReaderStream, StreamReader, SyncIoBridge};

use self::pack::{Mounts, pack};
use self::unpack::unpack;

/// Chunks of an archive that wait for a slow client, of [`CHUNK_BYTES`] at most.
const CHUNKS: usize = 16;
const CHUNK_BYTES: usize = 64 * 1024;

/// What is at a path in a container.
#[derive(Debug)]
pub struct FileStat {
    pub metadata: Metadata,
    /// Where a link leads.
    pub target: Option<PathBuf>,
}

/// How an archive is unpacked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnpackOptions {
    /// Files get the container's user, if it names one, and not the owners in the archive.
    pub as_container_user: bool,
    /// Fails where a directory would replace something else, or the reverse.
    pub keep_directories: bool,
}

/// The file system of a container, with its volumes and bind mounts.
#[derive(Debug)]
pub struct ContainerFiles {
    pub(crate) root: File,
    /// User and group of its process; `None` if neither the container nor its image names one.
    pub(crate) user: Option<(u32, u32)>,
    /// Holds the mounts that were made for the copy.
    pub(crate) mount_namespace: File,
    /// Holds what plugins have mounted for it.
    pub(crate) volumes: Option<Holder>,
    /// Keeps a container that does not run from being started or removed while files are written.
    pub(crate) lock: Option<OwnedMutexGuard<()>>,
}

impl ContainerFiles {
    /// Returns the metadata of a path. Does not follow a link at its end, unless a slash follows.
    pub async fn stat(&self, path: &str) -> io::Result<FileStat> {
        let path = absolute(path);
        let root = self.root.try_clone()?;
        let stat = in_thread(move || {
            enter(&root)?;
            let metadata = fs::symlink_metadata(&path)?;
            let target = metadata.is_symlink().then(|| target(&path)).transpose()?;
            Ok(FileStat { metadata, target })
        });
        stat.await
    }

    /// Streams what is at a path as a tar archive, in which it has the given name.
    pub fn read(self, path: &str, name: &str) -> mpsc::Receiver<io::Result<Bytes>> {
        self.stream(absolute(path), PathBuf::from(name), Mounts::Included)
    }

    /// Streams the root file system as a tar archive, without what is mounted on it.
    pub fn export(self) -> mpsc::Receiver<io::Result<Bytes>> {
        self.stream(absolute(""), PathBuf::new(), Mounts::Empty)
    }

    fn stream(
        self,
        path: PathBuf,
        name: PathBuf,
        mounts: Mounts,
    ) -> mpsc::Receiver<io::Result<Bytes>> {
        let (sender, receiver) = mpsc::channel(CHUNKS);
        // A slow reader must not hold the container up.
        drop(self.lock);
        let root = self.root;
        let mounted = (self.mount_namespace, self.volumes);

        tokio::spawn(async move {
            let (writer, reader) = tokio::io::duplex(CHUNK_BYTES);
            let writer = SyncIoBridge::new(writer);
            let packed = in_thread(move || {
                let _mounted = mounted;
                enter(&root)?;
                let mut out = io::BufWriter::with_capacity(CHUNK_BYTES, writer);
                pack(&path, &name, mounts, &mut out)?;
                out.flush()
            });

            let (packed, ()) = tokio::join!(packed, forward(reader, &sender));
            if let Err(error) = packed {
                // Breaks the response off, unless the client has left already.
                drop(sender.send(Err(error)).await);
            }
        });
        receiver
    }

    /// Unpacks a tar archive, which may be compressed, into a directory. Files that are there are
    /// replaced, unless they are mount points.
    pub async fn write(
        self,
        directory: &str,
        archive: mpsc::Receiver<Bytes>,
        options: UnpackOptions,
    ) -> io::Result<()> {
        let directory = absolute(directory);
        let owner = self.user.filter(|_| options.as_container_user);
        let root = self.root;
        let namespace = self.mount_namespace;
        let held = (self.volumes, self.lock);
        let chunks = ReceiverStream::new(archive).map(io::Result::Ok);
        let input = SyncIoBridge::new(StreamReader::new(chunks));

        let written = in_thread(move || {
            let _held = held;
            // First, because it may start a binary of the host.
            let archive = decompressed(input)?;
            // The kernel protects only the mount points of the caller's namespace. Unlinking one of
            // another namespace unmounts it there.
            unshare(CloneFlags::CLONE_FS)?;
            setns(&namespace, CloneFlags::CLONE_NEWNS)?;
            enter(&root)?;
            unpack(
                archive,
                &directory.canonicalize()?,
                owner,
                options.keep_directories,
            )
        });
        written.await
    }
}

fn absolute(path: &str) -> PathBuf {
    // Not `join`, which would remove a slash at the end.
    PathBuf::from(["/", path].concat())
}

/// The place that a link leads to, which may not exist.
fn target(link: &Path) -> io::Result<PathBuf> {
    link.canonicalize().or_else(|_| {
        let directory = link.parent().unwrap_or(link);
        Ok(directory.join(fs::read_link(link)?))
    })
}

/// Makes `root` the root directory of this thread, which must be one of [`in_thread`]. The others
/// keep the host's.
fn enter(root: &File) -> io::Result<()> {
    unshare(CloneFlags::CLONE_FS)?;
    fchdir(root)?;
    Ok(chroot(".")?)
}

/// Does something in a thread that ends afterwards.
async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name("files".to_owned())
        .spawn(move || {
            // The client may have left.
            drop(sender.send(work()));
        })?;
    let stopped = |_| io::Error::other("the thread has panicked");
    receiver.await.map_err(stopped)?
}

/// Hands an archive to the client chunk by chunk. If the client leaves, the next write to the pipe
/// fails.
async fn forward(archive: DuplexStream, client: &mpsc::Sender<io::Result<Bytes>>) {
    let mut chunks = ReaderStream::with_capacity(archive, CHUNK_BYTES);
    while let Some(chunk) = chunks.next().await
        && client.send(chunk).await.is_ok()
    {}
}
