//! The tree of commands: finding the command that was asked for, checking its arguments, and the
//! help texts. What a command does is in `commands`.

use futures_util::future::LocalBoxFuture;

use crate::BINARY;
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{self, Flag, FlagError, Matches};
use crate::format::append;

/// Docker wraps help texts at this width when it does not know the terminal's.
pub(crate) const HELP_WIDTH: usize = 80;

/// Runs a command.
pub(crate) type Handler = for<'a> fn(&'a mut App, &'a Matches) -> LocalBoxFuture<'a, Outcome>;

/// How many arguments a command takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arguments {
    None,
    Exactly(usize),
    AtLeast(usize),
    AtMost(usize),
    Between(usize, usize),
}

/// The heading a command stands under in the top-level help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Common,
    Management,
    Swarm,
    Other,
}

/// A command or a group of commands.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Command {
    pub name: &'static str,
    pub aliases: &'static [&'static str],
    pub about: &'static str,
    pub section: Section,
    pub node: Node,
}

/// What a command is made of.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Node {
    Group(&'static [Command]),
    Leaf(Leaf),
}

/// A command that runs, as opposed to a group of commands.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leaf {
    /// The usage line behind the command's name.
    pub usage: &'static str,
    pub arguments: Arguments,
    /// Whether flags may follow arguments.
    pub interspersed: bool,
    /// The names in the help text, with `{}` for the binary's name and `{name}` for the command's.
    /// When empty, the name and its aliases.
    pub also: &'static str,
    /// If not, the command runs even when the chosen context is missing or damaged.
    pub needs_engine: bool,
    pub flags: fn() -> Vec<Flag>,
    pub run: Handler,
}

/// What the words of a command line ask for.
#[derive(Debug)]
pub(crate) enum Request {
    /// Run a command.
    Run { leaf: Leaf, matches: Matches },
    /// Print a help text; `asked` when the user asked for it, else it goes to standard error.
    Help { text: String, asked: bool },
}

/// Finds the command in `words` (without global flags) below `commands`. Help texts are laid out
/// for a terminal of `width` columns.
pub(crate) fn resolve(
    commands: &'static [Command],
    words: &[String],
    width: usize,
) -> Result<Request, CliError> {
    let mut path = BINARY.to_owned();
    let mut level = commands;
    let mut about = "";
    let mut rest = words;
    while let Some(word) = rest.first() {
        if word == "--help" || word == "-h" {
            return Ok(Request::Help {
                text: group_help(&path, about, level, width),
                asked: true,
            });
        }
        if word.starts_with('-') && word.len() > 1 {
            return Err(flag_error(&unknown_flag(word), &path, &path));
        }
        let Some((command, after)) = find(level, rest) else {
            return Err(unknown_command(&path, word));
        };
        path = format!("{path} {}", command.name);
        rest = after;
        match &command.node {
            Node::Group(inner) => (level, about) = (inner, command.about),
            Node::Leaf(_) => return resolve_leaf(command, &path, rest, width),
        }
    }
    Ok(Request::Help {
        text: group_help(&path, about, level, width),
        asked: false,
    })
}

/// The command that `words` begin with, and the words after it. A name of two words goes first:
/// `import docker` is no `import` of a file.
pub(crate) fn find<'a>(
    level: &'static [Command],
    words: &'a [String],
) -> Option<(&'static Command, &'a [String])> {
    [2, 1].into_iter().find_map(|length| {
        let (name, after) = words.split_at_checked(length)?;
        let name = name.join(" ");
        let known = |it: &&Command| it.name == name || it.aliases.contains(&name.as_str());
        Some((level.iter().find(known)?, after))
    })
}

/// The error of a flag that stands before a command.
fn unknown_flag(word: &str) -> FlagError {
    match word.strip_prefix("--") {
        Some(long) => FlagError::UnknownLong(long.to_owned()),
        None => FlagError::UnknownShort(word.chars().nth(1).unwrap_or('-'), word[1..].to_owned()),
    }
}

fn resolve_leaf(
    command: &Command,
    path: &str,
    words: &[String],
    width: usize,
) -> Result<Request, CliError> {
    let Node::Leaf(leaf) = &command.node else {
        return Err(unknown_command(path, command.name));
    };
    let table = (leaf.flags)();
    let usage = usage_line(path, leaf);
    let help = || Request::Help {
        text: leaf_help(command, leaf, path, width),
        asked: true,
    };
    let matches = match flags::parse(&table, words, leaf.interspersed) {
        Ok(matches) => matches,
        Err(FlagError::Help) => return Ok(help()),
        Err(problem) => return Err(flag_error(&problem, &usage, path)),
    };
    if let Some((name, reason)) = matches.refused() {
        return Err(CliError::Flag {
            problem: format!("flag --{name} is not supported: {reason}"),
            usage,
            path: path.to_owned(),
        });
    }
    check_arguments(leaf.arguments, matches.args.len(), path, &usage)?;
    // Docker prints the help text for `swarm update` without flags.
    if path.ends_with(" swarm update") && !matches.any() {
        return Ok(help());
    }
    Ok(Request::Run {
        leaf: *leaf,
        matches,
    })
}

