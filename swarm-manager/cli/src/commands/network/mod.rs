//! `network`: networks, and the containers on them.

mod connect;
mod create;
mod ls;
mod rm;
pub(super) mod test;

use swarm_api::network::NetworkResource;

use super::{Arguments, Command, handler, inspect, inspect_format, leaf, prune, system};
use crate::app::App;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "connect",
        "Connect a container to a network",
        "[OPTIONS] NETWORK CONTAINER",
        Arguments::Exactly(2),
        (connect::connect_flags, handler!(connect::connect)),
    ),
    leaf(
        "disconnect",
        "Disconnect a container from a network",
        "[OPTIONS] NETWORK CONTAINER",
        Arguments::Exactly(2),
        (connect::disconnect_flags, handler!(connect::disconnect)),
    ),
    leaf(
        "create",
        "Create a network",
        "[OPTIONS] NETWORK",
        Arguments::Exactly(1),
        (create::flags, handler!(create::run)),
    ),
    leaf(
        "inspect",
        "Display detailed information on one or more networks",
        "[OPTIONS] NETWORK [NETWORK...]",
        Arguments::AtLeast(1),
        (inspect_flags, handler!(run_inspect)),
    ),
    leaf(
        "ls",
        "List networks",
        "[OPTIONS]",
        Arguments::None,
        (ls::flags, handler!(ls::run)),
    )
    .alias(&["list"]),
    leaf(
        "prune",
        "Remove all unused networks",
        "[OPTIONS]",
        Arguments::None,
        (prune_flags, handler!(run_prune)),
    ),
    leaf(
        "rm",
        "Remove one or more networks",
        "NETWORK [NETWORK...]",
        Arguments::AtLeast(1),
        (rm::flags, handler!(rm::run)),
    )
    .alias(&["remove"]),
    leaf(
        "test",
        "Send probes between the nodes, and name the cause of each failure",
        "[OPTIONS]",
        Arguments::None,
        (test::flags, handler!(test::run)),
    ),
];

fn inspect_flags() -> Vec<Flag> {
    vec![
        inspect_format(),
        flag("verbose", Kind::Bool, "Verbose output for diagnostics").short('v'),
    ]
}

async fn run_inspect(app: &mut App, matches: &Matches) -> Outcome {
    let query = [("verbose", matches.one("verbose"))];
    let mut found = Vec::new();
    for network in &matches.args {
        let path = format!("/networks/{network}");
        found.push(app.client.get_text(&path, &query).await);
    }
    inspect::print::<NetworkResource>(app, matches.text("format"), found)
}

fn prune_flags() -> Vec<Flag> {
    let filter = "Provide filter values (e.g. \"until=<timestamp>\")";
    prune::flags(None, filter)
}

async fn run_prune(app: &mut App, matches: &Matches) -> Outcome {
    let warning = "This will remove all custom networks not used by at least one container.";
    let prompt_text = format!("WARNING! {warning}\nAre you sure you want to continue? [y/N] ");
    if !matches.on("force") && !prune::confirm(app, &prompt_text)? {
        return Ok(());
    }
    let (report, _) = system::remove_networks(app, matches).await?;
    if report.is_empty() {
        Ok(())
    } else {
        app.say(report)
    }
}
