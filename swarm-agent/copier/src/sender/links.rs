//! The first name of each inode that has several: a hash table whose chains are in a spool, because
//! every file of a volume may be a hard link.

use std::fs::Metadata;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::frame::{Fields, put_fields};
use crate::spool::Spool;

const BUCKETS: usize = if cfg!(test) { 2 } else { 1 << 19 };
/// Five numbers precede the path of an entry.
const HEADER_BYTES: usize = 40;

pub(super) struct FirstName {
    pub(super) path: Vec<u8>,
    /// The receiver keeps the inode that it had there, and so the links to it.
    pub(super) is_kept: bool,
}

pub(super) struct Links {
    /// Where the header of each chain's newest entry ends, or 0.
    chains: Vec<usize>,
    hasher: RandomState,
    spool: Spool,
}

impl Links {
    pub(super) fn new(temporary: &Path) -> Self {
        Self {
            chains: vec![0; BUCKETS],
            hasher: RandomState::new(),
            spool: Spool::new(temporary),
        }
    }

    fn bucket(&self, file: &Metadata) -> usize {
        let hash = self.hasher.hash_one((file.dev(), file.ino()));
        usize::try_from(hash % BUCKETS as u64).unwrap_or(0)
    }

    pub(super) fn insert(&mut self, file: &Metadata, first: &FirstName) -> io::Result<()> {
        let (bucket, mut entry) = (self.bucket(file), Vec::new());
        let (next, length) = (self.chains[bucket] as u64, first.path.len() as u64);
        let header = [file.dev(), file.ino(), next, length, first.is_kept.into()];
        put_fields(&mut entry, &header, &[]);
        entry.extend_from_slice(&first.path);
        self.chains[bucket] = self.spool.len() + HEADER_BYTES;
        self.spool.push(&entry)
    }

    pub(super) fn get(&self, file: &Metadata) -> io::Result<Option<FirstName>> {
        let mut end = self.chains[self.bucket(file)];
        while end != 0 {
            let header = self.spool.read(end - HEADER_BYTES, HEADER_BYTES)?;
            let mut header = Fields(&header);
            let inode = (header.number()?, header.number()?);
            let mut size = || usize::try_from(header.number()?).map_err(io::Error::other);
            let (next, length, is_kept) = (size()?, size()?, size()? != 0);
            if inode == (file.dev(), file.ino()) {
                let path = self.spool.read(end, length)?;
                return Ok(Some(FirstName { path, is_kept }));
            }
            end = next;
        }
        Ok(None)
    }
}
