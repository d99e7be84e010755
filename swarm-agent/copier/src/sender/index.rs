//! What the receiver has after a pass, in the order of the walk. A pass reads the index of the
//! last one from start to end while it writes its own.
//!
//! The file is never synced. It ends with a checksum, and one that a power cut has damaged only
//! makes the next pass a full one.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::mem;
use std::path::{Path, PathBuf};

use blake3::{Hash, Hasher};

const FILE: &str = "index-1";
const UNFINISHED: &str = "index.new";
const BUFFER_BYTES: usize = 64 * 1024;

/// It follows a name, which is empty for `Block` and `Leave`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// Its entries and a `Leave` follow.
    Directory,
    /// The digest of the directory's attributes.
    Leave(Hash),
    /// The first name of a regular file. Its blocks follow, except those that have only zeros.
    File(FileRecord),
    Block {
        offset: u64,
        digest: Hash,
    },
    /// The digest of its attributes and its target.
    Special(Hash),
    /// The digest of the path of the inode's first name.
    Link(Hash),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileRecord {
    pub(super) length: u64,
    pub(super) attributes: Hash,
    /// Present if the file is settled.
    pub(super) stamp: Option<Hash>,
}

pub(super) struct Writer {
    directory: PathBuf,
    file: BufWriter<Checksummed>,
}

struct Checksummed(File, Hasher);

impl io::Write for Checksummed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Writer {
    pub(super) fn create(directory: &Path, id: u64) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let file = Checksummed(File::create(directory.join(UNFINISHED))?, Hasher::new());
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
        file.write_all(&id.to_le_bytes())?;
        let directory = directory.to_owned();
        Ok(Self { directory, file })
    }

    pub(super) fn put(&mut self, name: &[u8], record: Record) -> io::Result<()> {
        let (tag, number, digests) = match record {
            Record::Directory => (0, None, [None, None]),
            Record::Leave(digest) => (1, None, [Some(digest), None]),
            Record::Special(digest) => (2, None, [Some(digest), None]),
            Record::Link(digest) => (3, None, [Some(digest), None]),
            Record::Block { offset, digest } => (4, Some(offset), [Some(digest), None]),
            Record::File(it) => {
                let tag = 5 + u8::from(it.stamp.is_some());
                (tag, Some(it.length), [Some(it.attributes), it.stamp])
            }
        };
        let length = u8::try_from(name.len()).map_err(io::Error::other)?;
        self.file.write_all(&[tag, length])?;
        self.file.write_all(name)?;
        if let Some(number) = number {
            self.file.write_all(&number.to_le_bytes())?;
        }
        let mut digests = digests.iter().flatten();
        digests.try_for_each(|digest| self.file.write_all(digest.as_bytes()))
    }

    /// Replaces the index of the last pass.
    pub(super) fn commit(self) -> io::Result<()> {
        let Checksummed(mut file, hasher) = self.file.into_inner()?;
        file.write_all(hasher.finalize().as_bytes())?;
        // ext4 writes a file out at once if its rename replaces another.
        let path = self.directory.join(FILE);
        if path.try_exists()? {
            fs::remove_file(&path)?;
        }
        fs::rename(self.directory.join(UNFINISHED), path)
    }
}

/// The default is empty.
#[derive(Default)]
pub(super) struct Reader {
    file: Option<BufReader<io::Take<File>>>,
    next: Option<(Vec<u8>, Record)>,
}

impl Reader {
    /// `None` unless there is a whole index of that pass.
    pub(super) fn open(directory: &Path, id: u64) -> Option<Self> {
        let mut file = File::open(directory.join(FILE)).ok()?;
        let length = file.metadata().ok()?.len().checked_sub(32)?;
        let mut hasher = Hasher::new();
        let mut content = BufReader::with_capacity(BUFFER_BYTES, (&file).take(length));
        while let bytes @ [_, ..] = content.fill_buf().ok()? {
            let read = bytes.len();
            hasher.update(bytes);
            content.consume(read);
        }
        (hasher.finalize() == array::<32>(&mut file).ok()?).then_some(())?;
        file.rewind().ok()?;
        let mut file = BufReader::with_capacity(BUFFER_BYTES, file.take(length));
        (array(&mut file).ok()? == id.to_le_bytes()).then_some(())?;
        let next = read_record(&mut file).ok()?;
        let file = Some(file);
        Some(Self { file, next })
    }

    pub(super) fn peek(&self) -> Option<Record> {
        self.next.as_ref().map(|(_, record)| *record)
    }

    /// The name of the next entry of the current directory.
    pub(super) fn peek_name(&self) -> Option<&[u8]> {
        let name = self.next.as_ref().map(|(name, _)| &name[..]);
        name.filter(|name| !name.is_empty())
    }

    pub(super) fn pop(&mut self) -> io::Result<(Vec<u8>, Record)> {
        let next = self.file.as_mut().map(read_record).transpose()?.flatten();
        let record = mem::replace(&mut self.next, next);
        record.ok_or_else(|| io::Error::other("the index of the last pass ends early"))
    }

    /// The next block of the current file, if it begins before `end`.
    pub(super) fn pop_block(&mut self, end: u64) -> io::Result<Option<(u64, Hash)>> {
        if let Some(Record::Block { offset, digest }) = self.peek()
            && offset < end
        {
            self.pop()?;
            return Ok(Some((offset, digest)));
        }
        Ok(None)
    }

    /// Skips what is left of an entry whose record has been taken.
    pub(super) fn skip_content(&mut self, record: Record) -> io::Result<()> {
        let mut depth = usize::from(record == Record::Directory);
        while depth > 0 {
            match self.pop()?.1 {
                Record::Directory => depth += 1,
                Record::Leave(_) => depth -= 1,
                Record::File(_) | Record::Block { .. } | Record::Special(_) | Record::Link(_) => {}
            }
        }
        while self.pop_block(u64::MAX)?.is_some() {}
        Ok(())
    }
}

fn read_record(file: &mut impl io::BufRead) -> io::Result<Option<(Vec<u8>, Record)>> {
    if file.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let [tag, length] = array(file)?;
    let mut name = vec![0; length.into()];
    file.read_exact(&mut name)?;
    let number = (tag >= 4).then(|| array(file)).transpose()?;
    let number = number.map_or(0, u64::from_le_bytes);
    let mut digest = || array(file).map(Hash::from_bytes);
    let record = match tag {
        0 => Record::Directory,
        1 => Record::Leave(digest()?),
        2 => Record::Special(digest()?),
        3 => Record::Link(digest()?),
        4 => Record::Block {
            offset: number,
            digest: digest()?,
        },
        _ => Record::File(FileRecord {
            length: number,
            attributes: digest()?,
            stamp: (tag == 6).then(digest).transpose()?,
        }),
    };
    Ok(Some((name, record)))
}

fn array<const N: usize>(file: &mut impl io::Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes).map(|()| bytes)
}
