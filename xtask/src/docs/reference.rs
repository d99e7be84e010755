//! The reference's pages of options and commands, generated from the binaries' help. A test in
//! `swarm-model` holds the table of labels equal to the code's.

use std::{fs, path::Path};

use anyhow::Context as _;

use super::{
    help::{Entry, Help},
    manual::{GENERATED_BEGIN, GENERATED_END, around_generated},
};
use crate::{
    build::{self, Binaries, Compiler},
    workspace,
};

/// The manager's commands that Docker lacks, or that have flags of our own. A group stands for all
/// of its commands.
const OWN_COMMANDS: &str = "backup, backup ls, backup run, ban, capture, config update, drops, \
    flows, import docker, map, network test, node stats, policy, recover, restore, secret update, \
    service exec, service history, service promote, service rebalance, service rollback, \
    service stats, stack config, stack deploy, stack history, stack rollback, status, \
    swarm init, swarm update, top, ui, user, verify, volume adopt, volume ls, volume move, \
    volume restore, volume sync";

/// Builds the binaries and rewrites the generated parts.
pub(crate) fn run() -> anyhow::Result<()> {
    for (page, text) in stale(&build::build(Compiler::Plain, &[])?)? {
        fs::write(workspace::root().join(page), text).context(page)?;
    }
    Ok(())
}

/// Whether the pages describe these binaries; says so if not.
pub(crate) fn is_current(binaries: &Binaries) -> anyhow::Result<bool> {
    let stale = stale(binaries)?;
    for (page, _) in &stale {
        println!("{page} is stale: run `cargo xtask reference`");
    }
    Ok(stale.is_empty())
}

/// The pages that differ from the help, each with its new text.
fn stale(binaries: &Binaries) -> anyhow::Result<Vec<(&'static str, String)>> {
    let agent = Help::of(&binaries.agent, &[])?;
    let rows: String = agent.entries("Options").filter_map(option_row).collect();
    let options = format!("| option | variable | default | meaning |\n|---|---|---|---|\n{rows}\n");
    let mut commands = String::new();
    for command in OWN_COMMANDS.split(", ") {
        commands += &sections(
            &binaries.manager,
            &command.split(' ').collect::<Vec<_>>(),
            &Help::default(),
        )?;
    }
    commands += &sections(&binaries.agent, &[], &agent)?;
    let mut stale = Vec::new();
    for (page, part) in [
        ("docs/reference/options.md", options),
        ("docs/reference/commands.md", commands),
    ] {
        let old = fs::read_to_string(workspace::root().join(page)).context(page)?;
        let [before, after] = around_generated(&old)
            .with_context(|| format!("{page} has lost the comments around its generated part"))?;
        let new = format!("{before}{GENERATED_BEGIN}\n{part}{GENERATED_END}{after}");
        stale.extend((new != old).then_some((page, new)));
    }
    Ok(stale)
}

/// A section for each command at or below `path`, without the options that `global` has.
fn sections(binary: &Path, path: &[&str], global: &Help) -> anyhow::Result<String> {
    let help = Help::of(binary, path)?;
    let mut below = help
        .entries("Commands")
        .filter(|entry| entry.term != "help")
        .peekable();
    if below.peek().is_some() {
        return below
            .map(|entry| sections(binary, &[path, &[&entry.term]].concat(), global))
            .collect();
    }
    let is_own = |it: &&Entry| {
        !it.term.ends_with("--help") && global.entries("Options").all(|other| other.term != it.term)
    };
    let rows: Vec<_> = help
        .entries("Options")
        .filter(is_own)
        .map(flag_row)
        .collect();
    let table = if rows.is_empty() {
        String::new()
    } else {
        format!("| flag | meaning |\n|---|---|\n{}\n", rows.concat())
    };
    let (program, command) = (
        binary.file_name().unwrap_or_default().display(),
        path.join(" "),
    );
    let arguments = help.usage.split_once(&command).unwrap_or_default().1;
    Ok(format!(
        "## {program} {command}\n\n`{program} {command}{arguments}`\n\n{}.\n\n{table}",
        cell(&help.about)
    ))
}

fn flag_row(flag: &Entry) -> String {
    // Docker's text for `--format` goes on for ten lines.
    let text = if flag.text.contains("go/formatting") {
        "`table`, `json` or a Go template"
    } else {
        &flag.text
    };
    format!("| `{}` | {} |\n", term(flag), cell(text))
}

fn term(entry: &Entry) -> String {
    entry.term.replace(['<', '>'], "").replace('|', "\\|")
}

/// `None` for `--help` and `--version`.
fn option_row(option: &Entry) -> Option<String> {
    if option.term.ends_with("--help") || option.term.ends_with("--version") {
        return None;
    }
    let mut text = option.text.clone();
    let variable =
        take_note(&mut text, "env").map(|name| format!("`{}`", name.trim_end_matches('=')));
    let default = take_note(&mut text, "default");
    Some(format!(
        "| `{}` | {} | {} | {} |\n",
        term(option),
        variable.unwrap_or_default(),
        cell(&default.unwrap_or_default()),
        cell(&text)
    ))
}

/// Extracts `[name: value]` from a text.
fn take_note(text: &mut String, name: &str) -> Option<String> {
    let (before, rest) = text.split_once(&format!("[{name}: "))?;
    let (value, after) = rest.split_once(']')?;
    let value = value.to_owned();
    *text = format!("{}{after}", before.trim_end());
    Some(value)
}

fn cell(text: &str) -> String {
    text.trim().replace('|', "\\|").replace('<', "\\<")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_is_a_row_with_its_variable_and_default() {
        let option = Entry {
            term: "--hook <xdp|tc>".to_owned(),
            text: "Where [env: SWARM_HOOK=] [default: tc]".to_owned(),
        };
        let row = "| `--hook xdp\\|tc` | `SWARM_HOOK` | tc | Where |\n";
        assert_eq!(option_row(&option).as_deref(), Some(row));
    }
}
