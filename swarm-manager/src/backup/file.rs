//! The format of a backup. Later releases have to read it.
//!
//! ```text
//!   swarm-backup 1\n     the format's version
//!   {...}\n              `Header`, JSON in clear text
//!   SUM\n                SHA-256 of the two lines above, hexadecimal
//!   per chunk: its length (4 bytes, big endian), then the sealed chunk
//! ```
//!
//! The chunks hold the content of a snapshot. Each is bound to SUM and to its position, so it
//! cannot be moved, left out or taken from another backup, and the header is authenticated with
//! it. An empty chunk is the last one.

use std::io::{self, BufRead, Read, Write};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use swarm_model::{
    autolock::SecretKey, feature_level, store::Store, time::Timestamp, types::FeatureLevel,
};

use crate::raft::storage::snapshot::{read_store, write_store};

const MAGIC: &str = "swarm-backup ";
const VERSION: &str = "1";
/// Longest content of a chunk.
const CHUNK_BYTES: usize = 256 * 1024;
/// What sealing adds: nonce and authentication tag.
const SEAL_BYTES: usize = 40;
const MAX_LINE_BYTES: u64 = 4096;
/// What [`Header::key_check`] is bound to.
const KEY_CHECK: &[u8] = b"backup/key";

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    #[error("the file is not a backup of a swarm")]
    NotABackup,
    #[error("the backup has format {0:?}, which only a later version reads")]
    Format(String),
    #[error("the backup needs feature level {level}: install version {written_by} or later")]
    Newer { level: u32, written_by: String },
    #[error("the backup is encrypted with another key")]
    WrongKey,
    #[error("the backup is truncated")]
    Truncated,
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    #[error("the backup cannot be read: {0}")]
    Io(io::Error),
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        let (kind, text) = (error.kind(), error.to_string());
        if kind == io::ErrorKind::UnexpectedEof {
            Self::Truncated
        } else if kind == io::ErrorKind::InvalidData {
            Self::Damaged(text)
        } else {
            Self::Io(error)
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Header {
    /// RFC 3339.
    created_at: String,
    /// The version of the manager.
    written_by: String,
    /// The feature level that a reader needs.
    level: FeatureLevel,
    /// An empty value sealed with the key, hexadecimal. It distinguishes a wrong key from damage,
    /// and its random nonce makes the header unique.
    key_check: String,
}

/// Writes a backup of `store`, one chunk with each call of `send`.
pub(crate) fn write(
    store: &Store,
    key: &SecretKey,
    now: Timestamp,
    mut send: impl FnMut(Vec<u8>) -> io::Result<()>,
) -> io::Result<()> {
    let header = Header {
        created_at: swarm_api::json::rfc3339(now),
        written_by: env!("CARGO_PKG_VERSION").to_owned(),
        level: feature_level::of(store),
        key_check: hex::encode(seal(key, KEY_CHECK, &[])?),
    };
    let lines = format!("{MAGIC}{VERSION}\n{}\n", serde_json::to_string(&header)?);
    let sum = hex::encode(Sha256::digest(&lines));
    send(format!("{lines}{sum}\n").into_bytes())?;
    let mut writer = Writer {
        chunks: Chunks { key, sum, next: 0 },
        buffer: Vec::with_capacity(CHUNK_BYTES),
        send,
    };
    write_store(store, &mut writer)?;
    writer.flush()?;
    writer.send_chunk()
}

/// Reads a whole backup. Succeeds only if every byte of it is authentic.
pub(crate) fn read(mut input: impl BufRead, key: &SecretKey) -> Result<Store, BackupError> {
    let (header, sum) = read_header(&mut input)?;
    let key_check = hex::decode(&header.key_check).unwrap_or_default();
    swarm_cipher::unseal(key.bytes(), KEY_CHECK, &key_check).ok_or(BackupError::WrongKey)?;
    if header.level > feature_level::CURRENT {
        return Err(BackupError::Newer {
            level: header.level.0,
            written_by: header.written_by,
        });
    }
    let mut reader = Reader {
        chunks: Chunks { key, sum, next: 0 },
        input,
        chunk: io::Cursor::default(),
        ended: false,
    };
    let store = read_store(&mut reader)?;
    if reader.read(&mut [0])? > 0 || !reader.input.fill_buf()?.is_empty() {
        return Err(BackupError::Damaged("data follows its end".to_owned()));
    }
    Ok(store)
}

/// The header and its checksum.
fn read_header(input: &mut impl BufRead) -> Result<(Header, String), BackupError> {
    let mut line = || -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        let mut limited = input.by_ref().take(MAX_LINE_BYTES);
        limited.read_until(b'\n', &mut line)?;
        Ok(line)
    };
    let first = line()?;
    let version = first.strip_prefix(MAGIC.as_bytes());
    let version = version.and_then(|rest| rest.strip_suffix(b"\n"));
    let version = version.ok_or(BackupError::NotABackup)?;
    if version != VERSION.as_bytes() {
        return Err(BackupError::Format(String::from_utf8_lossy(version).into()));
    }
    let (json, stated) = (line()?, line()?);
    let sum = hex::encode(Sha256::digest([first.as_slice(), &json].concat()));
    if stated != format!("{sum}\n").as_bytes() {
        return Err(if input.fill_buf()?.is_empty() {
            BackupError::Truncated
        } else {
            BackupError::Damaged("the checksum of its header is wrong".to_owned())
        });
    }
    let header = serde_json::from_slice(&json);
    let header = header.map_err(|error| BackupError::Damaged(error.to_string()))?;
    Ok((header, sum))
}

