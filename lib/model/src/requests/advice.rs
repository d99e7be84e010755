//! Commands that are printed for the user to copy. Names in them come from users and hosts, so
//! each is a word of its own, which is quoted for a POSIX shell.

use alloc::{borrow::ToOwned as _, string::String, vec::Vec};
use core::fmt;

/// One command, with a comment after `#` if it needs one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// The fixed text, with `{}` in the place of each word. It is a literal, so it holds no name.
    template: &'static str,
    words: Vec<String>,
}

impl Advice {
    /// The words fill the template's places in order. A single word fills all of them.
    pub fn new<const N: usize>(template: &'static str, words: [&str; N]) -> Self {
        Self {
            template,
            words: words.map(str::to_owned).into(),
        }
    }
}

impl From<&'static str> for Advice {
    fn from(command: &'static str) -> Self {
        Self::new(command, [])
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut texts = self.template.split("{}");
        f.write_str(texts.next().unwrap_or_default())?;

        for (text, word) in texts.zip(self.words.iter().cycle()) {
            write!(f, "{}{text}", Word(word))?;
        }
        Ok(())
    }
}

/// A name as one word of a command. Plain names print as they are.
#[derive(Clone, Copy, Debug)]
pub struct Word<'a>(pub &'a str);

impl fmt::Display for Word<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // No quoting protects a control character: a terminal acts on it before the shell reads
        // it, and a line feed ends a comment.
        let printable = self.0.replace(char::is_control, "\u{fffd}");
        f.write_str(&shlex::try_quote(&printable).map_err(|_nul| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use alloc::{format, string::ToString as _};
    use std::process::Command;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn plain_names_print_as_they_are() {
        let advice = Advice::new(
            "volume move {} {}   # to {}",
            ["shop_db", "node-1.lan", "a b"],
        );
        assert_eq!(
            advice.to_string(),
            "volume move shop_db node-1.lan   # to 'a b'"
        );
        assert_eq!(Advice::new("{}   # {}", ["a"]).to_string(), "a   # a");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        /// A name that escaped its quotes would add, join or change words, or run a command.
        #[test]
        fn a_shell_reads_each_name_as_one_word(
            names in prop::collection::vec(r#"([ -~\n\t\x00ä]|\$\(echo x\)|; echo x|['"`\\]){0,12}"#, 32),
        ) {
            let lines = names.iter().map(|name| {
                format!("{}\n", Advice::new(r"printf '<%s>\n' {}   # on {}", [name]))
            });
            let script: String = lines.collect();
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();

            let printed = names.iter().map(|name| name.replace(char::is_control, "\u{fffd}"));
            let expected: String = printed.map(|name| ["<", &name, ">\n"].concat()).collect();
            prop_assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
            prop_assert!(output.stderr.is_empty());
        }
    }
}
