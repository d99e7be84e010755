//! Reads etcd's write-ahead log record by record.
//!
//! A record follows a word of 64 bits: 56 for its length and, if the highest is set, three for the
//! padding after it. Its CRC-32C continues that of the record before. Files end in zeros.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use prost::Message as _;

use super::error::Error;
use super::messages::Record;

pub(super) const ENTRY: i64 = 2;
/// The first record of a file, with the CRC at the end of the file before.
pub(super) const CRC: i64 = 4;
pub(super) const SNAPSHOT: i64 = 5;
/// No record is longer than a file.
const MAX_RECORD_BYTES: u64 = 128 << 20;

/// The files of a directory with this extension, by name.
pub(super) fn files(directory: &Path, extension: &str) -> Result<Vec<PathBuf>, Error> {
    let entries = fs::read_dir(directory).map_err(Error::file(directory))?;
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths.map_err(Error::file(directory))?;
    paths.retain(|path| path.extension().is_some_and(|it| it == extension));
    paths.sort();
    Ok(paths)
}

/// The very last record may be incomplete, because dockerd is writing it.
pub(super) fn each_record(
    directory: &Path,
    mut take: impl FnMut(Record) -> Result<(), Error>,
) -> Result<(), Error> {
    let (paths, mut crc) = (files(directory, "wal")?, None);
    for path in &paths {
        let mut file = BufReader::new(File::open(path).map_err(Error::file(path))?);
        let mut is_torn = false;
        while let Some(bytes) = frame(&mut file).map_err(Error::file(path))? {
            let record = Record::decode(&*bytes)
                .ok()
                .filter(|record| match (record.kind, crc) {
                    (CRC, None) => true,
                    (_, before) => {
                        record.crc == crc32c::crc32c_append(before.unwrap_or(0), &record.data)
                    }
                });
            let Some(record) = record else {
                is_torn = true;
                break;
            };
            crc = Some(record.crc);
            take(record)?;
        }
        let is_at_end = only_zeros(&mut file).map_err(Error::file(path))?;
        if !is_at_end || is_torn && Some(path) != paths.last() {
            return Err(Error::damaged(path, "a record has a wrong checksum"));
        }
    }
    Ok(())
}

/// The next record, as far as the file has it.
fn frame(file: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut word = [0; 8];
    match file.read_exact(&mut word) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let word = u64::from_le_bytes(word);
    let length = word & ((1 << 56) - 1);
    if length == 0 || length > MAX_RECORD_BYTES {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    file.take(length).read_to_end(&mut bytes)?;
    let padding = if word >> 63 == 1 { word >> 56 & 7 } else { 0 };
    io::copy(&mut file.take(padding), &mut io::sink())?;
    Ok(Some(bytes))
}

fn only_zeros(file: &mut impl Read) -> io::Result<bool> {
    let (zeros, mut block) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        match file.read(&mut block)? {
            0 => return Ok(true),
            length if block[..length] != zeros[..length] => return Ok(false),
            _ => {}
        }
    }
}
