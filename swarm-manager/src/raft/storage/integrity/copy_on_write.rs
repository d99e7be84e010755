//! A redb backend that reads the file and keeps all writes in memory. redb repairs a database when
//! it opens it, but an integrity check must not change it.

use std::{collections::BTreeMap, fs::File, io, os::unix::fs::FileExt as _, path::Path};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

const PAGE: u64 = 4096;

/// An open file, and the pages that redb has written.
#[derive(Debug)]
pub(crate) struct CopyOnWrite {
    file: File,
    layer: Mutex<Layer>,
}

#[derive(Debug)]
struct Layer {
    len: u64,
    /// Length of the part of the file that has not been truncated.
    visible: u64,
    pages: BTreeMap<u64, Box<[u8]>>,
}

impl CopyOnWrite {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let layer = Layer {
            len,
            visible: len,
            pages: BTreeMap::new(),
        };
        Ok(Self {
            file,
            layer: Mutex::new(layer),
        })
    }

    /// The current content of a page.
    fn page(&self, layer: &Layer, number: u64) -> io::Result<Box<[u8]>> {
        if let Some(page) = layer.pages.get(&number) {
            return Ok(page.clone());
        }
        let mut page = vec![0; usize::try_from(PAGE).map_err(io::Error::other)?];
        let start = number * PAGE;
        let there = layer.visible.saturating_sub(start).min(PAGE);
        let there = usize::try_from(there).map_err(io::Error::other)?;
        if let Some(part) = page.get_mut(..there) {
            self.file.read_exact_at(part, start)?;
        }
        Ok(page.into_boxed_slice())
    }

    /// Calls `each` for every page of a range, with the page's number, the first byte within it and
    /// the number of bytes.
    fn pages_of(
        offset: u64,
        len: usize,
        mut each: impl FnMut(u64, usize, usize) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut at, end) = (offset, offset + len as u64);
        while at < end {
            let within = at % PAGE;
            let count = (PAGE - within).min(end - at);
            let small = |value: u64| usize::try_from(value).map_err(io::Error::other);
            each(at / PAGE, small(within)?, small(count)?)?;
            at += count;
        }
        Ok(())
    }
}

fn outside() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "read beyond the end")
}

impl StorageBackend for CopyOnWrite {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.layer.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let layer = self.layer.lock();
        if offset + out.len() as u64 > layer.len {
            return Err(outside().into());
        }
        let len = out.len();
        let mut rest = out;
        Self::pages_of(offset, len, |number, within, count| {
            let page = self.page(&layer, number)?;
            let (part, left) = std::mem::take(&mut rest).split_at_mut(count);
            part.copy_from_slice(page.get(within..within + count).ok_or_else(outside)?);
            rest = left;
            Ok(())
        })?;
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut layer = self.layer.lock();
        let layer = &mut *layer;
        if len < layer.len {
            layer.visible = layer.visible.min(len);
            let last = len / PAGE;
            layer.pages.retain(|number, _| *number <= last);
            if let Some(page) = layer.pages.get_mut(&last) {
                let keep = usize::try_from(len % PAGE).map_err(io::Error::other)?;
                page.get_mut(keep..)
                    .into_iter()
                    .for_each(|rest| rest.fill(0));
            }
        }
        layer.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut layer = self.layer.lock();
        layer.len = layer.len.max(offset + data.len() as u64);
        let mut rest = data;
        Self::pages_of(offset, data.len(), |number, within, count| {
            let mut page = self.page(&layer, number)?;
            let (part, left) = rest.split_at(count);
            page.get_mut(within..within + count)
                .ok_or_else(outside)?
                .copy_from_slice(part);
            layer.pages.insert(number, page);
            rest = left;
            Ok(())
        })?;
        Ok(())
    }
}
