//! Whether "Flags" in `tests/COVERAGE.md` is complete and true: it has every flag of the commands
//! that it lists, and says which ones are refused.

use std::collections::{BTreeMap, BTreeSet};

use super::COMMANDS;
use crate::command::Node;
use crate::flags::Flag;

const PAGE: &str = include_str!("../../../../tests/COVERAGE.md");

const HELP_TEXTS: &str = include_str!("../../tests/captures/refusals.txt");

const ALL_FLAGS: &str = include_str!("../../tests/captures/flags.txt");

/// A table of the page.
struct Section {
    commands: Vec<&'static str>,
    /// The flags, and whether the page says that they are refused.
    flags: BTreeMap<&'static str, bool>,
}

/// The texts in backticks.
fn code(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn sections() -> Vec<Section> {
    let section = |text: &'static str| {
        let (heading, table) = text.split_once('\n').unwrap();
        let mut flags = BTreeMap::new();
        for row in table.lines().filter(|line| line.starts_with("| `--")) {
            let cells: Vec<&str> = row.split('|').collect();
            let refused = cells[2].trim().starts_with("refused: ");
            assert!(refused || code(cells[2]).next().is_some(), "no test: {row}");
            for flag in code(cells[1]) {
                let again = flags.insert(flag.trim_start_matches('-'), refused);
                assert_eq!(again, None, "{flag} of {heading}");
            }
        }
        Section {
            commands: code(heading).collect(),
            flags,
        }
    };
    let (_, flags) = PAGE.split_once("\n## Flags\n").unwrap();
    flags.split("\n### ").skip(1).map(section).collect()
}

/// The flags of a command such as `service create`.
fn flags_of(command: &str) -> Vec<Flag> {
    let mut level = COMMANDS;
    for word in command.split(' ') {
        let found = level.iter().find(|command| command.name == word);
        match &found.unwrap_or_else(|| panic!("no command {command}")).node {
            Node::Group(inner) => level = inner,
            Node::Leaf(leaf) => return (leaf.flags)(),
        }
    }
    panic!("{command} is a group")
}

#[test]
fn every_flag_has_a_test_or_a_reason_on_its_page() {
    for section in sections() {
        let mut unknown: BTreeSet<&str> = section.flags.keys().copied().collect();
        for command in &section.commands {
            for flag in flags_of(command) {
                let refused = section.flags.get(flag.name).copied();
                assert_eq!(
                    refused,
                    Some(flag.refusal.is_some()),
                    "{command} --{}",
                    flag.name
                );
                unknown.remove(flag.name);
            }
        }
        assert!(
            unknown.is_empty(),
            "{:?} have no {unknown:?}",
            section.commands
        );
    }
}

/// The help texts that Docker's client printed are part of this repository. They have the flags of
/// the version that printed them.
#[test]
fn the_page_has_every_flag_of_dockers_help_texts() {
    for section in sections() {
        for command in section.commands {
            let start = format!("$ docker {command} --help\n");
            let (_, text) = HELP_TEXTS.split_once(&start).expect(command);
            let text = text.split("\n[exit ").next().unwrap();
            // Names are in one column, and explanations behind them.
            let names = text
                .lines()
                .filter_map(|line| line.get(6..)?.strip_prefix("--"));
            let names = names.filter_map(|name| name.split_whitespace().next());
            for name in names.filter(|name| *name != "help") {
                assert!(section.flags.contains_key(name), "{command} --{name}");
            }
        }
    }
}

/// The help texts are of one version. Later ones have more flags.
#[test]
fn the_page_has_every_flag_of_later_versions() {
    let sections = sections();
    let lines = ALL_FLAGS.lines().filter(|line| !line.starts_with('#'));
    for line in lines {
        let (command, flags) = line.split_once(": ").unwrap();
        let section = sections.iter().find(|it| it.commands.contains(&command));
        let section = section.unwrap_or_else(|| panic!("{command} is not on the page"));
        for flag in flags.split(' ') {
            assert!(section.flags.contains_key(flag), "{command} --{flag}");
        }
    }
}
