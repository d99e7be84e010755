//! Compares the source with the index of the last pass, and puts the differences into frames.
//!
//! The new index describes what was sent, even if the source has changed meanwhile. So the next
//! pass repairs whatever this one has seen in an inconsistent state.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use rustix::fs::ResolveFlags;

use super::Pass;
use super::clones::{CLONED, Clones};
use super::index::{FileRecord, Reader, Record, Writer};
use super::links::{FirstName, Links};
use super::output::Output;
use super::settling::{Settling, stamp};
use crate::attributes;
use crate::blocks::{BLOCK, Blocks, is_zero};
use crate::frame::{Fields, Frame, Summary, invalid, read_batch};
use crate::walk::{Walk, has_vanished, open_to_read};

pub(super) fn run(
    source: &Path,
    index_dir: &Path,
    pass: Pass,
    settled_before: SystemTime,
    clones: Option<Clones<'_>>,
    output: &mut Output<'_>,
) -> io::Result<Summary> {
    let id = getrandom::u64().map_err(|it| io::Error::other(it.to_string()))?;
    let id = id.max(1);
    let root = File::open(source)?;
    let old = pass.base.and_then(|base| Reader::open(index_dir, base));
    let is_full = old.is_none();
    output.put(Frame::Begin { is_full })?;
    // The last pass does not wait for the sync that settling takes.
    let settled_before = (!pass.is_last).then_some(settled_before);
    let mut scan = Scan::new(root, (index_dir, id), old, settled_before, clones, output)?;
    scan.walk.list()?;
    while scan.walk.depth() > 0 {
        let name = scan.walk.next_name()?;
        let done = match &name {
            Some(name) => scan.entry(name),
            None => scan.leave(),
        };
        done.map_err(|error| scan.walk.error_at(&name.unwrap_or_default(), &error))?;
        scan.output.report(scan.summary.total_bytes)?;
    }
    scan.new.commit()?;
    Ok(Summary { id, ..scan.summary })
}

/// Repeats the spooled frames and the index of the pass `id`, with the content of its clones.
pub(super) fn replay(
    mut spool: &File,
    index_dir: &Path,
    id: u64,
    clones: Vec<(File, bool)>,
    output: &mut Output<'_>,
) -> io::Result<Summary> {
    let old =
        Reader::open(index_dir, id).ok_or_else(|| invalid("the snapshot has lost its index"))?;
    let root = File::open(index_dir)?;
    let mut scan = Scan::new(root, (index_dir, id), Some(old), None, None, output)?;
    let (mut batch, mut clones) = (Vec::new(), clones.into_iter());
    loop {
        read_batch(&mut spool, &mut batch)?;
        let mut frames = Fields(&batch);
        while !frames.0.is_empty() {
            let frame = Frame::decode(&mut frames)?;
            if let Frame::End(mut summary) = frame {
                scan.keep_until_clone()?;
                summary.sent_bytes += scan.summary.sent_bytes;
                return scan.new.commit().map(|()| summary);
            }
            if frame == Frame::Cloned {
                let (file, is_patch) =
                    clones.next().ok_or_else(|| invalid("a clone is missing"))?;
                scan.keep_until_clone()?;
                scan.content(&file, &file.metadata()?, is_patch, &mut None)?;
                while scan.old.pop_block(u64::MAX)?.is_some() {}
            } else {
                scan.put(frame)?;
            }
        }
    }
}

struct Scan<'a, 'b> {
    is_last: bool,
    settling: Settling,
    walk: Walk,
    /// The directories of the walk down to this depth are in the old index.
    known_depth: usize,
    /// The innermost directories of the walk in which nothing has differed so far.
    unannounced: Vec<Vec<u8>>,
    old: Reader,
    new: Writer,
    links: Links,
    clones: Option<Clones<'a>>,
    block: Vec<u8>,
    summary: Summary,
    output: &'a mut Output<'b>,
}

/// An entry of the source, with all that can fail if it vanishes.
enum Found {
    /// The walk has entered it.
    Directory,
    Link(FirstName),
    Settled(FileRecord),
    File(File, Vec<u8>),
    Special {
        target: Vec<u8>,
        attributes: Vec<u8>,
    },
}

impl<'a, 'b> Scan<'a, 'b> {
    /// The last pass has no `settled_before`.
    fn new(
        root: File,
        (index_dir, id): (&Path, u64),
        old: Option<Reader>,
        settled_before: Option<SystemTime>,
        clones: Option<Clones<'a>>,
        output: &'a mut Output<'b>,
    ) -> io::Result<Self> {
        Ok(Self {
            is_last: settled_before.is_none(),
            settling: Settling::new(&root, settled_before)?,
            walk: Walk::new(root, index_dir, ResolveFlags::empty()),
            known_depth: usize::from(old.is_some()),
            unannounced: Vec::new(),
            old: old.unwrap_or_default(),
            new: Writer::create(index_dir, id)?,
            links: Links::new(index_dir),
            clones,
            block: Vec::new(),
            summary: Summary::default(),
            output,
        })
    }

