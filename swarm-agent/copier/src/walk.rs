//! Walks a tree whose content a container controls: depth first, in the order of names, without
//! recursion, and with two descriptors at any depth.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, Mode, OFlags, ResolveFlags, SeekFrom, openat2, unlinkat};
use rustix::io::Errno;

use crate::spool::Spool;

/// The names that are sorted in memory. A larger directory is merged from several such runs.
const RUN_NAMES: usize = if cfg!(test) { 3 } else { 16 * 1024 };
/// Limits the memory that the levels of a walk take.
const MAX_PATH_BYTES: usize = 32 * 1024;
/// The longest path that the kernel takes, with its final 0.
const PATH_MAX: usize = 4096;

pub(crate) struct Walk {
    root: File,
    resolve: ResolveFlags,
    /// The current directory, from the root. Each name is followed by a slash.
    path: Vec<u8>,
    /// The current directory, unless it has yet to be opened again.
    current: Option<File>,
    levels: Vec<Level>,
    spool: Spool,
}

/// The names of one directory that are yet to come.
struct Level {
    /// The length of the spool without them.
    base: usize,
    /// Each run's least name, and where the rest of the run begins and ends in the spool.
    runs: BinaryHeap<Reverse<(Vec<u8>, usize, usize)>>,
}

impl Walk {
    /// Begins in `root`. Long listings go to a temporary file in `temporary`.
    pub(crate) fn new(root: File, temporary: &Path, resolve: ResolveFlags) -> Self {
        Self {
            root,
            resolve: resolve | ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
            path: Vec::new(),
            current: None,
            levels: vec![Level::new(0)],
            spool: Spool::new(temporary),
        }
    }

    pub(crate) fn root(&self) -> &File {
        &self.root
    }

    /// 1 in the root, and 0 after it.
    pub(crate) fn depth(&self) -> usize {
        self.levels.len()
    }

    pub(crate) fn path_of(&self, name: &[u8]) -> Vec<u8> {
        [&self.path, name].concat()
    }

    /// Names the file in an error, which keeps its kind.
    pub(crate) fn error_at(&self, name: &[u8], error: &io::Error) -> io::Error {
        let path = self.path_of(name);
        let end = String::from_utf8_lossy(&path[path.len().saturating_sub(512)..]);
        io::Error::new(error.kind(), format!("./{}: {error}", end.escape_debug()))
    }

    pub(crate) fn directory(&mut self) -> io::Result<&File> {
        let directory = match self.current.take() {
            Some(directory) => directory,
            None => self.open_directory(&self.path)?,
        };
        Ok(self.current.insert(directory))
    }

    /// Opens a directory by its path from the root, which is empty or ends with a slash.
    pub(crate) fn open_directory(&self, mut path: &[u8]) -> io::Result<File> {
        let mut directory = None;
        while !path.is_empty() {
            let mut fits = path[..path.len().min(PATH_MAX - 1)].iter();
            let end = fits.rposition(|byte| *byte == b'/').ok_or(Errno::INVAL)?;
            let parent = directory.as_ref().unwrap_or(&self.root);
            directory = Some(open(parent, &path[..end], OFlags::DIRECTORY, self.resolve)?);
            path = &path[end + 1..];
        }
        directory.map_or_else(|| self.root.try_clone(), Ok)
    }

    /// A descriptor of the entry itself, which is not opened: it may be a device or a FIFO.
    pub(crate) fn find(&mut self, name: &[u8]) -> io::Result<File> {
        let resolve = self.resolve;
        open(self.directory()?, name, OFlags::PATH, resolve)
    }

    /// The directory has no names until [`Self::list`] is called.
    pub(crate) fn enter(&mut self, name: &[u8]) -> io::Result<()> {
        if self.path.len() + name.len() >= MAX_PATH_BYTES {
            return Err(Errno::NAMETOOLONG.into());
        }
        let resolve = self.resolve;
        self.current = Some(open(self.directory()?, name, OFlags::DIRECTORY, resolve)?);
        self.path.extend_from_slice(name);
        self.path.push(b'/');
        self.levels.push(Level::new(self.spool.len()));
        Ok(())
    }