fn flag_error(problem: &FlagError, usage: &str, path: &str) -> CliError {
    CliError::Flag {
        problem: problem.to_string(),
        usage: usage.to_owned(),
        path: path.to_owned(),
    }
}

/// An unknown flag in front of the command.
pub(crate) fn global_flag_error(problem: &FlagError) -> CliError {
    flag_error(
        problem,
        &format!("{BINARY} [OPTIONS] COMMAND [ARG...]"),
        BINARY,
    )
}

fn unknown_command(path: &str, word: &str) -> CliError {
    let usage = if path == BINARY {
        String::new()
    } else {
        format!("Usage:  {path}\n\n")
    };
    CliError::Arguments {
        text: format!(
            "{BINARY}: unknown command: {path} {word}\n\n{usage}\
             Run '{path} --help' for more information"
        ),
    }
}

fn check_arguments(rule: Arguments, given: usize, path: &str, usage: &str) -> Result<(), CliError> {
    let plural = |n: usize| if n == 1 { "argument" } else { "arguments" };
    let (needs, see) = match rule {
        Arguments::None if given == 0 => return Ok(()),
        Arguments::Exactly(n) if given == n => return Ok(()),
        Arguments::AtLeast(n) if given >= n => return Ok(()),
        Arguments::Between(n, most) if (n..=most).contains(&given) => return Ok(()),
        Arguments::AtMost(n) if given <= n => return Ok(()),
        Arguments::None => ("accepts no arguments".to_owned(), "Run"),
        Arguments::Exactly(n) => (format!("requires {n} {}", plural(n)), "Run"),
        Arguments::AtLeast(n) => (format!("requires at least {n} {}", plural(n)), "See"),
        Arguments::AtMost(n) => (format!("requires at most {n} {}", plural(n)), "Run"),
        Arguments::Between(n, most) => (
            format!("requires at least {n} and at most {most} {}", plural(most)),
            "Run",
        ),
    };
    Err(CliError::Arguments {
        text: format!(
            "{BINARY}: '{path}' {needs}\n\nUsage:  {usage}\n\n\
             {see} '{path} --help' for more information"
        ),
    })
}

fn usage_line(path: &str, leaf: &Leaf) -> String {
    format!("{path} {}", leaf.usage).trim_end().to_owned()
}

fn leaf_help(command: &Command, leaf: &Leaf, path: &str, width: usize) -> String {
    let mut text = format!("Usage:  {}\n\n{}\n", usage_line(path, leaf), command.about);
    let names = if !leaf.also.is_empty() {
        leaf.also
            .replace("{}", BINARY)
            .replace("{name}", command.name)
    } else if command.aliases.is_empty() {
        String::new()
    } else {
        let group = path.strip_suffix(command.name).unwrap_or(path);
        let all = std::iter::once(&command.name).chain(command.aliases);
        all.map(|name| format!("{group}{name}"))
            .collect::<Vec<_>>()
            .join(", ")
    };
    if !names.is_empty() {
        append(&mut text, format_args!("\nAliases:\n  {names}\n"));
    }
    let table = (leaf.flags)();
    if !table.is_empty() {
        append(
            &mut text,
            format_args!("\nOptions:\n{}", flags::usage(&table, width - 1)),
        );
    }
    text
}

fn rows<'a>(commands: impl Iterator<Item = &'a Command>) -> String {
    let mut text = String::new();
    for command in commands {
        let summary = command.about.lines().next().unwrap_or_default();
        let summary = summary.trim_end_matches('.');
        let gap = if command.name.contains(' ') { " " } else { "" };
        append(
            &mut text,
            format_args!("  {:<11} {gap}{summary}\n", command.name),
        );
    }
    text
}

/// The help of a group; of the whole binary when `path` is its name.
fn group_help(path: &str, about: &str, commands: &'static [Command], width: usize) -> String {
    if path == BINARY {
        return root_help(commands, width);
    }
    let mut sorted: Vec<&Command> = commands.iter().collect();
    sorted.sort_by_key(|command| command.name);
    format!(
        "Usage:  {path} COMMAND\n\n{about}\n\nCommands:\n{}\n\
         Run '{path} COMMAND --help' for more information on a command.\n",
        rows(sorted.into_iter())
    )
}