    /// Copies the old index up to the blocks of the next cloned file, or to its end.
    fn keep_until_clone(&mut self) -> io::Result<()> {
        while self.old.peek().is_some() {
            let (name, record) = self.old.pop()?;
            if let Record::File(file) = record
                && file.stamp == Some(CLONED)
            {
                return self.new.put(
                    &name,
                    Record::File(FileRecord {
                        stamp: None,
                        ..file
                    }),
                );
            }
            self.new.put(&name, record)?;
        }
        Ok(())
    }

    fn put(&mut self, frame: Frame<'_>) -> io::Result<()> {
        for name in self.unannounced.drain(..) {
            let (name, is_full) = (&name[..], false);
            self.output.put(Frame::Enter { name, is_full })?;
        }
        self.output.put(frame)
    }

    /// `None` if the file has vanished or changed its type, which the next pass will see.
    fn unless_vanished<T>(&self, result: io::Result<T>) -> io::Result<Option<T>> {
        match &result {
            Err(error) if !self.is_last && has_vanished(error) => Ok(None),
            Ok(_) | Err(_) => result.map(Some),
        }
    }

    /// Removes the old entries before `name`, or all, and returns the old entry of that name.
    fn catch_up(&mut self, name: Option<&[u8]>) -> io::Result<Option<Record>> {
        let is_due = |old: &[u8]| name.is_none_or(|name| old <= name);
        while self.known_depth == self.walk.depth() && self.old.peek_name().is_some_and(is_due) {
            let (old_name, record) = self.old.pop()?;
            if Some(&old_name[..]) == name {
                return Ok(Some(record));
            }
            self.old.skip_content(record)?;
            self.put(Frame::Remove { name: &old_name })?;
        }
        Ok(None)
    }

    fn entry(&mut self, name: &[u8]) -> io::Result<()> {
        let old = self.catch_up(Some(name))?;
        let found = self.find(name, old);
        match self.unless_vanished(found)? {
            Some((Found::Directory, _)) if old == Some(Record::Directory) => {
                self.known_depth += 1;
                self.unannounced.push(name.to_vec());
                return self.new.put(name, Record::Directory);
            }
            Some((found, metadata)) => self.send(name, found, &metadata, old)?,
            None if old.is_some() => self.put(Frame::Remove { name })?,
            None => {}
        }
        old.map_or(Ok(()), |old| self.old.skip_content(old))
    }

    fn find(&mut self, name: &[u8], old: Option<Record>) -> io::Result<(Found, Metadata)> {
        let file = self.walk.find(name)?;
        let metadata = file.metadata()?;
        let found = if metadata.is_dir() {
            self.walk.enter(name)?;
            self.walk.list().inspect_err(|_| drop(self.walk.leave()))?;
            Found::Directory
        } else if metadata.nlink() > 1
            && let Some(first) = self.links.get(&metadata)?
        {
            Found::Link(first)
        } else if let Some(Record::File(old)) = old
            && old.stamp == Some(stamp(&metadata))
        {
            Found::Settled(old)
        } else if metadata.is_file() {
            Found::File(open_to_read(&file)?, attributes::read(&file, &metadata)?)
        } else {
            let target = metadata.is_symlink();
            let target = target.then(|| rustix::fs::readlinkat(&file, "", Vec::new()));
            Found::Special {
                target: target.transpose()?.unwrap_or_default().into_bytes(),
                attributes: attributes::read(&file, &metadata)?,
            }
        };
        Ok((found, metadata))
    }

    fn send(
        &mut self,
        name: &[u8],
        found: Found,
        metadata: &Metadata,
        old: Option<Record>,
    ) -> io::Result<()> {
        self.summary.files += u64::from(!metadata.is_dir());
        let is_kept = match found {
            Found::Directory => {
                let is_full = true;
                self.put(Frame::Enter { name, is_full })?;
                return self.new.put(name, Record::Directory);
            }
            Found::Link(first) => {
                let (target, record) = (&first.path[..], Record::Link(blake3::hash(&first.path)));
                if !first.is_kept || old != Some(record) {
                    self.put(Frame::Link { name, target })?;
                }
                return self.new.put(name, record);
            }
            Found::Settled(record) => self.keep(name, record).map(|()| true)?,
            Found::File(file, attributes) => {
                self.file(name, (&file, metadata), &attributes, old)?
            }
            Found::Special { target, attributes } => {
                self.special(name, &target, &attributes, old)?
            }
        };
        self.summary.total_bytes = self.done_with(metadata, u64::MAX);
        if metadata.nlink() > 1 {
            let path = self.walk.path_of(name);
            self.links.insert(metadata, &FirstName { path, is_kept })?;
        }
        Ok(())
    }

    /// The bytes that are done when so many of this file are.
    fn done_with(&self, file: &Metadata, bytes: u64) -> u64 {
        let bytes = bytes.min(file.len()).min(file.blocks().saturating_mul(512));
        self.summary.total_bytes.saturating_add(bytes)
    }

