//! A file of variables as systemd reads it for `EnvironmentFile=` (systemd.exec(5)).

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::str::Chars;

const NEWLINES: [char; 2] = ['\n', '\r'];
const BLANKS: [char; 2] = [' ', '\t'];

/// The result of reading a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EnvironmentFile {
    /// The variables that the service gets.
    pub variables: BTreeMap<String, String>,
    /// The lines that systemd ignores or misreads, each with its number. They quote no value.
    pub warnings: Vec<String>,
}

/// A file of which systemd takes no variable.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {0} is not UTF-8 text, so systemd ignores the whole file: save it as UTF-8")]
pub struct NotUtf8(usize);

/// Reads a file.
pub fn parse(bytes: &[u8]) -> Result<EnvironmentFile, NotUtf8> {
    let text = String::from_utf8_lossy(bytes);
    let line_at = |offset: usize| text[..offset].matches('\n').count() + 1;
    if let Some(offset) = text.find('\0') {
        return Err(NotUtf8(line_at(offset)));
    }
    let (mut file, mut rest) = (EnvironmentFile::default(), &*text);
    while !rest.is_empty() {
        let offset = text.len() - rest.len();
        let mut warn = |why: &str| {
            file.warnings
                .push(format!("line {} {why}", line_at(offset)));
        };
        let (line, following) = rest.split_once(NEWLINES).unwrap_or((rest, ""));
        let content = line.trim_start_matches([' ', '\t', '\u{feff}']);
        let is_comment = content.is_empty() || content.starts_with(['#', ';']);
        let Some((name, _)) = line.split_once('=').filter(|_| !is_comment) else {
            if !is_comment {
                warn("is ignored: write NAME=VALUE");
            }
            rest = following;
            continue;
        };
        let (mut letters, mut value) = (rest[name.len() + 1..].chars(), String::new());
        if read_value(&mut letters, &mut value).is_none() {
            warn("has a quote that is not closed, so its value is the rest of the file");
        }
        rest = letters.as_str();
        if text[offset..text.len() - rest.len()].contains(char::REPLACEMENT_CHARACTER) {
            return Err(NotUtf8(line_at(offset)));
        }
        match checked_name(name) {
            Ok(name) => {
                if file.variables.insert(name.into(), value).is_some() {
                    warn("replaces an earlier value of its variable");
                }
            }
            Err(why) => warn(why),
        }
    }
    Ok(file)
}

fn checked_name(written: &str) -> Result<&str, &'static str> {
    let name = written.trim_matches(BLANKS);
    let is_valid = name.starts_with(|it: char| !it.is_ascii_digit())
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_');
    if name.starts_with('\u{feff}') {
        Err("is ignored: save the file without a byte order mark")
    } else if name.starts_with("export ") {
        Err("is ignored: remove the word export")
    } else if is_valid {
        Ok(name)
    } else {
        Err("is ignored: a name has only letters, digits and _")
    }
}

/// Reads to the end of an assignment. Returns `None` if the file ends within quotes. After unquoted
/// text, quotes are literal, and so is `#` everywhere.
fn read_value(letters: &mut Chars<'_>, value: &mut String) -> Option<()> {
    let (mut is_unquoted, mut kept) = (false, 0);
    while let Some(letter) = letters.next().filter(|it| !NEWLINES.contains(it)) {
        match letter {
            ' ' | '\t' => {
                value.extend(is_unquoted.then_some(letter));
                continue;
            }
            '"' | '\'' if !is_unquoted => read_quoted(letters, letter, value)?,
            '\\' => value.extend(letters.next().filter(|it| !NEWLINES.contains(it))),
            _ => value.push(letter),
        }
        is_unquoted |= !matches!(letter, '"' | '\'');
        kept = value.len();
    }
    value.truncate(kept);
    Some(())
}

fn read_quoted(letters: &mut Chars<'_>, quote: char, value: &mut String) -> Option<()> {
    loop {
        match letters.next()? {
            letter if letter == quote => return Some(()),
            '\\' if quote == '"' => match letters.next()? {
                '\n' => {}
                letter @ ('"' | '\\' | '`' | '$') => value.push(letter),
                letter => value.extend(['\\', letter]),
            },
            letter => value.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_file_is_read_as_by_systemd() {
        for (text, value, warning) in [
            ("# A=1\n; B\n A = a b \r\n", Some("a b"), ""),
            ("A=1\nA=2 # two", Some("2 # two"), "line 2 replaces"),
            ("A=\"a \\\"\\n\" '$b\\'", Some("a \"\\n$b\\"), ""),
            ("A=a\\\n b\\,'c'", Some("a b,'c'"), ""),
            ("\u{feff}# note\nA=", Some(""), ""),
            ("\u{feff}A=1", None, "byte order mark"),
            ("\nexport A=1", None, "line 2 is ignored: remove the word"),
            ("A: 1", None, "write NAME=VALUE"),
            ("A='1\nB=2", Some("1\nB=2"), "not closed"),
        ] {
            let file = parse(text.as_bytes()).unwrap();
            assert!(file.variables.values().eq(value), "{text}: {file:?}");
            assert_eq!(file.warnings.is_empty(), warning.is_empty(), "{text}");
            assert!(file.warnings.concat().contains(warning), "{file:?}");
        }
        assert_eq!(parse(b"# \xe9\nA=\xe9"), Err(NotUtf8(2)));
        assert_eq!(parse(b"A\0=\0"), Err(NotUtf8(1)));
    }

    proptest::proptest! {
        #[test]
        fn no_environment_file_panics(text in "[A=#'\"\\\\ \r\né]{0,30}") {
            parse(text.as_bytes()).unwrap();
        }
    }
}
