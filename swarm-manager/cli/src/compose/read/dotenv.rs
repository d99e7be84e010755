//! Env files in Compose's syntax: quotes, `export`, comments after a value, values of several
//! lines, and variables.

use super::interpolate::substitute;
use crate::compose::Variables;
use crate::compose::limits::Size;
use crate::values::env_file::{Entry, Invalid};

/// The variables of a file. Values can refer to `outer` and to earlier lines.
pub(crate) fn parse(text: &str, outer: &Variables) -> Result<Vec<Entry>, Invalid> {
    let (mut entries, mut known, mut size) = (Vec::new(), outer.clone(), Size::default());
    let mut lines = text.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        let text = text.trim_start();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let text = text.strip_prefix("export ").unwrap_or(text);
        let pair = text.split_once(['=', ':']);
        let name = pair.map_or(text, |(name, _)| name).trim();
        let value = pair.map(|(_, written)| {
            let template = template(written, &mut lines.by_ref().map(|(text, _)| text))?;
            let value = substitute(&template, &known)?;
            size.add(0, value.len()).map(|()| value)
        });
        let invalid = |why| Invalid(line, format!("variable '{name}': {why}"));
        let value = value.transpose().map_err(invalid)?;
        if let Some(value) = value.as_ref().filter(|_| !outer.contains_key(name)) {
            known.insert(name.to_owned(), value.clone());
        }
        Entry::add(&mut entries, line, name, value)?;
    }
    Ok(entries)
}

/// A value without its quotes and comment, with `$$` for a literal `$`.
fn template<'a>(
    written: &'a str,
    following: &mut impl Iterator<Item = &'a str>,
) -> Result<String, String> {
    let mut letters = written.trim_start().chars();
    let Some(quote) = letters.next().filter(|first| matches!(first, '"' | '\'')) else {
        let value = written.split_once(" #").map_or(written, |(value, _)| value);
        return Ok(value.trim().to_owned());
    };
    let mut value = String::new();
    loop {
        match (letters.next(), quote) {
            (Some(letter), _) if letter == quote => break,
            (Some('$'), '\'') => value.push_str("$$"),
            (Some('\\'), '"') => match letters.next() {
                Some('n') => value.push('\n'),
                Some('r') => value.push('\r'),
                Some('t') => value.push('\t'),
                Some('$') => value.push_str("$$"),
                Some(letter @ ('"' | '\\')) => value.push(letter),
                other => value.extend(['\\'].into_iter().chain(other)),
            },
            (Some(letter), _) => value.push(letter),
            (None, _) => {
                letters = following.next().ok_or("a quote is not closed")?.chars();
                value.push('\n');
            }
        }
    }
    let rest = letters.as_str().trim_start();
    if rest.is_empty() || rest.starts_with('#') {
        Ok(value)
    } else {
        Err("text follows the closing quote".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are those of Compose 5.
    #[test]
    fn quotes_comments_and_variables_are_read_as_by_compose() {
        let text = "export A=a # c\nB = \"$A\\n\\$A\" # c\nC='$A\n#x'\nD: d#e\nE\n";
        let entries = parse(text, &Variables::new()).unwrap();
        let values: Vec<_> = entries.iter().map(|it| it.value.as_deref()).collect();
        let expected = ["a", "a\n$A", "$A\n#x", "d#e"].map(Some);
        assert_eq!(values, [&expected[..], &[None]].concat());
        let Invalid(line, why) = parse("A=1\nB=\"x\n", &Variables::new()).unwrap_err();
        assert_eq!((line, &*why), (2, "variable 'B': a quote is not closed"));
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in "[A=$'\"\\\\ #\n{}é]{0,30}") {
            drop(parse(&text, &Variables::new()));
        }
    }
}
