//! Files of environment variables, one `NAME=value` a line. `#` starts a comment.

use super::input;
use crate::format::text::ellipsis;

/// A variable of a file. One without a value has that of this process.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

/// The number of a line, and what is wrong with it.
#[derive(Debug)]
pub(crate) struct Invalid(pub(crate) usize, pub(crate) String);

/// The most variables in one file.
const MAX_ENTRIES: usize = 100_000;

impl Entry {
    /// Adds a variable that is named on `line`.
    pub(crate) fn add(
        all: &mut Vec<Self>,
        line: usize,
        name: &str,
        value: Option<String>,
    ) -> Result<(), Invalid> {
        let why = if name.is_empty() || name.contains(char::is_whitespace) {
            let name = ellipsis(name, 80);
            format!("variable '{name}' contains whitespaces or has no name")
        } else if all.len() == MAX_ENTRIES {
            format!("too many variables: the limit is {MAX_ENTRIES}")
        } else {
            let name = name.to_owned();
            all.push(Self { name, value });
            return Ok(());
        };
        Err(Invalid(line, why))
    }
}

/// The variables of a file as Docker reads it: a value is the rest of its line, with any quotes.
pub(crate) fn parse(text: &str) -> Result<Vec<Entry>, Invalid> {
    let mut entries = Vec::new();
    for (text, line) in text.lines().map(str::trim_start).zip(1..) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let pair = text.split_once('=');
        let value = pair.map(|(_, value)| value.to_owned());
        Entry::add(&mut entries, line, pair.map_or(text, |it| it.0), value)?;
    }
    Ok(entries)
}

/// Reads a file as `NAME=value` texts. A name without a value is left out if this process does not
/// have it.
pub(crate) fn read(path: &str) -> Result<Vec<String>, String> {
    let entries = parse(&input::text(path)?)
        .map_err(|Invalid(line, why)| format!("invalid env file ({path}:{line}): {why}"))?;
    let variable = |Entry { name, value }| {
        let value = value.or_else(|| std::env::var(&name).ok())?;
        Some(format!("{name}={value}"))
    };
    Ok(entries.into_iter().filter_map(variable).collect())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn read_text(text: &str) -> Result<Vec<String>, String> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        read(file.path().to_str().unwrap())
    }

    #[test]
    fn comments_and_variables_that_are_not_set_are_left_out() {
        let text = "\u{feff}# note\n\n  A=b c \nSWARM_NO_SUCH_VARIABLE\nE=\n";
        assert_eq!(read_text(text).unwrap(), ["A=b c ", "E="]);
    }

    #[test]
    fn names_with_blanks_are_refused() {
        let refusal = read_text("A B=c").unwrap_err();
        assert!(
            refusal.contains("variable 'A B' contains whitespaces"),
            "{refusal}"
        );
    }
}