    /// Returns the name of the directory that it has left.
    pub(crate) fn leave(&mut self) -> Vec<u8> {
        if let Some(level) = self.levels.pop() {
            self.spool.truncate(level.base);
        }
        self.current = None;
        self.path.pop();
        let slash = self.path.iter().rposition(|byte| *byte == b'/');
        self.path.split_off(slash.map_or(0, |it| it + 1))
    }

    /// Reads the names in the current directory.
    pub(crate) fn list(&mut self) -> io::Result<()> {
        let mut names = Vec::new();
        for entry in Dir::new(open_to_read(self.directory()?)?)? {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if !matches!(name, b"." | b"..") {
                names.push(name.to_vec());
            }
            if names.len() == RUN_NAMES {
                self.add_run(&mut names)?;
            }
        }
        self.add_run(&mut names)
    }

    fn add_run(&mut self, names: &mut Vec<Vec<u8>>) -> io::Result<()> {
        names.sort_unstable();
        let mut run = Vec::new();
        for name in names.drain(..) {
            run.push(u8::try_from(name.len()).map_err(|_| Errno::NAMETOOLONG)?);
            run.extend_from_slice(&name);
        }
        let start = self.spool.len();
        self.spool.push(&run)?;
        self.continue_run(start, self.spool.len())
    }

    fn continue_run(&mut self, start: usize, end: usize) -> io::Result<()> {
        if let Some(level) = self.levels.last_mut().filter(|_| start < end) {
            let bytes = self.spool.read(start, (end - start).min(256))?;
            let length = usize::from(bytes[0]);
            let name = bytes[1..=length].to_vec();
            level.runs.push(Reverse((name, start + 1 + length, end)));
        }
        Ok(())
    }

    pub(crate) fn peek_name(&self) -> Option<&[u8]> {
        let Reverse((name, ..)) = self.levels.last()?.runs.peek()?;
        Some(name)
    }

    /// The least name that is left in the current directory.
    pub(crate) fn next_name(&mut self) -> io::Result<Option<Vec<u8>>> {
        while let Some(Reverse((name, start, end))) =
            self.levels.last_mut().and_then(|level| level.runs.pop())
        {
            self.continue_run(start, end)?;
            // A directory that changes while it is read can list a name twice.
            if self.peek_name() != Some(&name) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Removes whatever has this name in the current directory.
    pub(crate) fn remove(&mut self, name: &[u8]) -> io::Result<()> {
        let depth = self.depth();
        self.unlink_or_enter(name)?;
        while self.depth() > depth {
            if let Some(name) = self.next_name()? {
                self.unlink_or_enter(&name)?;
            } else {
                let name = self.leave();
                unlinkat(self.directory()?, name, AtFlags::REMOVEDIR)?;
            }
        }
        Ok(())
    }

    fn unlink_or_enter(&mut self, name: &[u8]) -> io::Result<()> {
        match unlinkat(self.directory()?, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::ISDIR) => self.enter(name).and_then(|()| self.list()),
            Err(errno) => Err(errno.into()),
        }
    }
}

impl Level {
    fn new(base: usize) -> Self {
        let runs = BinaryHeap::new();
        Self { base, runs }
    }
}

fn open(parent: &File, path: &[u8], flags: OFlags, resolve: ResolveFlags) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    loop {
        match openat2(parent, path, flags, Mode::empty(), resolve) {
            Err(Errno::INTR) => {}
            opened => return Ok(opened?.into()),
        }
    }
}

/// Whether a file was removed, or replaced by one of another type, after its name was read.
pub(crate) fn has_vanished(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP))
}

