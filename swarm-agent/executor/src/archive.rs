//! Copies files out of a container and into it.
//!
//! Whoever controls the container decides what is in its file system, and may change it meanwhile.
//! So a thread does the work whose own root directory is the container's: no path and no link leads
//! out of it.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use nix::fcntl::OFlag;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{chroot, fchdir};
use tar::{Archive, Builder, EntryType, Header};
use tokio::sync::{mpsc, oneshot};

/// Directories that the runtime fills. An archive has them empty.
const RUNTIME_PATHS: [&str; 3] = ["/dev", "/proc", "/sys"];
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

/// The file system of a container, with its volumes if the container runs.
#[derive(Debug)]
pub struct ContainerFiles {
    root: File,
}

impl ContainerFiles {
    pub(crate) fn new(root: File) -> Self {
        Self { root }
    }

    /// Returns the metadata of a path. Does not follow a link at its end, unless a slash follows.
    pub async fn stat(&self, path: &str) -> io::Result<FileStat> {
        let path = absolute(path);
        let root = self.root.try_clone()?;
        let stat = inside(root, move || {
            let metadata = fs::symlink_metadata(&path)?;
            let target = metadata.is_symlink().then(|| target(&path)).transpose()?;
            Ok(FileStat { metadata, target })
        });
        stat.await
    }

    /// Streams what is at a path as a tar archive, in which it has the given name.
    pub fn read(self, path: &str, name: &str) -> mpsc::Receiver<io::Result<Bytes>> {
        let (sender, receiver) = mpsc::channel(CHUNKS);
        let (path, name) = (absolute(path), PathBuf::from(name));
        tokio::spawn(async move {
            let chunks = Chunks(sender.clone());
            let packed = inside(self.root, move || {
                let mut out = io::BufWriter::with_capacity(CHUNK_BYTES, chunks);
                pack(&path, &name, &mut out)?;
                out.flush()
            });
            if let Err(error) = packed.await {
                // Breaks the response off, unless the client has left already.
                drop(sender.send(Err(error)).await);
            }
        });
        receiver
    }

    /// Unpacks a tar archive into a directory. Files that are there are replaced.
    pub async fn write(self, directory: &str, archive: mpsc::Receiver<Bytes>) -> io::Result<()> {
        let directory = absolute(directory);
        let written = inside(self.root, move || {
            let mut archive = Archive::new(Received {
                archive,
                chunk: Bytes::new(),
            });
            archive.set_preserve_permissions(true);
            archive.set_preserve_ownerships(true);
            archive.set_preserve_mtime(true);
            archive.unpack(directory.canonicalize()?)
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

/// Does something in a thread that has `root` as its root directory. Only a thread of its own can:
/// the others keep the host's.
async fn inside<T: Send + 'static>(
    root: File,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name("files".to_owned())
        .spawn(move || {
            let entered = unshare(CloneFlags::CLONE_FS)
                .and_then(|()| fchdir(&root))
                .and_then(|()| chroot("."));
            let done = entered.map_err(io::Error::from).and_then(|()| work());
            // The client may have left.
            drop(sender.send(done));
        })?;
    let stopped = |_| io::Error::other("the thread has panicked");
    receiver.await.map_err(stopped)?
}

/// Writes `path` and everything below it. What disappears meanwhile is left out.
fn pack(path: &Path, name: &Path, out: &mut impl Write) -> io::Result<()> {
    let mut archive = Builder::new(out);
    let mut waiting = vec![(path.to_owned(), name.to_owned())];
    let mut is_first = true;
    while let Some((path, name)) = waiting.pop() {
        match add(&mut archive, &path, &name) {
            Ok(inner) => waiting.extend(inner),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_first => {}
            Err(error) => return Err(error),
        }
        is_first = false;
    }
    archive.finish()
}

/// Adds one entry. Returns what is in a directory, with its names in the archive.
fn add(
    archive: &mut Builder<impl Write>,
    path: &Path,
    name: &Path,
) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let metadata = fs::symlink_metadata(path)?;
    let mut header = Header::new_gnu();
    header.set_metadata(&metadata);
    let kind = metadata.file_type();
    if kind.is_symlink() {
        archive.append_link(&mut header, name, fs::read_link(path)?)?;
    } else if kind.is_file() {
        // It may be something else by now: neither follow a link, nor wait for the other end of a
        // pipe.
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(flags.bits())
            .open(path)?;
        let metadata = file.metadata()?;
        header.set_metadata(&metadata);
        header.set_entry_type(EntryType::Regular);
        // Logs grow and other files shrink while they are read. The archive has the length that was
        // announced.
        let content = file.chain(io::repeat(0)).take(metadata.len());
        archive.append_data(&mut header, name, content)?;
    } else if !kind.is_socket() {
        header.set_size(0);
        // With a slash at the end, as usual.
        let shown = if kind.is_dir() {
            name.join("")
        } else {
            name.to_owned()
        };
        archive.append_data(&mut header, shown, io::empty())?;
    }
    if !kind.is_dir() || RUNTIME_PATHS.iter().any(|own| path == Path::new(own)) {
        return Ok(Vec::new());
    }
    let inner = fs::read_dir(path)?.map(|entry| {
        let entry = entry?;
        Ok((entry.path(), name.join(entry.file_name())))
    });
    inner.collect()
}

/// Hands an archive to the client chunk by chunk.
struct Chunks(mpsc::Sender<io::Result<Bytes>>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An archive that the client sends.
struct Received {
    archive: mpsc::Receiver<Bytes>,
    chunk: Bytes,
}

impl Read for Received {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.archive.blocking_recv() {
                Some(chunk) => self.chunk = chunk,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.chunk.len());
        buffer[..count].copy_from_slice(&self.chunk.split_to(count));
        Ok(count)
    }
}
