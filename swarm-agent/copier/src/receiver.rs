//! Applies a stream to a directory. It trusts no name, link, length or order: every operation
//! names one entry of an open directory, and no path crosses a symbolic link or a mount point.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags};

use crate::attributes::Attributes;
use crate::blocks::{self, BLOCK_BYTES};
use crate::frame::{Fields, Frame, Summary, invalid, read_batch};
use crate::walk::{Walk, descriptor_path};

/// Up to this many changed files are synced one by one. `syncfs` is faster for more, but also waits
/// for all that other containers have written.
const MAX_FSYNCS: usize = 64;

/// Receives one pass, and returns when it survives a power cut. A full pass creates the destination
/// if it is missing. Nothing else may change the destination, during a pass or between two.
///
/// `progress` takes the bytes of the source that are done. An error of it ends the pass.
pub fn receive(
    destination: &Path,
    input: &mut dyn Read,
    progress: &mut dyn FnMut(u64) -> io::Result<()>,
) -> io::Result<Summary> {
    let (summary, unsynced) = receive_unsynced(destination, input, progress)?;
    unsynced.sync()?;
    Ok(summary)
}

/// The changes of a pass that a power cut could still undo.
#[derive(Debug)]
#[must_use = "no later pass may build on one that is not synced"]
pub struct Unsynced {
    root: OwnedFd,
    /// `None` if the whole file system is to be synced.
    files: Option<Vec<File>>,
}

impl Unsynced {
    /// Makes the pass survive a power cut.
    pub fn sync(self) -> io::Result<()> {
        match self.files {
            Some(files) => files.iter().try_for_each(File::sync_all),
            None => Ok(rustix::fs::syncfs(self.root)?),
        }
    }
}

/// Like [`receive`], but leaves the sync to the caller.
pub fn receive_unsynced(
    destination: &Path,
    input: &mut dyn Read,
    progress: &mut dyn FnMut(u64) -> io::Result<()>,
) -> io::Result<(Summary, Unsynced)> {
    let (mut batch, mut receiver) = (Vec::new(), None);
    loop {
        read_batch(input, &mut batch)?;
        let mut frames = Fields(&batch);
        while !frames.0.is_empty() {
            match (Frame::decode(&mut frames)?, receiver.as_mut()) {
                (Frame::Progress(bytes), _) => progress(bytes)?,
                (Frame::Error(text), _) => {
                    let text = String::from_utf8_lossy(&text[..text.len().min(1024)]);
                    let text = text.replace(char::is_control, " ");
                    return Err(io::Error::other(format!("cannot read the source: {text}")));
                }
                (Frame::Begin { is_full }, None) => {
                    receiver = Some(Receiver::new(destination, is_full)?);
                }
                (_, None) => return Err(invalid("no header")),
                (Frame::End(summary), Some(receiver)) => {
                    progress(summary.total_bytes)?;
                    return receiver.finish(summary);
                }
                (frame, Some(receiver)) => {
                    let done = receiver.apply(frame);
                    done.map_err(|error| receiver.walk.error_at(&receiver.name, &error))?;
                }
            }
        }
    }
}

struct Receiver {
    /// Its names are those that the stream has not come to yet, in directories that come in full.
    walk: Walk,
    /// The last name in the current directory.
    name: Vec<u8>,
    file: Option<OpenFile>,
    /// What this pass has changed. `None` if the whole file system is to be synced.
    unsynced: Option<Vec<File>>,
    received_bytes: u64,
}

struct OpenFile {
    file: File,
    is_new: bool,
    /// The part that frames may still change.
    rest: Range<u64>,
}

impl Receiver {
    fn new(destination: &Path, is_full: bool) -> io::Result<Self> {
        if is_full && !destination.try_exists()? {
            fs::create_dir(destination)?;
        }
        let mut walk = Walk::new(File::open(destination)?, destination, ResolveFlags::NO_XDEV);
        if is_full {
            walk.list()?;
        }
        Ok(Self {
            walk,
            name: Vec::new(),
            file: None,
            // What a full pass finds equal may be the unsynced work of an interrupted one.
            unsynced: (!is_full).then(Vec::new),
            received_bytes: 0,
        })
    }

