//! Names of a log and its rotated predecessors: `NAME`, `NAME.1` (newest) ... `NAME.N`.
//! A compressed predecessor has the suffix `.gz`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::{FileExt as _, MetadataExt, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use flate2::{Compression, GzBuilder, read::GzDecoder};

/// The header of the subfield in a gzip header that holds a [`Fingerprint`]: two letters and the
/// length (RFC 1952 section 2.3.1.1).
const SUBFIELD: [u8; 4] = [b'S', b'w', 24, 0];
/// Where the fingerprint begins in a compressed file.
const FINGERPRINT_OFFSET: u64 = 16;

/// Inode and modification time of a plain file. It lets a reader recognise the compressed copy of
/// a file that it has open. The inode alone would not do: the next file often reuses it.
type Fingerprint = [u8; 24];

/// An open file of a log.
pub(crate) struct LogFile {
    pub(crate) file: File,
    /// Of the file that this one is the compressed copy of.
    original: Option<Fingerprint>,
}

impl LogFile {
    /// The compressed copy is complete before the plain file is removed, so one of them is found.
    fn open(log: &Path, index: u32) -> io::Result<Option<Self>> {
        let path = generation(log, index);
        if let Some(file) = unless_missing(File::open(&path))? {
            let original = None;
            return Ok(Some(Self { file, original }));
        }
        let Some(file) = unless_missing(File::open(compressed(&path)))? else {
            return Ok(None);
        };
        let mut original = Fingerprint::default();
        file.read_exact_at(&mut original, FINGERPRINT_OFFSET)?;
        let original = Some(original);
        Ok(Some(Self { file, original }))
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.original.is_some()
    }

    /// The text of a compressed file from its start, or of a plain one from its position.
    pub(crate) fn text(&self) -> io::Result<Box<dyn Read + Send>> {
        let mut file = self.file.try_clone()?;
        if !self.is_compressed() {
            return Ok(Box::new(file));
        }
        file.rewind()?;
        Ok(Box::new(GzDecoder::new(file)))
    }

    /// Whether both have the same lines. An inode is not reused while its file is open.
    fn is_same(&self, other: &Self) -> io::Result<bool> {
        Ok(match (self.original, other.original) {
            (Some(original), None) => original == fingerprint(&other.file)?,
            (None, Some(original)) => original == fingerprint(&self.file)?,
            (_, _) => self.file.metadata()?.ino() == other.file.metadata()?.ino(),
        })
    }

