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

/// Decodes UTF-8, or UTF-16 with a byte order mark. Lines end with `\n` in the result.
pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<String, String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");

    // No text has NUL, but UTF-16 without a mark is full of it, and can be valid UTF-8.
    let is_fault =
        |letter| letter == '\0' || (is_malformed && letter == char::REPLACEMENT_CHARACTER);
    let Some((before, _)) = text.split_once(is_fault) else {
        return Ok(text);
    };

    let line = before.matches('\n').count() + 1;
    Err(format!(
        "{name}:{line}: the line is neither UTF-8 nor UTF-16 with a byte order mark: save the file as UTF-8"
    ))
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

    /// The text in UTF-16, in both byte orders.
    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes]
            .map(|bytes| text.encode_utf16().flat_map(bytes).collect())
    }

    fn refusal(line: usize) -> Result<String, String> {
        Err(format!(
            "f:{line}: the line is neither UTF-8 nor UTF-16 with a byte order mark: save the file as UTF-8"
        ))
    }

    #[test]
    fn text_is_read_in_the_encodings_of_editors() {
        for end in ["\n", "\r\n", "\r"] {
            let plain = format!("a: é{end}b😀\u{fffd}{end}");
            let marked = format!("\u{feff}{plain}");
            let [little, big] = utf16(&marked);

            for bytes in [plain.into_bytes(), marked.into_bytes(), little, big] {
                let text = decode("f", &bytes).unwrap();
                assert_eq!(text, "a: é\nb😀\u{fffd}\n", "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        for unmarked in [utf16("a: 1\r\n"), utf16("é: 1\r\n")].concat() {
            assert_eq!(decode("f", &unmarked), refusal(1), "{unmarked:?}");
        }

        let latin_1 = &b"ab\r\nGr\xfc\xdfe"[..];
        let truncated = b"\xff\xfe\n\0a";
        for bytes in [latin_1, truncated, b"ab\nc\0d"] {
            assert_eq!(decode("f", bytes), refusal(2), "{bytes:?}");
        }
    }

    #[test]
    fn a_file_without_an_end_is_refused_at_the_limit() {
        let error = "/dev/zero is too large: the limit is 4 MiB";
        assert_eq!(text("/dev/zero").unwrap_err(), error);
        assert_eq!(text("/").unwrap_err(), "read /: is a directory");
    }
}
