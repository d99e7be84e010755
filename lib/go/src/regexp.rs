//! Regular expressions in the syntax of Go's `regexp`, translated to that of the crate `regex`.
//! Go takes more characters literally, has `\Q` and octal codes, and its `\d`, `\s`, `\w` and `\b`
//! know only ASCII.

use alloc::{
    format,
    string::{String, ToString as _},
};

use regex::Regex;

/// Compiles a user's pattern. One that only Rust's syntax allows stays valid, as in 0.4.0.
pub fn compile(pattern: &str) -> Option<Regex> {
    let translated = Reader(pattern).pattern();
    let compiled = translated.and_then(|text| Regex::new(&text).ok());
    compiled.or_else(|| Regex::new(pattern).ok())
}

/// A translated character or escape sequence.
enum Atom {
    /// One character, which can begin a range.
    Single(String),
    /// A class or an assertion.
    Other(String),
}

impl Atom {
    fn literal(letter: char) -> Self {
        Self::Single(regex::escape(&letter.to_string()))
    }

    fn text(&self) -> &str {
        let (Self::Single(text) | Self::Other(text)) = self;
        text
    }
}

/// The unread rest of a pattern.
struct Reader<'a>(&'a str);

impl<'a> Reader<'a> {
    fn letter(&mut self) -> Option<char> {
        let letter = self.0.chars().next()?;
        self.0 = &self.0[letter.len_utf8()..];
        Some(letter)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.0.strip_prefix(prefix);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Reads the text before `end`, and skips `end`.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.0.split_once(end)?;
        self.0 = rest;
        Some(text)
    }

    fn pattern(mut self) -> Option<String> {
        let mut text = String::new();
        while let Some(letter) = self.letter() {
            match letter {
                '\\' if self.skip("Q") => {
                    let quoted = self.until(r"\E");
                    text += &regex::escape(quoted.unwrap_or_else(|| core::mem::take(&mut self.0)));
                }
                '\\' => text += self.escape()?.text(),
                '[' => text += &self.class()?,
                '{' if !self.has_bounds() => text += r"\{",
                _ => text.push(letter),
            }
        }
        Some(text)
    }

    /// Whether `N}`, `N,}` or `N,M}` follows. Any other brace is a literal.
    fn has_bounds(&self) -> bool {
        let rest = (self.0).trim_start_matches(|it: char| it.is_ascii_digit() || it == ',');
        let bounds = &self.0[..self.0.len() - rest.len()];
        let (least, most) = bounds.split_once(',').unwrap_or((bounds, ""));
        let is_number = |text: &str| text.parse().is_ok_and(|it: u64| it.to_string() == text);
        rest.starts_with('}') && is_number(least) && (most.is_empty() || is_number(most))
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Option<Atom> {
        let letter = self.letter()?;
        let not = if letter.is_ascii_uppercase() { "^" } else { "" };
        Some(match letter {
            'd' | 'D' => Atom::Other(format!("[{not}0-9]")),
            's' | 'S' => Atom::Other(format!(r"[{not}\t\n\f\r\x20]")),
            'w' | 'W' => Atom::Other(format!("[{not}0-9A-Za-z_]")),
            'b' | 'B' => Atom::Other(format!(r"(?-u:\{letter})")),
            'p' | 'P' if self.skip("{^") => {
                Atom::Other(format!(r"[^\{letter}{{{}}}]", self.until("}")?))
            }
            'p' | 'P' if self.skip("{") => {
                Atom::Other(format!(r"\{letter}{{{}}}", self.until("}")?))
            }
            'p' | 'P' => Atom::Other(format!(r"\{letter}{}", self.letter()?)),
            'x' if self.skip("{") => Atom::Single(format!(r"\x{{{}}}", self.until("}")?)),
            'x' => Atom::Single(format!(r"\x{}{}", self.letter()?, self.letter()?)),
            '0'..='7' => self.octal(letter)?,
            _ if letter.is_alphanumeric() => Atom::Single(format!(r"\{letter}")),
            _ => Atom::literal(letter),
        })
    }

    /// Reads a code of up to three digits. A single one other than 0 would be a backreference.
    fn octal(&mut self, first: char) -> Option<Atom> {
        let mut digits = first.to_string();
        while digits.len() < 3 && self.0.starts_with(|it: char| it.is_digit(8)) {
            digits.push(self.letter()?);
        }
        let code = u32::from_str_radix(&digits, 8).ok()?;
        (code == 0 || digits.len() > 1).then(|| Atom::Single(format!(r"\x{{{code:x}}}")))
    }

    /// Reads what follows `[`. Go has neither nested classes nor set operations.
    fn class(&mut self) -> Option<String> {
        let not = if self.skip("^") { "^" } else { "" };
        let mut members = String::new();
        while members.is_empty() || !self.skip("]") {
            if let Some(named) = self.named_class() {
                members += named;
                continue;
            }
            let first = self.member()?;
            members += first.text();
            if matches!(first, Atom::Single(_)) && !self.0.starts_with("-]") && self.skip("-") {
                let Atom::Single(last) = self.member()? else {
                    return None;
                };
                members.extend(["-", &last]);
            }
        }
        Some(format!("[{not}{members}]"))
    }

    /// Reads a class such as `[:alpha:]`, if one follows.
    fn named_class(&mut self) -> Option<&'a str> {
        let name = self.0.strip_prefix("[:")?;
        let end = name.trim_start_matches(|it: char| it.is_ascii_lowercase() || it == '^');
        let (class, rest) = (self.0).split_at(self.0.len() - end.strip_prefix(":]")?.len());
        self.0 = rest;
        Some(class)
    }

    fn member(&mut self) -> Option<Atom> {
        match self.letter()? {
            '\\' => self.escape(),
            letter => Some(Atom::literal(letter)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_what_they_match_in_go() {
        for (pattern, matching, other) in [
            ("^{", "{}", " {"),
            (r#"{"time":"\d{4}"#, r#"{"time":"2026"#, r#"{"time":"26"#),
            ("^a{,2}b{1,}$", "a{,2}bb", "aab"),
            ("^[[]", "[1]", "1"),
            ("^[]a]$", "]", "b"),
            (r"^[\w-.]+$", "a-b.c", "é"),
            (r"^[^\D]$", "7", "٣"),
            ("^[a&&b~~]$", "&", "c"),
            ("^[+--]$", ",", "."),
            ("^[[:upper:]x]+$", "Ax", ":"),
            (r"^\Q[a.]\E+\Q(", "[a.]](", "a("),
            (r"^\<\d+\>", "<13>", "13"),
            (r"\bb\B", "ébb", "abb"),
            (r"^\033\x5b\x{41}", "\x1b[A", "033"),
            (r"(?i)^\pL\p{^Greek}b", "éaB", "éαb"),
        ] {
            let regex = compile(pattern).unwrap();
            assert!(regex.is_match(matching), "{pattern}");
            assert!(!regex.is_match(other), "{pattern}");
        }
        for invalid in ["(", "[a", r"(a)\1", r"\", "(?=a)", "[b-a]"] {
            assert!(compile(invalid).is_none(), "{invalid}");
        }
    }

    proptest::proptest! {
        #[test]
        fn quoted_text_matches_itself_and_no_pattern_panics(text in r"[\[\]{}\\^:,01xpQé-]{0,12}") {
            drop(compile(&text));
            assert!(compile(&format!(r"^\Q{text}\E$")).unwrap().is_match(&text));
        }
    }
}