    fn position_in(&self, files: &[Self]) -> io::Result<Option<usize>> {
        for (position, other) in files.iter().enumerate().rev() {
            if self.is_same(other)? {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }
}

fn fingerprint(file: &File) -> io::Result<Fingerprint> {
    let metadata = file.metadata()?;
    let mut bytes = Fingerprint::default();
    bytes[..8].copy_from_slice(&metadata.ino().to_le_bytes());
    bytes[8..16].copy_from_slice(&metadata.mtime().to_le_bytes());
    bytes[16..].copy_from_slice(&metadata.mtime_nsec().to_le_bytes());
    Ok(bytes)
}

fn compressed(path: &Path) -> PathBuf {
    path.with_added_extension("gz")
}

/// Replaces the newest rotated file by a compressed copy. After a failure the plain file stays.
pub(crate) fn compress_newest(log: &Path) -> io::Result<()> {
    let (path, partial) = (generation(log, 1), log.with_added_extension("partial"));
    let mut plain = File::open(&path)?;
    // The kernel's own timestamps are too coarse to tell two quickly written files apart.
    plain.set_modified(std::time::SystemTime::now())?;
    let header = GzBuilder::new().extra([&SUBFIELD[..], &fingerprint(&plain)?].concat());
    let mut options = OpenOptions::new();
    let copy = options.write(true).create(true).truncate(true).mode(0o640);
    let mut encoder = header.write(copy.open(&partial)?, Compression::default());
    let written = io::copy(&mut plain, &mut encoder)
        .and_then(|_bytes| encoder.finish()?.sync_all())
        .and_then(|()| fs::rename(&partial, compressed(&path)));
    fs::remove_file(if written.is_ok() { path } else { partial })?;
    written
}

/// `log` itself for 0, its `generation`-th predecessor else.
pub(crate) fn generation(log: &Path, generation: u32) -> PathBuf {
    if generation == 0 {
        return log.to_owned();
    }
    let mut name = log.as_os_str().to_owned();
    name.push(format!(".{generation}"));
    PathBuf::from(name)
}

/// Makes room for a new current file: everything moves one up, what exceeds `max_files` is removed.
pub(crate) fn rotate(log: &Path, max_files: u32) -> io::Result<()> {
    let oldest = max_files.max(1) - 1;
    let forms = |index| [generation(log, index), compressed(&generation(log, index))];
    for path in forms(oldest) {
        unless_missing(fs::remove_file(path))?;
    }
    for index in (0..oldest).rev() {
        for (from, to) in forms(index).into_iter().zip(forms(index + 1)) {
            unless_missing(fs::rename(from, to))?;
        }
    }
    Ok(())
}

/// Every existing file, oldest first, opened. A rotation in between can neither hide nor repeat
/// one: files only move to higher numbers while we walk up, and one met twice is recognised.
pub(crate) fn open_all(log: &Path) -> io::Result<Vec<LogFile>> {
    let mut newest_first = Vec::new();
    // During a rotation one number is unused.
    let mut missing = 0;
    for index in 0.. {
        match LogFile::open(log, index)? {
            Some(file) => {
                missing = 0;
                if file.position_in(&newest_first)?.is_none() {
                    newest_first.push(file);
                }
            }
            None if missing == 0 => missing = 1,
            None => break,
        }
    }
    newest_first.reverse();
    Ok(newest_first)
}

/// The file that was written after `current`, or `None` while `current` is still the newest.
pub(crate) fn successor(log: &Path, current: &LogFile) -> io::Result<Option<LogFile>> {
    let files = open_all(log)?;
    // A file that was rotated away altogether is followed by the oldest that is left.
    let next = current
        .position_in(&files)?
        .map_or(0, |position| position + 1);
    Ok(files.into_iter().nth(next))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(files: Vec<LogFile>) -> Vec<String> {
        let read = |file: LogFile| io::read_to_string(file.text().unwrap()).unwrap();
        files.into_iter().map(read).collect()
    }

    #[test]
    fn rotation_keeps_the_newest_and_successors_follow_the_order_of_writing() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("json.log");
        fs::write(&log, "1").unwrap();
        let first = LogFile::open(&log, 0).unwrap().unwrap();
        assert!(successor(&log, &first).unwrap().is_none());
        for text in ["2", "3", "4"] {
            rotate(&log, 3).unwrap();
            fs::write(&log, text).unwrap();
        }
        assert_eq!(contents(open_all(&log).unwrap()), ["2", "3", "4"]);
        let after_lost = successor(&log, &first).unwrap().unwrap();
        assert_eq!(
            contents(vec![after_lost]),
            ["2"],
            "the first is gone, the oldest follows"
        );
        let third = LogFile::open(&log, 1).unwrap().unwrap();
        let fourth = successor(&log, &third).unwrap().unwrap();
        assert!(successor(&log, &fourth).unwrap().is_none());
    }

    #[test]
    fn an_open_file_keeps_its_place_when_it_is_compressed() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("json.log");
        let mut open = None;
        for text in ["1", "2", "3", "4"] {
            fs::write(&log, text).unwrap();
            if text == "3" {
                open = LogFile::open(&log, 0).unwrap();
            }
            rotate(&log, 4).unwrap();
            compress_newest(&log).unwrap();
        }
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 3);
        assert_eq!(contents(open_all(&log).unwrap()), ["2", "3", "4"]);
        let next = successor(&log, &open.unwrap()).unwrap().unwrap();
        assert!(next.is_compressed());
        assert_eq!(contents(vec![next]), ["4"]);
    }

    #[test]
    fn a_single_file_is_dropped_on_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("json.log");
        fs::write(&log, "1").unwrap();
        rotate(&log, 1).unwrap();
        assert!(!log.exists());
        assert!(open_all(&log).unwrap().is_empty());
    }
}