fn root_help(commands: &'static [Command], width: usize) -> String {
    let mut text = format!(
        "Usage:  {BINARY} [OPTIONS] COMMAND\n\n\
         A container orchestrator with Docker Swarm's commands and an eBPF data plane\n"
    );
    for (section, heading) in [
        (Section::Common, "Common Commands"),
        (Section::Management, "Management Commands"),
        (Section::Swarm, "Swarm Commands"),
        (Section::Other, "Commands"),
    ] {
        let mut chosen: Vec<&Command> = commands.iter().filter(|c| c.section == section).collect();
        chosen.sort_by_key(|command| command.name);
        append(
            &mut text,
            format_args!("\n{heading}:\n{}", rows(chosen.into_iter())),
        );
    }
    let globals = flags::usage(crate::GLOBAL_FLAGS, width - 1);
    append(
        &mut text,
        format_args!(
            "\nGlobal Options:\n{globals}\n\
         '{BINARY} compose' and '{BINARY} buildx' run Docker's plugins, if installed.\n\
         Run '{BINARY} COMMAND --help' for more information on a command.\n"
        ),
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::COMMANDS;

    fn resolve_words(line: &str) -> Result<Request, CliError> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        resolve(COMMANDS, &words, HELP_WIDTH)
    }

    fn refusal(line: &str) -> (String, u8) {
        let error = resolve_words(line).map(|_| ()).unwrap_err();
        (error.to_string(), error.exit_code())
    }

    fn help(line: &str) -> String {
        match resolve_words(line) {
            Ok(Request::Help { text, .. }) => text,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn argument_errors_have_dockers_texts_and_codes() {
        for (line, code, text) in [
            (
                "swarm join",
                1,
                "swarm-manager: 'swarm-manager swarm join' requires 1 argument\n\n\
                 Usage:  swarm-manager swarm join [OPTIONS] HOST:PORT\n\n\
                 Run 'swarm-manager swarm join --help' for more information",
            ),
            (
                "service create",
                1,
                "swarm-manager: 'swarm-manager service create' requires at least 1 argument\n\n\
                 Usage:  swarm-manager service create [OPTIONS] IMAGE [COMMAND] [ARG...]\n\n\
                 See 'swarm-manager service create --help' for more information",
            ),
            (
                "service creat",
                1,
                "swarm-manager: unknown command: swarm-manager service creat\n\n\
                 Usage:  swarm-manager service\n\n\
                 Run 'swarm-manager service --help' for more information",
            ),
            (
                "foo",
                1,
                "swarm-manager: unknown command: swarm-manager foo\n\n\
                 Run 'swarm-manager --help' for more information",
            ),
            (
                "service ls x",
                1,
                "swarm-manager: 'swarm-manager service ls' accepts no arguments\n\n\
                 Usage:  swarm-manager service ls [OPTIONS]\n\n\
                 Run 'swarm-manager service ls --help' for more information",
            ),
            (
                "service create --foo x",
                125,
                "unknown flag: --foo\n\n\
                 Usage:  swarm-manager service create [OPTIONS] IMAGE [COMMAND] [ARG...]\n\n\
                 Run 'swarm-manager service create --help' for more information",
            ),
            (
                "service create --isolation process x",
                125,
                "flag --isolation is not supported: it concerns Windows nodes alone, and the nodes of this swarm run \
                 Linux\n\n\
                 Usage:  swarm-manager service create [OPTIONS] IMAGE [COMMAND] [ARG...]\n\n\
                 Run 'swarm-manager service create --help' for more information",
            ),
        ] {
            assert_eq!(refusal(line), (text.to_owned(), code), "{line}");
        }
    }

    #[test]
    fn a_group_without_a_command_prints_its_help() {
        let text = help("node");
        assert!(text.starts_with("Usage:  swarm-manager node COMMAND\n\nManage Swarm nodes\n"));
        assert!(text.contains("\n  ls          List nodes in the swarm\n"));
        assert!(help("").contains("\nSwarm Commands:\n  backup      Write an encrypted backup"));
        assert!(help("").contains("\n  config      Manage Swarm configs\n"));
        assert!(help("swarm update").starts_with("Usage:  swarm-manager swarm update [OPTIONS]"));
    }

    #[test]
    fn aliases_run_the_same_command() {
        for line in [
            "service list",
            "node list",
            "network remove x",
            "container ps",
            "ps",
        ] {
            assert!(
                matches!(resolve_words(line), Ok(Request::Run { .. })),
                "{line}"
            );
        }
        let text = help("node ls --help");
        assert!(text.contains("Aliases:\n  swarm-manager node ls, swarm-manager node list\n"));
    }
}
