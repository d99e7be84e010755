//! The words of a Dockerfile instruction: quotes, backslashes and variables.

use std::{iter::Peekable, str::Chars};

/// What the kernel allows for one variable. A word may grow beyond it by repeating others.
const MAX_WORD_BYTES: usize = 128 << 10;
/// Of defaults within defaults.
const MAX_DEPTH: usize = 16;

/// Splits a text at the blanks outside quotes. `env` has entries `NAME=value`.
pub(super) fn split(text: &str, env: &[String]) -> Result<Vec<String>, String> {
    let (mut chars, mut words) = (text.chars().peekable(), Vec::new());
    loop {
        while chars.next_if(|next| next.is_whitespace()).is_some() {}
        if chars.peek().is_none() {
            return Ok(words);
        }
        words.push(until(&mut chars, env, char::is_whitespace, 0)?);
    }
}

/// The whole text as one word.
pub(super) fn expand(text: &str, env: &[String]) -> Result<String, String> {
    until(&mut text.chars().peekable(), env, |_| false, 0)
}

/// Reads up to an unquoted character that `ends` the word.
fn until(
    chars: &mut Peekable<Chars<'_>>,
    env: &[String],
    ends: fn(char) -> bool,
    depth: usize,
) -> Result<String, String> {
    let (mut word, mut quote) = (String::new(), None);
    while let Some(next) = chars.next_if(|next| quote.is_some() || !ends(*next)) {
        match (quote, next) {
            (Some(open), _) if open == next => quote = None,
            (None, '"' | '\'') => quote = Some(next),
            (None, '\\') => word.extend(chars.next()),
            (Some('"'), '\\') => {
                word.push(
                    chars
                        .next_if(|it| matches!(it, '"' | '$' | '\\'))
                        .unwrap_or('\\'),
                );
            }
            (None | Some('"'), '$') => word.push_str(&variable(chars, env, depth)?),
            _ => word.push(next),
        }
        if word.len() > MAX_WORD_BYTES {
            return Err(format!("a word is longer than {MAX_WORD_BYTES} bytes"));
        }
    }
    match quote {
        Some(quote) => Err(format!(
            "unexpected end of statement while looking for {quote}"
        )),
        None => Ok(word),
    }
}

/// The value of what follows a `$`: `NAME`, `{NAME}`, `{NAME:-default}` or `{NAME:+other}`, the
/// last two also without the colon.
fn variable(
    chars: &mut Peekable<Chars<'_>>,
    env: &[String],
    depth: usize,
) -> Result<String, String> {
    let is_braced = chars.next_if_eq(&'{').is_some();
    let letters = std::iter::from_fn(|| chars.next_if(|it| it.is_alphanumeric() || *it == '_'));
    let name: String = letters.collect();
    let mut entries = env.iter().filter_map(|entry| entry.split_once('='));
    let value = entries
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value);
    if !is_braced && name.is_empty() {
        return Ok("$".to_owned());
    }
    if !is_braced || chars.next_if_eq(&'}').is_some() {
        return Ok(value.unwrap_or_default().to_owned());
    }
    if depth == MAX_DEPTH {
        return Err("variables are nested too deeply".to_owned());
    }
    let has_colon = chars.next_if_eq(&':').is_some();
    let value = value.filter(|value| !has_colon || !value.is_empty());
    let modifier = chars.next();
    let word = until(chars, env, |next| next == '}', depth + 1)?;
    match (modifier, chars.next()) {
        (Some('-'), Some(_)) => Ok(value.map_or(word, str::to_owned)),
        (Some('+'), Some(_)) => Ok(value.map_or_default(|_| word)),
        (Some(other), Some(_)) => Err(format!("unsupported modifier ({other}) in substitution")),
        _ => Err("syntax error: missing '}'".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_and_expanded_as_in_a_dockerfile() {
        let env = ["A=1 2".to_owned(), "E=".to_owned()];
        for (text, expected) in [
            (r#" a="x y"  'b $A' c\ d "#, Some("a=x y|b $A|c d")),
            (
                r#"$A:${A}x "$A\"\n" \$A $ $NO"#,
                Some(r#"1 2:1 2x|1 2"\n|$A|$|"#),
            ),
            ("${E:-d} ${E-d} ${A:+$A.} ${NO+x}", Some("d||1 2.|")),
            ("'open", None),
            ("${A", None),
            ("${A%x}", None),
            (&"${A:-".repeat(100_000), None),
            (&"$A".repeat(100_000), None),
        ] {
            let words = split(text, &env).map(|words| words.join("|"));
            assert_eq!(words.ok().as_deref(), expected, "{text}");
        }
    }
}
