//! The `--help` of our binaries, parsed. Man pages and the reference are made from it, so they
//! describe the binary that is shipped. clap's layout and Docker's are both understood.

use std::{path::Path, process::Command};

use crate::process;

/// An entry begins within this indentation; a line that is indented further continues it.
const ENTRY_INDENT: usize = 6;

/// The help of one command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Help {
    pub(crate) usage: String,
    pub(crate) about: String,
    pub(crate) sections: Vec<Section>,
}

/// `Options:`, `Commands:` and the like.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) title: String,
    pub(crate) entries: Vec<Entry>,
}

/// An option, an argument or a subcommand.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) term: String,
    pub(crate) text: String,
}

impl Help {
    /// Asks a binary for the help of a subcommand.
    pub(crate) fn of(binary: &Path, subcommand: &[&str]) -> anyhow::Result<Self> {
        let mut command = Command::new(binary);
        // clap prints the values of variables that are set.
        command.env_clear().args(subcommand).arg("--help");
        Ok(Self::parse(&process::output(&mut command)?))
    }

    fn parse(text: &str) -> Self {
        let mut help = Self::default();
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let words = line.trim();
            let indent = line.len() - line.trim_start().len();
            if let Some(usage) = line.strip_prefix("Usage:") {
                append(&mut help.usage, usage);
            } else if let Some(title) = line.strip_suffix(':').filter(|_| indent == 0) {
                help.sections.push(Section {
                    title: title.to_owned(),
                    entries: Vec::new(),
                });
            } else if let Some(section) = help.sections.last_mut() {
                section.read(indent, words);
            } else {
                append(&mut help.about, words);
            }
        }
        help
    }

    /// The entries of the sections whose title ends so.
    pub(crate) fn entries(&self, title: &'static str) -> impl Iterator<Item = &Entry> {
        let sections = self.sections.iter();
        sections
            .filter(move |section| section.title.ends_with(title))
            .flat_map(|section| &section.entries)
    }
}

impl Section {
    fn read(&mut self, indent: usize, words: &str) {
        match self.entries.last_mut() {
            // "Run 'swarm-manager COMMAND --help' for more information".
            _ if indent == 0 => {}
            Some(entry) if indent > ENTRY_INDENT => append(&mut entry.text, words),
            _ => {
                let is_command = self.title.ends_with("Commands");
                let gap = if is_command && !words.contains("  ") {
                    " "
                } else {
                    "  "
                };
                let (term, text) = words.split_once(gap).unwrap_or((words, ""));
                self.entries.push(Entry {
                    term: term.to_owned(),
                    text: text.trim().to_owned(),
                });
            }
        }
    }
}

fn append(text: &mut String, more: &str) {
    if !text.is_empty() {
        text.push(' ');
    }
    text.push_str(more.trim());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs<'a>(help: &'a Help, title: &'static str) -> Vec<(&'a str, &'a str)> {
        let entries = help.entries(title);
        entries.map(|entry| (&*entry.term, &*entry.text)).collect()
    }

    #[test]
    fn both_layouts_give_entries_with_their_whole_text() {
        let help = Help::parse(
            "Does things\n\nUsage: tool [OPTIONS]\n\nSwarm Commands:\n  longest-name Lists\n\n\
             Options:\n  -q, --quiet   Only\n                IDs\n      --log <FILTER>\n          \
             What is logged\n\n          [default: info]\n\nRun 'tool --help' for more.\n",
        );
        assert_eq!(
            (&*help.about, &*help.usage),
            ("Does things", "tool [OPTIONS]")
        );
        assert_eq!(pairs(&help, "Commands"), [("longest-name", "Lists")]);
        let log = ("--log <FILTER>", "What is logged [default: info]");
        assert_eq!(pairs(&help, "Options"), [("-q, --quiet", "Only IDs"), log]);
    }
}
