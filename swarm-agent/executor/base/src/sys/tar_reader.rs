//! Reads a tar archive of any origin in bounded memory. Blocks.
//!
//! The `tar` crate keeps an entry's long names, PAX records and sparse map in memory, whatever size
//! the archive states. So the bytes that it reads on its way to an entry are counted. It passes
//! over unread content by seeking, which does not count.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::rc::Rc;
use std::{fmt, iter};

use tar::{Archive, Entry};

/// For all headers of one entry. That is 64 extended attributes of the kernel's maximum size, or
/// 170,000 segments of a sparse file.
const MAX_HEADER_BYTES: u64 = 4 << 20;
/// Linux's `PATH_MAX`, without the final NUL.
const MAX_NAME_BYTES: usize = 4095;

/// The bytes of headers that may still be read; `None` while the caller reads content.
type Budget = Rc<Cell<Option<u64>>>;
type Skip<R> = fn(&mut R, u64) -> io::Result<()>;

/// A tar archive whose entries have headers and names of limited size.
pub struct TarReader<R: Read> {
    archive: Archive<MeteredInput<R>>,
    budget: Budget,
}

impl<R: Read> fmt::Debug for TarReader<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TarReader").finish_non_exhaustive()
    }
}

impl<R: Read + Seek> TarReader<R> {
    /// Like [`Self::new`], but content that the caller skips is not read.
    pub fn seeking(input: R) -> Self {
        Self::with_skip(input, |input, bytes| {
            input.seek_relative(i64::try_from(bytes).map_err(io::Error::other)?)
        })
    }
}

impl<R: Read> TarReader<R> {
    pub fn new(input: R) -> Self {
        Self::with_skip(input, |input, bytes| {
            if io::copy(&mut Read::take(input, bytes), &mut io::sink())? < bytes {
                return Err(io::Error::other("unexpected EOF"));
            }
            Ok(())
        })
    }

    fn with_skip(input: R, skip: Skip<R>) -> Self {
        let budget = Budget::default();
        let mut archive = Archive::new(MeteredInput {
            input,
            skip,
            position: 0,
            budget: Rc::clone(&budget),
        });
        // Callers set the times, because the library ignores those in PAX records.
        archive.set_preserve_mtime(false);
        Self { archive, budget }
    }

    pub fn entries(
        &mut self,
    ) -> io::Result<impl Iterator<Item = io::Result<Entry<'_, MeteredInput<R>>>>> {
        let budget = Rc::clone(&self.budget);
        let mut entries = self.archive.entries_with_seek()?;
        Ok(iter::from_fn(move || {
            budget.set(Some(MAX_HEADER_BYTES));
            let entry = entries.next();
            budget.set(None);
            entry.map(|entry| entry.and_then(within_limits))
        }))
    }

    /// Returns the input, with whatever follows the archive.
    pub fn into_inner(self) -> R {
        self.archive.into_inner().input
    }
}

