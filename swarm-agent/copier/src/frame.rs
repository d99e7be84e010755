//! The stream's format. It consists of batches: a length, then whole frames. Numbers are 64 bits
//! wide and little-endian, and byte strings follow their length of 32 bits.
//!
//! The frames describe a walk through the tree, depth first and in the order of names.

use std::io::{self, Read};

/// Names the format and its version.
const MAGIC: &[u8] = b"swarm-copier-1";
/// The most that a receiver allocates.
pub(crate) const MAX_BATCH_BYTES: usize = 2 << 20;

/// The result of a pass, which is the same at both ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Random, and not 0. The next pass names it as its base.
    pub id: u64,
    /// The names in the source, except those of directories.
    pub files: u64,
    /// The content of the source's files, without holes.
    pub total_bytes: u64,
    /// The content that this pass has sent.
    pub sent_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Frame<'a> {
    /// Enters the top directory.
    Begin {
        is_full: bool,
    },
    /// The bytes of the source that are done. It may come between any two frames.
    Progress(u64),
    /// `is_full`: all entries follow, and the receiver removes any other.
    Enter {
        name: &'a [u8],
        is_full: bool,
    },
    /// The attributes are empty if the directory has vanished.
    Leave {
        attributes: &'a [u8],
    },
    Remove {
        name: &'a [u8],
    },
    /// Opens a regular file, whose whole content follows.
    File {
        name: &'a [u8],
        length: u64,
    },
    /// Opens a regular file of the last pass, whose changes follow.
    Patch {
        name: &'a [u8],
        old_length: u64,
        length: u64,
    },
    Data {
        offset: u64,
        bytes: &'a [u8],
    },
    Zeros {
        start: u64,
        end: u64,
    },
    /// Closes the regular file.
    Close {
        attributes: &'a [u8],
    },
    /// A symbolic link to `target`, a device, a FIFO or a socket.
    Special {
        name: &'a [u8],
        target: &'a [u8],
        attributes: &'a [u8],
    },
    /// A hard link to an earlier file, whose path begins at the top directory.
    Link {
        name: &'a [u8],
        target: &'a [u8],
    },
    /// Only in a snapshot's spool: the content of the open file is in the next clone.
    Cloned,
    End(Summary),
    /// The sender has failed, with this message.
    Error(&'a [u8]),
}

impl<'a> Frame<'a> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |tag: u8, numbers: &[u64], strings: &[&[u8]]| {
            out.push(tag);
            put_fields(out, numbers, strings);
        };
        match *self {
            Self::Begin { is_full } => put(1, &[is_full.into()], &[MAGIC]),
            Self::Progress(bytes) => put(2, &[bytes], &[]),
            Self::Enter { name, is_full } => put(3, &[is_full.into()], &[name]),
            Self::Leave { attributes } => put(4, &[], &[attributes]),
            Self::Remove { name } => put(5, &[], &[name]),
            Self::File { name, length } => put(6, &[length], &[name]),
            Self::Patch {
                name,
                old_length,
                length,
            } => put(7, &[old_length, length], &[name]),
            Self::Data { offset, bytes } => put(8, &[offset], &[bytes]),
            Self::Zeros { start, end } => put(9, &[start, end], &[]),
            Self::Close { attributes } => put(10, &[], &[attributes]),
            Self::Special {
                name,
                target,
                attributes,
            } => put(11, &[], &[name, target, attributes]),
            Self::Link { name, target } => put(12, &[], &[name, target]),
            Self::End(it) => put(13, &[it.id, it.files, it.total_bytes, it.sent_bytes], &[]),
            Self::Error(message) => put(14, &[], &[message]),
            Self::Cloned => put(15, &[], &[]),
        }
    }

    pub(crate) fn decode(input: &mut Fields<'a>) -> io::Result<Self> {
        Ok(match input.array::<1>()?[0] {
            1 => match (input.number()?, input.string()?) {
                (full, MAGIC) => Self::Begin { is_full: full != 0 },
                _ => return Err(invalid("unknown format")),
            },
            2 => Self::Progress(input.number()?),
            3 => Self::Enter {
                is_full: input.number()? != 0,
                name: input.name()?,
            },
            4 => Self::Leave {
                attributes: input.string()?,
            },
            5 => Self::Remove {
                name: input.name()?,
            },
            6 => Self::File {
                length: input.number()?,
                name: input.name()?,
            },
            7 => Self::Patch {
                old_length: input.number()?,
                length: input.number()?,
                name: input.name()?,
            },
            8 => Self::Data {
                offset: input.number()?,
                bytes: input.string()?,
            },
            9 => Self::Zeros {
                start: input.number()?,
                end: input.number()?,
            },
            10 => Self::Close {
                attributes: input.string()?,
            },
            11 => Self::Special {
                name: input.name()?,
                target: input.string()?,
                attributes: input.string()?,
            },
            12 => Self::Link {
                name: input.name()?,
                target: input.path()?,
            },
            13 => Self::End(Summary {
                id: input.number()?,
                files: input.number()?,
                total_bytes: input.number()?,
                sent_bytes: input.number()?,
            }),
            14 => Self::Error(input.string()?),
            15 => Self::Cloned,
            _ => return Err(invalid("unknown frame")),
        })
    }
}

