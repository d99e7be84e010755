//! Makes names, labels and errors safe to print: a terminal would obey their control characters.
//! These become `\u001b`, which keeps its meaning within JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::append;

/// Control characters, and those that change the direction of the text that follows.
pub(crate) fn is_unsafe(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escaped(text: &str, kept: &[char]) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            _ if !is_unsafe(letter) || kept.contains(&letter) => out.push(letter),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => append(&mut out, format_args!("\\u{:04x}", u32::from(letter))),
        }
    }
    out
}

/// A text that must stay within its line or cell.
pub(crate) fn line(text: &str) -> String {
    escaped(text, &[])
}

/// A text whose line breaks and tabs are meant.
pub(crate) fn lines(text: &str) -> String {
    escaped(&text.replace("\r\n", "\n"), &['\n', '\t'])
}

/// Applies [`line()`] to every name and string.
pub(crate) fn value(given: &Value) -> Value {
    match given {
        Value::String(text) => line(text).into(),
        Value::Array(items) => items.iter().map(value).collect(),
        Value::Object(fields) => fields.iter().map(|(k, v)| (line(k), value(v))).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => given.clone(),
    }
}

/// The same for an object of the Engine API that is to be laid out as text.
pub(crate) fn fields<T: Serialize + DeserializeOwned>(object: T) -> T {
    let escaped = serde_json::to_value(&object).and_then(|it| serde_json::from_value(value(&it)));
    escaped.unwrap_or(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible() {
        let text = "é\x1b[2J\u{9b}\u{202e}\r\t\n";
        assert_eq!(line(text), r"é\u001b[2J\u009b\u202e\r\t\n");
        assert_eq!(lines(text), "é\\u001b[2J\\u009b\\u202e\\r\t\n");
    }
}
