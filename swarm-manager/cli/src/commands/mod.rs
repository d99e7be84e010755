//! The commands: the tree of their names, and one file per command. A command reads its flags,
//! calls the server, and prints the response.

mod backup;
mod ban;
mod build;
mod common;
pub(crate) mod completion;
mod container;
mod context;
mod history;
mod image;
mod import;
mod inspect;
mod login;
mod network;
mod node;
mod plan;
mod plugin;
pub(crate) mod plugins;
mod secret_config;
mod service;
pub(crate) mod stack;
mod status;
mod swarm;
mod system;
#[cfg(test)]
mod tests;
mod traffic;
mod ui;
mod user;
mod volume;

use std::future::ready;

use self::common::{
    exec, files, health, labels, logs, prompt, prune, resolve, stats, tasks, transfers, wait,
};
use crate::app::App;
use crate::client::Query;
use crate::command::{Arguments, Command, Leaf, Node, Section};
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};

/// Names a command's function as a handler.
macro_rules! handler {
    ($function:path) => {
        |app, matches| Box::pin($function(app, matches))
    };
}
use handler;

/// A command without aliases, whose flags may stand before and after its arguments.
const fn leaf(
    name: &'static str,
    about: &'static str,
    usage: &'static str,
    arguments: Arguments,
    (flags, run): (fn() -> Vec<Flag>, crate::command::Handler),
) -> Command {
    let leaf = Leaf {
        usage,
        arguments,
        interspersed: true,
        also: "",
        needs_engine: true,
        flags,
        run,
    };
    Command {
        name,
        aliases: &[],
        about,
        section: Section::Other,
        node: Node::Leaf(leaf),
    }
}

