//! The files that the command line reads: their size is limited, and text can have the encodings
//! that editors write.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

pub(crate) const MIB: usize = 1 << 20;
/// The largest stack file, env file, certificate or key.
pub(crate) const MAX_TEXT: usize = 4 * MIB;
/// The largest file that is read for a secret or config. The managers' limits are lower.
pub(crate) const MAX_CONTENT: usize = MIB;
/// The longest reply to a prompt.
pub(crate) const MAX_LINE: u64 = 4096;

/// A file's content, if it has at most `limit` bytes. It can be a pipe or a device.
pub(crate) fn bytes(path: &Path, limit: usize) -> Result<Vec<u8>, String> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| format!("open {name}: {}", reason(&error)))?;
    limited(&name, file, limit)
}

/// All of a stream, if it has at most `limit` bytes.
pub(crate) fn limited(name: &str, source: impl Read, limit: usize) -> Result<Vec<u8>, String> {
    let mut data = Vec::new();
    let read = source.take(limit as u64 + 1).read_to_end(&mut data);
    read.map_err(|error| format!("read {name}: {}", reason(&error)))?;
    if data.len() > limit {
        let limit = limit / MIB;
        return Err(format!("{name} is too large: the limit is {limit} MiB"));
    }
    Ok(data)
}

/// A file's text.
pub(crate) fn text(path: &str) -> Result<String, String> {
    decode(path, &bytes(Path::new(path), MAX_TEXT)?)
}

/// An error in Go's words: lower case, without its number.
pub(crate) fn reason(error: &io::Error) -> String {
    let text = error.to_string().to_lowercase();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

/// Decodes UTF-8 or UTF-16, with or without a byte order mark. Lines end with `\n` in the result.
pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<String, String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        // A byte that is left over becomes an unpaired surrogate.
        let pairs = bytes.chunks(2).map(<[u8; 2]>::try_from);
        let letters = char::decode_utf16(pairs.map(|pair| pair.map_or(0xd800, unit)));
        letters.map(|letter| letter.unwrap_or('\0')).collect()
    };
    // NUL stands for what cannot be decoded: no text has it.
    let text: String = match bytes {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => utf16(u16::from_be_bytes),
        _ => match bytes.utf8_chunks().next() {
            Some(chunk) if chunk.invalid().is_empty() => chunk.valid().to_owned(),
            Some(chunk) => format!("{}\0", chunk.valid()),
            None => String::new(),
        },
    };
    let text = text.trim_start_matches('\u{feff}');
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    match text.split_once('\0') {
        None => Ok(text),
        Some((before, _)) => {
            let line = before.matches('\n').count() + 1;
            Err(format!(
                "{name}:{line}: the line is not UTF-8 or UTF-16 text: save the file as UTF-8"
            ))
        }
    }
}

/// Removes `.` and `..` from an absolute path, without looking at the disk.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            cleaned.pop();
        } else if part != Component::CurDir {
            cleaned.push(part);
        }
    }
    cleaned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_in_the_encodings_of_editors() {
        for written in ["a: é\r\nb😀\r\n", "\u{feff}a: é\nb😀\n", "a: é\rb😀\r"] {
            let utf16 =
                |bytes: fn(u16) -> [u8; 2]| written.encode_utf16().flat_map(bytes).collect();
            let encoded: [Vec<u8>; 3] = [
                written.into(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ];
            for bytes in encoded {
                assert_eq!(decode("f", &bytes).unwrap(), "a: é\nb😀\n", "{bytes:?}");
            }
        }
        for bytes in [&b"ab\nGr\xfc\xdfe"[..], b"ab\nc\0d", b"\xff\xfe\n\0a"] {
            let error = "f:2: the line is not UTF-8 or UTF-16 text: save the file as UTF-8";
            assert_eq!(decode("f", bytes).unwrap_err(), error);
        }
    }

    #[test]
    fn a_file_without_an_end_is_refused_at_the_limit() {
        let error = "/dev/zero is too large: the limit is 4 MiB";
        assert_eq!(text("/dev/zero").unwrap_err(), error);
        assert_eq!(text("/").unwrap_err(), "read /: is a directory");
    }
}