fn seal(key: &SecretKey, context: &[u8], plain: &[u8]) -> io::Result<Vec<u8>> {
    let sealed = swarm_cipher::seal(key.bytes(), context, plain);
    sealed.ok_or_else(|| io::Error::other("encryption failed"))
}

/// The position in the sequence of chunks.
struct Chunks<'a> {
    key: &'a SecretKey,
    sum: String,
    next: u64,
}

impl Chunks<'_> {
    /// What the next chunk is bound to.
    fn advance(&mut self) -> String {
        self.next += 1;
        format!("backup/{}/{}", self.sum, self.next)
    }
}

struct Writer<'a, F> {
    chunks: Chunks<'a>,
    buffer: Vec<u8>,
    send: F,
}

impl<F: FnMut(Vec<u8>) -> io::Result<()>> Writer<'_, F> {
    fn send_chunk(&mut self) -> io::Result<()> {
        let context = self.chunks.advance();
        let sealed = seal(self.chunks.key, context.as_bytes(), &self.buffer)?;
        self.buffer.clear();
        let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        (self.send)([length.to_be_bytes().as_slice(), &sealed].concat())
    }
}

impl<F: FnMut(Vec<u8>) -> io::Result<()>> Write for Writer<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == CHUNK_BYTES {
            self.send_chunk()?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(()); // an empty chunk would end the backup
        }
        self.send_chunk()
    }
}

struct Reader<'a, R> {
    chunks: Chunks<'a>,
    input: R,
    chunk: io::Cursor<Vec<u8>>,
    ended: bool,
}

impl<R: Read> Reader<'_, R> {
    fn next_chunk(&mut self) -> io::Result<Vec<u8>> {
        let context = self.chunks.advance();
        let number = self.chunks.next;
        let damaged = |what| {
            let text = format!("chunk {number} {what}");
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let mut length = [0; 4];
        self.input.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > CHUNK_BYTES + SEAL_BYTES {
            return Err(damaged("has an impossible length"));
        }
        let mut sealed = vec![0; length];
        self.input.read_exact(&mut sealed)?;
        let plain = swarm_cipher::unseal(self.chunks.key.bytes(), context.as_bytes(), &sealed);
        plain.ok_or_else(|| damaged("fails authentication"))
    }
}

impl<R: Read> Read for Reader<'_, R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if !self.ended && self.chunk.fill_buf()?.is_empty() {
            self.chunk = io::Cursor::new(self.next_chunk()?);
            self.ended = self.chunk.get_ref().is_empty();
        }
        self.chunk.read(bytes)
    }
}
