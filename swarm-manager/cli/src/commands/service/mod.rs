//! `service`: what runs in the swarm.

mod create;
mod cron;
mod decisions;
mod exec;
mod flags;
mod inspect;
mod logs;
mod ls;
mod pretty;
mod preview;
mod ps;
mod rebalance;
pub(super) mod registry;
mod scale;
mod stats;
mod update;

use swarm_api::network::NetworkResource;
use swarm_api::swarm::service::{Service, ServiceUpdated};

pub(super) use ls::{flags as list_flags, print};

use super::{Arguments, Command, handler, history, leaf, no_flags, remove, wait};
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "create",
        "Create a new service",
        "[OPTIONS] IMAGE [COMMAND] [ARG...]",
        Arguments::AtLeast(1),
        (flags::table::create_flags, handler!(create::run)),
    )
    .flags_first(),
    leaf(
        "exec",
        "Execute a command in a running task on any node",
        "[OPTIONS] SERVICE|TASK COMMAND [ARG...]",
        Arguments::AtLeast(2),
        (exec::flags, handler!(exec::run)),
    )
    .flags_first(),
    leaf(
        "history",
        "List the releases that have changed a service",
        "[OPTIONS] SERVICE",
        Arguments::Exactly(1),
        (history::flags, handler!(history::of_service)),
    ),
    leaf(
        "inspect",
        "Display detailed information on one or more services",
        "[OPTIONS] SERVICE [SERVICE...]",
        Arguments::AtLeast(1),
        (inspect::flags, handler!(inspect::run)),
    ),
    leaf(
        "logs",
        "Fetch the logs of a service or task",
        "[OPTIONS] SERVICE|TASK",
        Arguments::Exactly(1),
        (logs::flags, handler!(logs::run)),
    ),
    leaf(
        "ls",
        "List services",
        "[OPTIONS]",
        Arguments::None,
        (ls::flags, handler!(ls::run)),
    )
    .alias(&["list"]),
    leaf(
        "promote",
        "Begin the rollout of a service's canaries",
        "[OPTIONS] SERVICE",
        Arguments::Exactly(1),
        (update::promote_flags, handler!(update::promote)),
    ),
    leaf(
        "ps",
        "List the tasks of one or more services",
        "[OPTIONS] SERVICE [SERVICE...]",
        Arguments::AtLeast(1),
        (super::tasks::flags, handler!(ps::run)),
    ),
    leaf(
        "rebalance",
        "Move tasks to nodes with less load, one at a time",
        "[OPTIONS] [SERVICE...]",
        Arguments::AtLeast(0),
        (rebalance::flags, handler!(rebalance::run)),
    ),
    leaf(
        "rm",
        "Remove one or more services",
        "SERVICE [SERVICE...]",
        Arguments::AtLeast(1),
        (no_flags, handler!(rm)),
    )
    .alias(&["remove"]),
    leaf(
        "rollback",
        "Revert changes to a service's configuration",
        "[OPTIONS] SERVICE",
        Arguments::Exactly(1),
        (update::rollback_flags, handler!(update::rollback)),
    ),
    leaf(
        "scale",
        "Scale one or multiple replicated services",
        "SERVICE=REPLICAS [SERVICE=REPLICAS...]",
        Arguments::AtLeast(1),
        (scale::flags, handler!(scale::run)),
    ),
    leaf(
        "stats",
        "Display a live stream of the resource usage of tasks on all nodes",
        "[OPTIONS] [SERVICE...]",
        Arguments::AtLeast(0),
        (stats::flags, handler!(stats::run)),
    ),
    leaf(
        "update",
        "Update a service",
        "[OPTIONS] SERVICE",
        Arguments::Exactly(1),
        (flags::table::update_flags, handler!(update::run)),
    ),
];

/// `--detach`.
const DETACH: Flag = flag(
    "detach",
    Kind::Bool,
    "Exit immediately instead of waiting for the service to converge",
)
.short('d');

/// `--quiet` of commands that wait.
const QUIET: Flag = flag("quiet", Kind::Bool, "Suppress progress output").short('q');

async fn rm(app: &mut App, matches: &Matches) -> Outcome {
    remove(app, matches, "/services", &[]).await
}

/// A service whose specification will be changed, without the defaults of what its creator left
/// out.
async fn fetch(app: &App, name: &str) -> Result<Service, CliError> {
    let query = [("insertDefaults", "false")];
    app.client
        .get_to_change(&format!("/services/{name}"), &query)
        .await
}

/// The identifier of a network that services may use.
async fn network_id(app: &App, name: &str) -> Result<String, CliError> {
    let path = format!("/networks/{name}");
    let network: NetworkResource = app.client.get(&path, &[("scope", "swarm")]).await?;
    Ok(network.id)
}

/// What an update sends besides the specification.
#[derive(Debug, Default)]
pub(super) struct Extras<'a> {
    pub(super) query: Vec<(&'a str, &'a str)>,
    pub(super) auth: Option<String>,
}

/// Sends a service's specification back for the version that was read, and prints the warnings.
pub(super) async fn send(app: &mut App, service: &Service, extras: &Extras<'_>) -> Outcome {
    let version = service.version.index.to_string();
    let path = format!("/services/{}/update", service.id);
    let mut query = extras.query.clone();
    query.push(("version", &version));
    let headers = registry::headers(extras.auth.as_deref());
    let updated: ServiceUpdated = app
        .client
        .post_with(&path, &query, &service.spec, &headers)
        .await?;
    for text in updated.warnings.into_iter().flatten() {
        app.warn(text)?;
    }
    Ok(())
}