    fn apply(&mut self, frame: Frame<'_>) -> io::Result<()> {
        if let Some(file) = self.file.take() {
            return self.apply_to_file(file, frame);
        }
        match frame {
            _ if self.walk.depth() == 0 => Err(invalid("frame after the top directory")),
            Frame::Enter { name, is_full } => self.enter(name, is_full),
            Frame::Leave { attributes } => self.leave(attributes),
            Frame::Remove { name } => self.advance(name).and_then(|_| self.walk.remove(name)),
            Frame::File { name, length } => self.open(name, None, length),
            Frame::Patch {
                name,
                old_length,
                length,
            } => self.open(name, Some(old_length), length),
            Frame::Special {
                name,
                target,
                attributes,
            } => self.special(name, target, &Attributes::decode(attributes)?),
            Frame::Link { name, target } => self.link(name, target),
            Frame::Begin { .. }
            | Frame::Progress(_)
            | Frame::Data { .. }
            | Frame::Zeros { .. }
            | Frame::Close { .. }
            | Frame::Cloned
            | Frame::End(_)
            | Frame::Error(_) => Err(invalid("unexpected frame")),
        }
    }

    fn apply_to_file(&mut self, mut open: OpenFile, frame: Frame<'_>) -> io::Result<()> {
        if let Frame::Close { attributes } = frame {
            Attributes::decode(attributes)?.apply(&open.file)?;
            self.sync_later(open.file);
            return Ok(());
        }
        if let Frame::Data { offset, bytes } = frame
            && bytes.len() <= BLOCK_BYTES
        {
            open.claim(offset..offset.saturating_add(bytes.len() as u64))?;
            blocks::write(&open.file, offset, bytes, open.is_new)?;
            self.received_bytes += bytes.len() as u64;
        } else if let Frame::Zeros { start, end } = frame {
            open.claim(start..end)?;
            if !open.is_new {
                blocks::clear(&open.file, start..end)?;
            }
        } else {
            return Err(invalid("unexpected frame in a file"));
        }
        self.file = Some(open);
        Ok(())
    }

