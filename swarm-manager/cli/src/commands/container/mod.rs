//! `container`: this host's containers.

mod cp;
mod create;
mod lifecycle;
mod ls;
mod rm;
mod run;
mod stats;
mod view;

pub(super) use ls::with_sizes;
pub(super) use view::top;

use serde_json::Value;
use swarm_api::container::exec::ExecCreated;
use swarm_api::system::disk_usage::ContainersPruned;

use super::prune::{self, Prune};
use super::{Arguments, Command, Section, exec, files, handler, image, leaf, no_flags};
use crate::app::App;
use crate::command::Handler;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};

const ONE: Arguments = Arguments::Exactly(1);
const SOME: Arguments = Arguments::AtLeast(1);
const CONTAINERS: &str = "[OPTIONS] CONTAINER [CONTAINER...]";
const NO_OPTIONS: &str = "CONTAINER [CONTAINER...]";
const IMAGE: &str = "[OPTIONS] IMAGE [COMMAND] [ARG...]";
const CP_USAGE: &str = "[OPTIONS] CONTAINER:SRC_PATH DEST_PATH|-
\tswarm-manager cp [OPTIONS] SRC_PATH|- CONTAINER:DEST_PATH";
const CP_ABOUT: &str = "Copy files/folders between a container and the local filesystem

Use '-' as the source to read a tar archive from stdin
and extract it to a directory destination in a container.
Use '-' as the destination to stream a tar archive of a
container source to stdout.";

/// A command that also stands at the top level.
const fn both(
    name: &'static str,
    about: &'static str,
    usage: &'static str,
    arguments: Arguments,
    action: (fn() -> Vec<Flag>, Handler),
) -> Command {
    leaf(name, about, usage, arguments, action).also("{} container {name}, {} {name}")
}

/// `ps`.
#[rustfmt::skip]
pub(super) const PS: Command = leaf("ps", "List containers", "[OPTIONS]", Arguments::None, (ls::flags, handler!(ls::run)))
    .also("{} container ls, {} container list, {} container ps, {} ps");

/// The commands that have the same name under `container` and at the top level.
#[rustfmt::skip] // one command per line
pub(super) const SHORTCUTS: &[Command] = &[
    both("attach", "Attach local standard input, output, and error streams to a running container", "[OPTIONS] CONTAINER", ONE, (run::attach_flags, handler!(run::attach))),
    both("commit", "Create a new image from a container's changes", "[OPTIONS] CONTAINER [REPOSITORY[:TAG]]", Arguments::Between(1, 2), (commit_flags, handler!(commit))).flags_first(),
    both("cp", CP_ABOUT, CP_USAGE, Arguments::Exactly(2), (cp::flags, handler!(cp::run))),
    both("create", "Create a new container", IMAGE, SOME, (create::flags, handler!(create::run))).flags_first(),
    both("diff", "Inspect changes to files or directories on a container's filesystem", "CONTAINER", ONE, (no_flags, handler!(view::diff))),
    both("exec", "Execute a command in a running container", "[OPTIONS] CONTAINER COMMAND [ARG...]", Arguments::AtLeast(2), (exec::flags, handler!(run_exec))).flags_first().section(Section::Common),
    both("export", "Export a container's filesystem as a tar archive", "[OPTIONS] CONTAINER", ONE, (|| vec![files::OUTPUT], handler!(export))),
    both("kill", "Kill one or more running containers", CONTAINERS, SOME, (|| vec![lifecycle::SIGNAL], handler!(lifecycle::kill))),
    both("logs", "Fetch the logs of a container", "[OPTIONS] CONTAINER", ONE, (view::logs_flags, handler!(view::run_logs))),
    both("pause", "Pause all processes within one or more containers", NO_OPTIONS, SOME, (no_flags, handler!(lifecycle::pause))),
    both("port", "List port mappings or a specific mapping for the container", "CONTAINER [PRIVATE_PORT[/PROTO]]", Arguments::Between(1, 2), (no_flags, handler!(view::port))),
    both("rename", "Rename a container", "CONTAINER NEW_NAME", Arguments::Exactly(2), (no_flags, handler!(lifecycle::rename))),
    both("restart", "Restart one or more containers", CONTAINERS, SOME, (lifecycle::stop_flags, handler!(lifecycle::restart))),
    both("rm", "Remove one or more containers", CONTAINERS, SOME, (rm::flags, handler!(rm::run))).alias(&["remove"]).also("{} container rm, {} container remove, {} rm"),
    both("run", "Create and run a new container from an image", IMAGE, SOME, (run::run_flags, handler!(run::run))).flags_first().section(Section::Common),
    both("start", "Start one or more stopped containers", CONTAINERS, SOME, (run::start_flags, handler!(run::start))),
    both("stats", "Display a live stream of container(s) resource usage statistics", "[OPTIONS] [CONTAINER...]", Arguments::AtLeast(0), (stats::flags, handler!(stats::run))),
    both("stop", "Stop one or more running containers", CONTAINERS, SOME, (lifecycle::stop_flags, handler!(lifecycle::stop))),
    both("unpause", "Unpause all processes within one or more containers", NO_OPTIONS, SOME, (no_flags, handler!(lifecycle::unpause))),
    both("update", "Update configuration of one or more containers", CONTAINERS, SOME, (create::update_flags, handler!(create::update))),
    both("wait", "Block until one or more containers stop, then print their exit codes", NO_OPTIONS, SOME, (no_flags, handler!(lifecycle::wait))),
];

