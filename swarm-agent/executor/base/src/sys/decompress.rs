//! Reads a stream that may be compressed. gzip is built in; the other formats need the host's tool.
//! Blocks.

use std::io::{self, Cursor, ErrorKind, Read};
use std::process::{Child, ChildStdout, Command, Stdio};

use flate2::read::MultiGzDecoder;

/// As many bytes as [`Compression::of`] looks at.
const MAGIC_BYTES: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Gzip,
    Zstd,
    Bzip2,
    Xz,
}

impl Compression {
    /// From the first bytes of a file.
    pub fn of(start: &[u8]) -> Option<Self> {
        match start {
            [0x1f, 0x8b, 8, ..] => Some(Self::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            // With the magic of the first block, because a tar file begins with any name.
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', ..] => Some(Self::Bzip2),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            _ => None,
        }
    }

    pub fn tool(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
            Self::Xz => "xz",
        }
    }
}

/// The reader fails at its end if the compressed data was damaged or incomplete.
pub fn decompressed(mut input: impl Read + Send + 'static) -> io::Result<Box<dyn Read>> {
    let mut start = Vec::new();
    input.by_ref().take(MAGIC_BYTES).read_to_end(&mut start)?;
    let compression = Compression::of(&start);
    let input = Cursor::new(start).chain(input);
    Ok(match compression {
        None => Box::new(input),
        Some(Compression::Gzip) => Box::new(MultiGzDecoder::new(input)),
        Some(other) => Box::new(Tool::start(other.tool(), input)?),
    })
}

/// A process that decompresses. It is killed when this is dropped.
struct Tool {
    name: &'static str,
    process: Child,
    output: ChildStdout,
}

impl Tool {
    fn start(name: &'static str, mut input: impl Read + Send + 'static) -> io::Result<Self> {
        let mut command = Command::new(name);
        command.arg("-dc").stderr(Stdio::null());
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = process.map_err(|error| {
            if error.kind() != ErrorKind::NotFound {
                return error;
            }
            io::Error::other(format!(
                "it is compressed with {name}, which is not installed on this node"
            ))
        })?;
        let pipes = process.stdin.take().zip(process.stdout.take());
        let (mut stdin, output) = pipes.ok_or(ErrorKind::BrokenPipe)?;
        // After a failure the tool lacks the end of its input, and fails itself.
        std::thread::spawn(move || io::copy(&mut input, &mut stdin));
        Ok(Self {
            name,
            process,
            output,
        })
    }
}

impl Read for Tool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.output.read(buffer)?;
        if count == 0 && !buffer.is_empty() && !self.process.wait()?.success() {
            let reason = format!("its {} data is damaged or incomplete", self.name);
            return Err(io::Error::other(reason));
        }
        Ok(count)
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        if let Err(error) = self.process.kill().and_then(|()| self.process.wait()) {
            tracing::warn!(%error, tool = self.name, "cannot end a decompression");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> io::Result<String> {
        io::read_to_string(decompressed(Cursor::new(bytes.to_vec()))?)
    }

    #[test]
    fn each_format_is_recognized_and_a_truncated_stream_fails() {
        for tool in ["gzip", "zstd", "bzip2", "xz"] {
            let line = format!("printf content | {tool}");
            let output = Command::new("sh").args(["-c", &line]).output().unwrap();
            let bytes = output.stdout;
            assert_eq!(read(&bytes).unwrap(), "content", "{tool}");
            assert!(read(&bytes[..bytes.len() - 3]).is_err(), "{tool}");
        }
        assert_eq!(read(b"BZh is a name").unwrap(), "BZh is a name");
    }
}