/// Opens a file again. Reading it leaves its atime, if this process may ask for that.
pub(crate) fn open_to_read(file: &File) -> io::Result<File> {
    let open = |flags| rustix::fs::open(descriptor_path(file), flags, Mode::empty());
    match open(OFlags::CLOEXEC | OFlags::NOATIME) {
        Err(Errno::PERM) => Ok(open(OFlags::CLOEXEC)?.into()),
        opened => Ok(opened?.into()),
    }
}

/// A path that leads to the open file itself, whatever happens to its name.
pub(crate) fn descriptor_path(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// The space that the files in a directory take on its disk. What disappears meanwhile, or cannot
/// be read, does not count.
pub fn allocated_bytes(directory: &Path) -> u64 {
    sum_of_files(directory, |_, file| file.blocks() * 512)
}

/// The part of a pass's total bytes that is in files with certain names.
pub fn named_bytes(directory: &Path, is_counted: fn(&[u8]) -> bool) -> u64 {
    sum_of_files(directory, |entry, file| {
        if is_counted(entry.file_name().as_encoded_bytes()) {
            file.len().min(file.blocks() * 512)
        } else {
            0
        }
    })
}

/// The length of the regular files with certain names, which does not depend on their holes.
pub fn apparent_bytes(directory: &Path, is_counted: fn(&[u8]) -> bool) -> u64 {
    sum_of_files(directory, |entry, file| {
        let counts = file.is_file() && is_counted(entry.file_name().as_encoded_bytes());
        if counts { file.len() } else { 0 }
    })
}

/// The space that a copy of the files takes on a disk that does not compress.
pub fn uncompressed_bytes(directory: &Path) -> u64 {
    sum_of_files(directory, |entry, file| {
        let allocated = file.blocks() * 512;
        // ZFS counts blocks after compression. Only the extents tell that from holes.
        let is_short = file.is_file() && allocated < file.len();
        let extents = is_short.then(|| extent_bytes(&entry.path()).ok()).flatten();
        allocated.max(extents.unwrap_or(0))
    })
}

/// Opens a regular file. The name may stand for a FIFO or a device by now, which must not be opened.
pub(crate) fn open_regular(path: &Path) -> Result<File, Errno> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let found = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let is_file = found.metadata().is_ok_and(|it| it.is_file());
    let file = is_file.then(|| open_to_read(&found).ok()).flatten();
    file.ok_or(Errno::INVAL)
}

fn extent_bytes(path: &Path) -> Result<u64, Errno> {
    let (file, mut bytes, mut hole) = (open_regular(path)?, 0, 0);
    loop {
        let data = match rustix::fs::seek(&file, SeekFrom::Data(hole)) {
            Err(Errno::NXIO) => return Ok(bytes),
            found => found?,
        };
        hole = rustix::fs::seek(&file, SeekFrom::Hole(data))?.max(data + 1);
        bytes += hole - data;
    }
}

pub(crate) fn sum_of_files(
    directory: &Path,
    size: impl Fn(&fs::DirEntry, &fs::Metadata) -> u64,
) -> u64 {
    /// Deeper directories wait as paths, which take no descriptor.
    const MAX_OPEN: usize = 32;
    let (mut bytes, mut waiting) = (0_u64, vec![directory.to_owned()]);
    while let Some(directory) = waiting.pop() {
        let mut open = Vec::from_iter(fs::read_dir(directory));
        while let Some(entries) = open.last_mut() {
            let Some(Ok(entry)) = entries.next() else {
                open.pop();
                continue;
            };
            match entry.metadata() {
                // Each name of a file counts for its share.
                Ok(it) if !it.is_dir() => {
                    bytes = bytes.saturating_add(size(&entry, &it) / it.nlink().max(1));
                }
                Ok(_) if open.len() < MAX_OPEN => open.extend(fs::read_dir(entry.path())),
                Ok(_) => waiting.push(entry.path()),
                Err(_) => {}
            }
        }
    }
    bytes
}
