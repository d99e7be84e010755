//! Short texts for tables: truncated ids and errors, capitalised states.

use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The first twelve characters of an id, without the digest algorithm in front.
pub(crate) fn short_id(id: &str) -> &str {
    let bare = id.split_once(':').map_or(id, |(_, rest)| rest);
    bare.get(..12).unwrap_or(bare)
}

/// Truncates a text to `width` columns; the last is then an ellipsis. East Asian wide characters
/// take two columns.
pub(crate) fn ellipsis(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut truncated = String::new();
    let mut used = 0;
    for letter in text.chars() {
        used += letter.width().unwrap_or(0);
        if used > width.saturating_sub(1) {
            break;
        }
        truncated.push(letter);
    }
    truncated.push('…');
    truncated
}

/// First letter upper case, the rest lower case; a single letter becomes lower case (as Docker's).
pub(crate) fn capitalise(text: &str) -> String {
    let mut letters = text.chars();
    match letters.next() {
        None => String::new(),
        Some(first) if letters.as_str().is_empty() => first.to_lowercase().collect(),
        Some(first) => first.to_uppercase().collect::<String>() + &letters.as_str().to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_truncated_at_the_column() {
        let error = "task: non-zero exit (137)";
        assert_eq!(ellipsis(error, 30), error);
        assert_eq!(
            ellipsis(
                "no suitable node (scheduling constraints not satisfied on 1 node)",
                30
            ),
            "no suitable node (scheduling …"
        );
        assert_eq!(ellipsis("日本語", 4), "日…");
        assert_eq!(short_id("sha256:0123456789abcdef"), "0123456789ab");
        assert_eq!(short_id("abc"), "abc");
        assert_eq!(capitalise("rEADY"), "Ready");
        assert_eq!(capitalise(""), "");
    }
}