#[rustfmt::skip]
const OTHERS: &[Command] = &[
    leaf("inspect", "Display detailed information on one or more containers", CONTAINERS, SOME, (view::inspect_flags, handler!(view::run_inspect))),
    PS.named("ls", &["ps", "list"]),
    leaf("prune", "Remove all stopped containers", "[OPTIONS]", Arguments::None, (prune_flags, handler!(run_prune))),
    both("top", "Display the running processes of a container", "CONTAINER [ps OPTIONS]", SOME, (no_flags, handler!(top))).flags_first(),
];

pub(super) const COMMANDS: &[Command] =
    &super::joined::<{ SHORTCUTS.len() + OTHERS.len() }>(&[SHORTCUTS, OTHERS]);

async fn run_exec(app: &mut App, matches: &Matches) -> Outcome {
    let request = exec::request(app, matches, &matches.args[1..])?;
    let path = format!("/containers/{}/exec", matches.args[0]);
    let created: ExecCreated = app.client.post(&path, &[], &request).await?;
    exec::start(app, &format!("/exec/{}", created.id), &request).await
}

async fn export(app: &mut App, matches: &Matches) -> Outcome {
    let path = format!("/containers/{}/export", matches.args[0]);
    files::download(app, matches, &path, &[]).await
}

#[rustfmt::skip]
fn commit_flags() -> Vec<Flag> {
    vec![
        flag("author", Kind::Text, "Author (e.g., \"John Hannibal Smith <hannibal@a-team.com>\")").short('a'),
        image::CHANGE,
        flag("message", Kind::Text, "Commit message").short('m'),
        flag("pause", Kind::Bool, "Pause container during commit").short('p').default("true"),
    ]
}

async fn commit(app: &mut App, matches: &Matches) -> Outcome {
    let (repository, tag) = image::new_name(matches.args.get(1).map_or("", String::as_str))?;
    let mut query = vec![
        ("container", matches.args[0].as_str()),
        ("repo", &repository),
        ("tag", &tag),
        ("author", matches.text("author")),
        ("comment", matches.text("message")),
        ("pause", if matches.on("pause") { "" } else { "0" }),
    ];
    query.extend(
        matches
            .list("change")
            .iter()
            .map(|change| ("changes", &**change)),
    );
    let image: Value = app.client.post("/commit", &query, &()).await?;
    app.say(image["Id"].as_str().unwrap_or_default())
}

fn prune_flags() -> Vec<Flag> {
    prune::flags(None, "Provide filter values (e.g. \"until=<timestamp>\")")
}

async fn run_prune(app: &mut App, matches: &Matches) -> Outcome {
    let warning = "This will remove all stopped containers.";
    prune::run(app, matches, warning, &[remove_stopped]).await
}

/// Removes the containers that do not run.
pub(super) fn remove_stopped<'a>(app: &'a App, matches: &'a Matches) -> Prune<'a> {
    Box::pin(async move {
        let pruned: ContainersPruned =
            prune::request(app, matches, "/containers/prune", None).await?;
        let ids = pruned.containers_deleted.unwrap_or_default().into_iter();
        let lines: String = ids.map(|id| id + "\n").collect();
        Ok((prune::list("Containers", &lines), pruned.space_reclaimed))
    })
}
