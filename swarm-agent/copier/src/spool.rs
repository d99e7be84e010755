//! Temporary data that may exceed memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const MEMORY_BYTES: usize = if cfg!(test) { 100 } else { 1 << 20 };

/// A stack of bytes. Its bottom is in memory, and the rest in a file without a name.
pub(crate) struct Spool {
    directory: PathBuf,
    memory: Vec<u8>,
    file: Option<File>,
    length: usize,
}

impl Spool {
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            memory: Vec::new(),
            file: None,
            length: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (near, far) = bytes.split_at(bytes.len().min(MEMORY_BYTES - self.memory.len()));
        self.memory.extend_from_slice(near);
        if !far.is_empty() {
            let file = match &self.file {
                Some(file) => file,
                None => self.file.insert(tempfile::tempfile_in(&self.directory)?),
            };
            file.write_all_at(far, (self.length + near.len() - MEMORY_BYTES) as u64)?;
        }
        self.length += bytes.len();
        Ok(())
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        self.memory.truncate(length);
        self.length = length;
    }

    pub(crate) fn read(&self, offset: usize, length: usize) -> io::Result<Vec<u8>> {
        let near = self.memory.get(offset..).unwrap_or_default();
        let mut bytes = near[..length.min(near.len())].to_vec();
        let done = bytes.len();
        if done < length {
            let file = self.file.as_ref().ok_or(io::ErrorKind::UnexpectedEof)?;
            bytes.resize(length, 0);
            file.read_exact_at(&mut bytes[done..], (offset + done - MEMORY_BYTES) as u64)?;
        }
        Ok(bytes)
    }
}
