//! Man pages, made from the help of a binary and of all its subcommands.

use std::path::Path;

use super::VERSION;
use crate::docs::help::{Entry, Help};

/// What the help does not say about a page.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) name: &'static str,
    pub(super) section: u8,
    /// Subcommands that the binary's own help does not list.
    unlisted: &'static [&'static str],
    /// The sections at the end, in roff.
    end: &'static str,
}

pub(super) const AGENT: Page = Page {
    name: "swarm-agent",
    section: 8,
    unlisted: &[],
    end: ".SH FILES\n\
          .TP\n/etc/default/swarm\\-agent\nThe variables of swarm\\-agent.service.\n\
          .TP\n/run/swarm/swarm.sock\nThe Docker Engine API.\n\
          .TP\n/var/lib/swarm\nThe node's identity, volumes, logs and the manager's state.\n\
          .SH SEE ALSO\n.BR swarm\\-manager (1),\n/usr/share/doc/swarm/README.md\n",
};

pub(super) const MANAGER: Page = Page {
    name: "swarm-manager",
    section: 1,
    unlisted: &["daemon"],
    end: ".SH SEE ALSO\n.BR swarm\\-agent (8),\n/usr/share/doc/swarm/README.md\n",
};

impl Page {
    /// The page in roff.
    pub(super) fn render(&self, binary: &Path) -> anyhow::Result<String> {
        let root = Help::of(binary, &[])?;
        let title = self.name.to_uppercase();
        let mut lines = vec![
            format!(".TH {title} {} \"\" \"swarm {VERSION}\"", self.section),
            ".ad l\n.nh\n.SH NAME".to_owned(),
            escape(&format!("{} - {}", self.name, root.about)),
            ".SH SYNOPSIS".to_owned(),
            escape(&root.usage),
        ];
        for section in &root.sections {
            lines.push(format!(".SH {}", section.title.to_uppercase()));
            lines.extend(section.entries.iter().map(item));
        }
        lines.push(".SH COMMAND REFERENCE".to_owned());
        let mut names = subcommands(&root);
        names.extend(self.unlisted);
        names.sort_unstable();
        names.dedup();
        for name in names {
            self.describe(binary, &[name], &root, &mut lines)?;
        }
        lines.push(self.end.to_owned());
        Ok(lines.join("\n"))
    }

    /// Adds a subcommand and those below it, without the options that every command has.
    fn describe(
        &self,
        binary: &Path,
        path: &[&str],
        root: &Help,
        lines: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let help = Help::of(binary, path)?;
        let heading = format!("{} {}", self.name, path.join(" "));
        lines.push(format!(".SS {}", escape(&heading)));
        lines.push(format!("{}\n.PP", escape(&help.about)));
        lines.push(escape(&format!("Usage: {}", help.usage)));
        for alias in help.entries("Aliases") {
            lines.push(format!(".PP\nAliases: {}", escape(&alias.term)));
        }
        let is_own = |entry: &&Entry| root.entries("Options").all(|global| global != *entry);
        let entries = help.entries("Arguments").chain(help.entries("Options"));
        lines.extend(entries.filter(is_own).map(item));
        for name in subcommands(&help) {
            self.describe(binary, &[path, &[name]].concat(), root, lines)?;
        }
        Ok(())
    }
}

fn subcommands(help: &Help) -> Vec<&str> {
    let names = help.entries("Commands").map(|entry| entry.term.as_str());
    names.filter(|name| *name != "help").collect()
}

fn item(entry: &Entry) -> String {
    format!(
        ".TP\n\\fB{}\\fR\n{}",
        escape(&entry.term),
        escape(&entry.text)
    )
}

/// A line of text that roff prints as it is. `\&` keeps a leading dot from being a request.
fn escape(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    let text = text.replace('"', "\\(dq").replace('\'', "\\(aq");
    format!("\\&{text}")
}