    fn keep(&mut self, name: &[u8], record: FileRecord) -> io::Result<()> {
        self.new.put(name, Record::File(record))?;
        while let Some((offset, digest)) = self.old.pop_block(u64::MAX)? {
            self.new.put(b"", Record::Block { offset, digest })?;
        }
        Ok(())
    }

    /// Returns whether the receiver keeps its inode.
    fn special(
        &mut self,
        name: &[u8],
        target: &[u8],
        attributes: &[u8],
        old: Option<Record>,
    ) -> io::Result<bool> {
        let record = Record::Special(attributes::digest(attributes, target));
        if old != Some(record) {
            self.put(Frame::Special {
                name,
                target,
                attributes,
            })?;
        }
        self.new.put(name, record)?;
        Ok(old == Some(record))
    }

    /// Returns whether the receiver keeps its inode.
    fn file(
        &mut self,
        name: &[u8],
        (file, metadata): (&File, &Metadata),
        attributes: &[u8],
        old: Option<Record>,
    ) -> io::Result<bool> {
        let (length, digest) = (metadata.len(), attributes::digest(attributes, b""));
        let mut record = FileRecord {
            length,
            attributes: digest,
            stamp: self.settling.settle(file, metadata)?,
        };
        let (mut opening, mut is_changed) = (Some(Frame::File { name, length }), true);
        if let Some(Record::File(old)) = old {
            is_changed = (old.length, old.attributes) != (length, digest);
            opening = Some(Frame::Patch {
                name,
                old_length: old.length,
                length,
            });
        }
        let is_patch = matches!(opening, Some(Frame::Patch { .. }));
        if let Some(clones) = &mut self.clones
            && clones.add(file, metadata, is_patch)?
        {
            record.stamp = Some(CLONED);
            self.keep(name, record)?;
            self.put_in_file(&mut opening, Frame::Cloned)?;
        } else {
            self.new.put(name, Record::File(record))?;
            self.content(file, metadata, is_patch, &mut opening)?;
        }
        if self.is_last && stamp(&file.metadata()?) != stamp(metadata) {
            return Err(io::Error::other("it has changed during the last pass"));
        }
        if is_changed || opening.is_none() {
            self.put_in_file(&mut opening, Frame::Close { attributes })?;
        }
        Ok(is_patch)
    }

    /// `opening` precedes the first frame of a file.
    fn put_in_file(&mut self, opening: &mut Option<Frame<'_>>, frame: Frame<'_>) -> io::Result<()> {
        if let Some(opening) = opening.take() {
            self.put(opening)?;
        }
        self.put(frame)
    }

    fn content(
        &mut self,
        file: &File,
        metadata: &Metadata,
        is_patch: bool,
        opening: &mut Option<Frame<'_>>,
    ) -> io::Result<()> {
        let mut blocks = Blocks::new(file, 0..metadata.len());
        let (mut block, mut start, mut read) = (std::mem::take(&mut self.block), 0, 0);
        while let Some(offset) = blocks.read(&mut block)? {
            read += BLOCK;
            self.output.report(self.done_with(metadata, read))?;
            if is_zero(&block) {
                continue;
            }
            self.zeros(start, offset, is_patch, opening)?;
            start = offset + BLOCK;
            let digest = blake3::hash(&block);
            self.new.put(b"", Record::Block { offset, digest })?;
            if !is_patch || self.old.pop_block(start)? != Some((offset, digest)) {
                self.summary.sent_bytes += block.len() as u64;
                let bytes = &block[..];
                self.put_in_file(opening, Frame::Data { offset, bytes })?;
            }
        }
        self.block = block;
        self.zeros(start, metadata.len(), is_patch, opening)
    }

    /// Clears a range, unless the receiver is known to have only zeros there.
    fn zeros(
        &mut self,
        start: u64,
        end: u64,
        is_patch: bool,
        opening: &mut Option<Frame<'_>>,
    ) -> io::Result<()> {
        let mut differs = !is_patch;
        while is_patch && self.old.pop_block(end)?.is_some() {
            differs = true;
        }
        if differs && start < end {
            self.put_in_file(opening, Frame::Zeros { start, end })?;
        }
        Ok(())
    }

    fn leave(&mut self) -> io::Result<()> {
        self.catch_up(None)?;
        let directory = self.walk.directory();
        let attributes = directory.and_then(|it| attributes::read(it, &it.metadata()?));
        let attributes = &self.unless_vanished(attributes)?.unwrap_or_default()[..];
        let record = Record::Leave(attributes::digest(attributes, b""));
        let mut is_changed = true;
        if self.known_depth == self.walk.depth() {
            self.known_depth -= 1;
            is_changed = self.old.pop()?.1 != record;
        }
        if is_changed || self.unannounced.pop().is_none() {
            self.put(Frame::Leave { attributes })?;
        }
        self.walk.leave();
        self.new.put(b"", record)
    }
}