    /// Goes on to an entry, and returns what the destination has there.
    fn advance(&mut self, name: &[u8]) -> io::Result<Option<(File, Metadata)>> {
        if name <= &self.name[..] {
            return Err(invalid("names out of order"));
        }
        while self.walk.peek_name().is_some_and(|next| next <= name) {
            if let Some(extra) = self.walk.next_name()?.filter(|next| next != name) {
                self.walk.remove(&extra)?;
            }
        }
        name.clone_into(&mut self.name);
        match self.walk.find(name) {
            Ok(found) => found.metadata().map(|metadata| Some((found, metadata))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn enter(&mut self, name: &[u8], is_full: bool) -> io::Result<()> {
        let exists = self.advance(name)?.is_some_and(|(_, it)| it.is_dir());
        if !exists {
            if !is_full {
                return Err(changed());
            }
            self.walk.remove(name)?;
            rustix::fs::mkdirat(self.walk.directory()?, name, Mode::RWXU)?;
        }
        self.walk.enter(name)?;
        self.name.clear();
        if exists && is_full {
            self.walk.list()?;
        }
        Ok(())
    }

    fn leave(&mut self, attributes: &[u8]) -> io::Result<()> {
        self.name.clear();
        while let Some(extra) = self.walk.next_name()? {
            self.walk.remove(&extra)?;
        }
        let directory = self.walk.directory()?.try_clone()?;
        if !attributes.is_empty() {
            Attributes::decode(attributes)?.apply(&directory)?;
        }
        self.sync_later(directory);
        self.name = self.walk.leave();
        Ok(())
    }

    fn open(&mut self, name: &[u8], old_length: Option<u64>, length: u64) -> io::Result<()> {
        let found = self.advance(name)?;
        let exists = found.is_some();
        // The other names of an inode may stand for other files now, so a whole file gets its own.
        let is_usable =
            |it: &Metadata| old_length.map_or_else(|| it.nlink() == 1, |old| it.len() == old);
        let kept = found.filter(|(_, it)| it.is_file() && is_usable(it));
        let file = if let Some((found, _)) = &kept {
            let mut options = OpenOptions::new();
            options
                .read(true)
                .write(true)
                .open(descriptor_path(found))?
        } else if old_length.is_some() {
            return Err(changed());
        } else {
            if exists {
                self.walk.remove(name)?;
            }
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let mode = Mode::RUSR | Mode::WUSR;
            rustix::fs::openat(self.walk.directory()?, name, flags, mode)?.into()
        };
        if kept.as_ref().map_or(0, |(_, it)| it.len()) != length {
            file.set_len(length)?;
        }
        self.file = Some(OpenFile {
            file,
            is_new: kept.is_none(),
            rest: 0..length,
        });
        Ok(())
    }

    fn special(&mut self, name: &[u8], target: &[u8], it: &Attributes<'_>) -> io::Result<()> {
        if self.advance(name)?.is_some() {
            self.walk.remove(name)?;
        }
        let (directory, kind) = (self.walk.directory()?, it.file_type());
        match kind {
            FileType::Symlink => rustix::fs::symlinkat(target, directory, name)?,
            FileType::Fifo
            | FileType::Socket
            | FileType::CharacterDevice
            | FileType::BlockDevice => {
                rustix::fs::mknodat(directory, name, kind, Mode::empty(), it.device)?;
            }
            FileType::RegularFile | FileType::Directory | FileType::Unknown => {
                return Err(invalid("bad type of a special file"));
            }
        }
        // Such a file cannot be opened for `fsync`.
        self.unsynced = None;
        it.apply(&self.walk.find(name)?)
    }

    fn link(&mut self, name: &[u8], target: &[u8]) -> io::Result<()> {
        let found = self.advance(name)?;
        let slash = target.iter().rposition(|byte| *byte == b'/');
        let (parent, first) = target.split_at(slash.map_or(0, |it| it + 1));
        let parent = self.walk.open_directory(parent)?;
        let wanted = rustix::fs::statat(&parent, first, AtFlags::SYMLINK_NOFOLLOW)?;
        if found.is_some_and(|(_, it)| (it.dev(), it.ino()) == (wanted.st_dev, wanted.st_ino)) {
            return Ok(());
        }
        self.walk.remove(name)?;
        self.unsynced = None;
        let directory = self.walk.directory()?;
        Ok(rustix::fs::linkat(
            &parent,
            first,
            directory,
            name,
            AtFlags::empty(),
        )?)
    }

    fn sync_later(&mut self, file: File) {
        match &mut self.unsynced {
            Some(files) if files.len() < MAX_FSYNCS => files.push(file),
            Some(_) | None => self.unsynced = None,
        }
    }

    fn finish(&mut self, summary: Summary) -> io::Result<(Summary, Unsynced)> {
        if self.walk.depth() != 0 || summary.id == 0 || summary.sent_bytes != self.received_bytes {
            return Err(invalid("frames are missing"));
        }
        let unsynced = Unsynced {
            root: self.walk.root().as_fd().try_clone_to_owned()?,
            files: self.unsynced.take(),
        };
        Ok((summary, unsynced))
    }
}

impl OpenFile {
    fn claim(&mut self, range: Range<u64>) -> io::Result<()> {
        if range.is_empty() || range.start < self.rest.start || range.end > self.rest.end {
            return Err(invalid("offset out of range"));
        }
        self.rest.start = range.end;
        Ok(())
    }
}

fn changed() -> io::Error {
    io::Error::other("the destination has changed since the last pass")
}
