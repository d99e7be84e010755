//! Go's escaping functions: `html`, `js` and `urlquery`.

use alloc::{format, string::String};

/// Go's `HTMLEscapeString`.
pub(super) fn html(text: &str) -> String {
    let mut out = String::new();
    for letter in text.chars() {
        match letter {
            '\0' => out.push(char::REPLACEMENT_CHARACTER),
            '"' => out += "&#34;",
            '\'' => out += "&#39;",
            '&' => out += "&amp;",
            '<' => out += "&lt;",
            '>' => out += "&gt;",
            _ => out.push(letter),
        }
    }
    out
}

/// Go's `JSEscapeString`. Beyond ASCII, only controls and spaces count as unprintable here.
pub(super) fn js(text: &str) -> String {
    let mut out = String::new();
    for letter in text.chars() {
        let is_unprintable = match letter {
            ' '..='\x7f' => false,
            _ => letter.is_control() || letter.is_whitespace(),
        };
        if is_unprintable || "<>&=".contains(letter) {
            let escaped = format!("\\u{:04X}", u32::from(letter));
            out += &escaped;
        } else if "\\'\"".contains(letter) {
            out.extend(['\\', letter]);
        } else {
            out.push(letter);
        }
    }
    out
}

/// Go's `url.QueryEscape`.
pub(super) fn urlquery(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            out.push(byte.into());
        } else if byte == b' ' {
            out.push('+');
        } else {
            let escaped = format!("%{byte:02X}");
            out += &escaped;
        }
    }
    out
}