fn within_limits<R: Read>(entry: Entry<'_, R>) -> io::Result<Entry<'_, R>> {
    let kind = entry.header().entry_type();
    // These are entries of their own, which `Entry::pax_extensions` reads whole.
    let is_pax = kind.is_pax_global_extensions() || kind.is_pax_local_extensions();
    if is_pax && entry.size() > MAX_HEADER_BYTES {
        return Err(too_long_headers());
    }
    let link_bytes = entry.link_name_bytes().map_or(0, |name| name.len());
    if entry.path_bytes().len().max(link_bytes) > MAX_NAME_BYTES {
        let text = format!("invalid tar header: a name is longer than {MAX_NAME_BYTES} bytes");
        return Err(io::Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(entry)
}

fn too_long_headers() -> io::Error {
    let text = format!("invalid tar header: it is longer than {MAX_HEADER_BYTES} bytes");
    io::Error::new(ErrorKind::InvalidInput, text)
}

/// The input of a [`TarReader`]. It seeks only forwards.
#[derive(Debug)]
pub struct MeteredInput<R> {
    input: R,
    skip: Skip<R>,
    position: u64,
    budget: Budget,
}

impl<R: Read> Read for MeteredInput<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.position = self.position.saturating_add(count as u64);
        if let Some(left) = self.budget.get() {
            let left = left.checked_sub(count as u64);
            self.budget.set(Some(left.ok_or_else(too_long_headers)?));
        }
        Ok(count)
    }
}

impl<R> Seek for MeteredInput<R> {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Current(offset) = target else {
            return Err(ErrorKind::Unsupported.into());
        };
        let bytes = u64::try_from(offset).map_err(io::Error::other)?;
        (self.skip)(&mut self.input, bytes)?;
        self.position = self.position.saturating_add(bytes);
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use tar::{Builder, EntryType, Header};

    use super::*;

    fn header(mut header: Header, kind: EntryType, size: u64) -> Header {
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_cksum();
        header
    }

    /// The name and the size of each entry.
    fn list(mut reader: TarReader<impl Read>) -> io::Result<Vec<(String, u64)>> {
        let mut found = Vec::new();
        for entry in reader.entries()? {
            let entry = entry?;
            found.push((entry.path()?.display().to_string(), entry.size()));
        }
        Ok(found)
    }

    #[test]
    fn an_endless_tar_header_is_refused_after_a_bounded_read() {
        for (format, kind) in [
            (Header::new_gnu(), EntryType::GNULongName),
            (Header::new_gnu(), EntryType::GNULongLink),
            (Header::new_ustar(), EntryType::XHeader),
            (Header::new_ustar(), EntryType::XGlobalHeader),
            (Header::new_old(), EntryType::XHeader),
        ] {
            let header = header(format, kind, 1 << 32);
            let mut rest = io::repeat(b'a').take(4 * MAX_HEADER_BYTES);
            let input = header.as_bytes().as_slice().chain(&mut rest);
            let error = list(TarReader::new(input)).unwrap_err();
            assert_eq!(error.to_string(), too_long_headers().to_string());
            assert!(rest.limit() > 0, "{kind:?}");
        }
    }

    #[test]
    fn a_name_that_linux_cannot_have_is_refused() {
        let mut builder = Builder::new(Vec::new());
        let mut file = header(Header::new_gnu(), EntryType::Regular, 0);
        let name = "a".repeat(MAX_NAME_BYTES + 1);
        builder.append_data(&mut file, name, io::empty()).unwrap();
        let archive = builder.into_inner().unwrap();
        let error = list(TarReader::new(&archive[..])).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
    }

    #[test]
    fn long_paths_attributes_and_large_or_sparse_files_are_within_the_limits() {
        let (long, large) = ("d/".repeat(1000) + "file", MAX_HEADER_BYTES + 1);
        let mut builder = Builder::new(Vec::new());
        let value = vec![b'v'; 1 << 16];
        let records = [("SCHILY.xattr.user.a", &value[..])];
        builder.append_pax_extensions(records).unwrap();
        let mut file = header(Header::new_gnu(), EntryType::Regular, large);
        let content = io::repeat(1).take(large);
        builder.append_data(&mut file, &long, content).unwrap();
        let mut sparse = header(Header::new_gnu(), EntryType::GNUSparse, 0);
        let gnu = sparse.as_gnu_mut().unwrap();
        gnu.set_real_size(1 << 30);
        gnu.sparse[0].set_offset(1 << 30);
        gnu.sparse[0].set_length(0);
        let appended = builder.append_data(&mut sparse, "hole", io::empty());
        appended.unwrap();
        let archive = builder.into_inner().unwrap();
        let expected = [(long, large), ("hole".to_owned(), 1 << 30)];
        assert_eq!(list(TarReader::new(&archive[..])).unwrap(), expected);
        let seeking = TarReader::seeking(io::Cursor::new(&archive));
        assert_eq!(list(seeking).unwrap(), expected);
        let mut reader = TarReader::new(&archive[..]);
        let mut first = reader.entries().unwrap().next().unwrap().unwrap();
        assert_eq!(io::copy(&mut first, &mut io::sink()).unwrap(), large);
        list(TarReader::new(&archive[..1 << 20])).unwrap_err();
    }
}