impl Command {
    const fn alias(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    /// The same command under another name.
    const fn named(self, name: &'static str, aliases: &'static [&'static str]) -> Self {
        Self {
            name,
            aliases,
            ..self
        }
    }

    const fn section(self, section: Section) -> Self {
        Self { section, ..self }
    }

    /// Replaces the line of names in the help text.
    const fn also(self, also: &'static str) -> Self {
        match self.node {
            Node::Leaf(leaf) => Self {
                node: Node::Leaf(Leaf { also, ..leaf }),
                ..self
            },
            Node::Group(_) => self,
        }
    }

    /// The command makes no request.
    const fn without_engine(mut self) -> Self {
        if let Node::Leaf(leaf) = &mut self.node {
            leaf.needs_engine = false;
        }
        self
    }

    /// Flags end at the first argument.
    const fn flags_first(self) -> Self {
        match self.node {
            Node::Leaf(leaf) => Self {
                node: Node::Leaf(Leaf {
                    interspersed: false,
                    ..leaf
                }),
                ..self
            },
            Node::Group(_) => self,
        }
    }
}

const fn group(
    name: &'static str,
    about: &'static str,
    section: Section,
    commands: &'static [Command],
) -> Command {
    Command {
        name,
        aliases: &[],
        about,
        section,
        node: Node::Group(commands),
    }
}

/// The commands of several lists, which have `N` in all.
const fn joined<const N: usize>(lists: &[&[Command]]) -> [Command; N] {
    let mut all = [lists[0][0]; N];
    let mut rest = all.as_mut_slice();
    let mut at = 0;
    while at < lists.len() {
        let (part, after) = rest.split_at_mut(lists[at].len());
        part.copy_from_slice(lists[at]);
        (rest, at) = (after, at + 1);
    }
    assert!(rest.is_empty());
    all
}

/// Every command.
pub(crate) const COMMANDS: &[Command] = &joined::<
    { TOP_LEVEL.len() + container::SHORTCUTS.len() + image::SHORTCUTS.len() },
>(&[TOP_LEVEL, container::SHORTCUTS, image::SHORTCUTS]);

const IMAGE: &[Command] = &joined::<{ 1 + image::SHORTCUTS.len() + image::OTHERS.len() }>(&[
    &[build::BUILD],
    image::SHORTCUTS,
    image::OTHERS,
]);

const TOP_LEVEL: &[Command] = &[
    build::BUILD.section(Section::Common),
    container::PS.section(Section::Common),
    image::IMAGES.section(Section::Common),
    login::LOGIN.section(Section::Common),
    login::LOGOUT.section(Section::Common),
    system::VERSION.section(Section::Common),
    system::INFO.section(Section::Common),
    group(
        "ban",
        "Ban clients from published ports",
        Section::Management,
        ban::COMMANDS,
    ),
    group(
        "builder",
        "Manage builds",
        Section::Management,
        build::COMMANDS,
    ),
    group(
        "container",
        "Manage containers",
        Section::Management,
        container::COMMANDS,
    ),
    group(
        "context",
        "Manage contexts",
        Section::Management,
        context::COMMANDS,
    ),
    group("image", "Manage images", Section::Management, IMAGE),
    group(
        "network",
        "Manage networks",
        Section::Management,
        network::COMMANDS,
    ),
    group(
        "plugin",
        "Manage plugins",
        Section::Management,
        plugin::COMMANDS,
    ),
    group(
        "system",
        "Manage Docker",
        Section::Management,
        system::COMMANDS,
    ),
    group(
        "volume",
        "Manage volumes",
        Section::Management,
        volume::COMMANDS,
    ),
    group(
        "config",
        "Manage Swarm configs",
        Section::Swarm,
        secret_config::CONFIG,
    ),
    import::IMPORT.section(Section::Swarm),
    group("node", "Manage Swarm nodes", Section::Swarm, node::COMMANDS),
    group(
        "policy",
        "Inspect the policy between services",
        Section::Swarm,
        traffic::policy::COMMANDS,
    ),
    group(
        "secret",
        "Manage Swarm secrets",
        Section::Swarm,
        secret_config::SECRET,
    ),
    group(
        "service",
        "Manage Swarm services",
        Section::Swarm,
        service::COMMANDS,
    ),
    group(
        "stack",
        "Manage Swarm stacks",
        Section::Swarm,
        stack::COMMANDS,
    ),
    status::STATUS.section(Section::Swarm),
    group("swarm", "Manage Swarm", Section::Swarm, swarm::COMMANDS),
    ui::UI.section(Section::Swarm),
    group(
        "user",
        "Manage the users of the TLS port",
        Section::Swarm,
        user::COMMANDS,
    ),
    backup::BACKUP.section(Section::Swarm),
    backup::LS.section(Section::Swarm),
    backup::RUN.section(Section::Swarm),
    backup::RESTORE.section(Section::Swarm),
    // The binary's `main` runs it if it is the first word.
    leaf(
        "recover",
        "Inspect and repair the state of a stopped manager",
        "[OPTIONS]",
        Arguments::Exactly(0),
        (no_flags, |_, _| {
            let text = "recover reads this host's files: run \"swarm-manager recover\" without global options";
            Box::pin(ready(Err(CliError::refused(text))))
        }),
    )
    .without_engine()
    .section(Section::Swarm),
    leaf(
        "completion",
        "Generate the autocompletion script for the specified shell",
        "bash|zsh|fish",
        Arguments::Exactly(1),
        (no_flags, |app, matches| {
            Box::pin(ready(completion::script(app, matches)))
        }),
    )
    .without_engine(),
    inspect::INSPECT,
    image::RMI,
    system::EVENTS,
    traffic::map::MAP,
    traffic::FLOWS,
    traffic::TOP,
    traffic::DROPS,
    traffic::capture::CAPTURE,
    traffic::VERIFY,
];

const fn no_flags() -> Vec<Flag> {
    Vec::new()
}

const FORMAT_HELP: &str = "Format output using a custom template:
'table':            Print output in table format with column headers (default)
'table TEMPLATE':   Print output in table format using the given Go template
'json':             Print in JSON format
'TEMPLATE':         Print output using the given Go template.
Refer to https://docs.docker.com/go/formatting/ for more information about formatting output with templates";

const INSPECT_FORMAT_HELP: &str = "Format output using a custom template:
'json':             Print in JSON format
'TEMPLATE':         Print output using the given Go template.
Refer to https://docs.docker.com/go/formatting/ for more information about formatting output with templates";

/// `--format` of a list.
const fn list_format() -> Flag {
    flag("format", Kind::Text, FORMAT_HELP)
}

/// `--format` of an inspection.
const fn inspect_format() -> Flag {
    flag("format", Kind::Text, INSPECT_FORMAT_HELP).short('f')
}

/// `--pretty` of an inspection.
const PRETTY: Flag = flag(
    "pretty",
    Kind::Bool,
    "Print the information in a human friendly format",
);

/// `--filter`.
const fn filter_flag() -> Flag {
    flag(
        "filter",
        Kind::Filter,
        "Filter output based on conditions provided",
    )
    .short('f')
}

/// Removes the objects that the arguments name and prints their names. `list` is the path of the
/// list of such objects.
async fn remove(app: &mut App, matches: &Matches, list: &str, query: Query<'_>) -> Outcome {
    let mut errors = Vec::new();
    for name in &matches.args {
        match app.client.delete(&format!("{list}/{name}"), query).await {
            Ok(()) => app.say(name)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

/// The given filters as name and value.
fn filter_pairs(matches: &Matches) -> Vec<(&str, &str)> {
    matches
        .list("filter")
        .iter()
        .filter_map(|text| text.split_once('='))
        .collect()
}

/// The `filters` parameter, none without filters.
fn filter_query(matches: &Matches) -> Option<String> {
    let pairs = filter_pairs(matches);
    (!pairs.is_empty()).then(|| crate::client::filters(pairs))
}