pub(crate) fn put_fields(out: &mut Vec<u8>, numbers: &[u64], strings: &[&[u8]]) {
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
    for string in strings {
        out.extend_from_slice(&length_of(string));
        out.extend_from_slice(string);
    }
}

/// What precedes a string or a batch. The receiver refuses a length that is out of range.
pub(crate) fn length_of(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes()
}

/// Reads no byte beyond the batch, so that something else can follow a stream.
pub(crate) fn read_batch(input: &mut dyn Read, batch: &mut Vec<u8>) -> io::Result<()> {
    let truncated = |error: io::Error| {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            io::Error::new(error.kind(), "the stream ended before the copy was whole")
        } else {
            error
        }
    };
    let mut length = [0; 4];
    input.read_exact(&mut length).map_err(truncated)?;
    let length = u32::from_le_bytes(length) as usize;
    if !(1..=MAX_BATCH_BYTES).contains(&length) {
        return Err(invalid("batch length out of range"));
    }
    batch.resize(length, 0);
    input.read_exact(batch).map_err(truncated)
}

/// The bytes that are yet to be decoded.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Fields<'a> {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let parts = self.0.split_first_chunk();
        let (first, rest) = parts.ok_or_else(|| invalid("truncated frame"))?;
        self.0 = rest;
        Ok(*first)
    }

    pub(crate) fn number(&mut self) -> io::Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn string(&mut self) -> io::Result<&'a [u8]> {
        let length = u32::from_le_bytes(self.array()?) as usize;
        let string = self.0.split_off(..length);
        string.ok_or_else(|| invalid("truncated frame"))
    }

    fn name(&mut self) -> io::Result<&'a [u8]> {
        let name = Some(self.string()?).filter(|name| is_name(name));
        name.ok_or_else(|| invalid("bad file name"))
    }

    fn path(&mut self) -> io::Result<&'a [u8]> {
        let is_path = |path: &&[u8]| path.split(|byte| *byte == b'/').all(is_name);
        let path = Some(self.string()?).filter(is_path);
        path.ok_or_else(|| invalid("bad target of a hard link"))
    }
}

/// Whether this names an entry of a directory, and nothing beyond it.
fn is_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..")
        && name.len() <= 255
        && !name.contains(&b'/')
        && !name.contains(&0)
}

pub(crate) fn invalid(problem: &str) -> io::Error {
    let message = format!("invalid copy stream: {problem}");
    io::Error::new(io::ErrorKind::InvalidData, message)
}
