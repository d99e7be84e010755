//! `import docker`: takes over the swarm of the dockerd on this host. `crate::import` makes the
//! plan; `read` gets what it needs, `copy` and `switch` execute it.

mod copy;
mod nodes;
mod raft;
mod read;
mod services;
mod switch;

use std::time::Duration;

use self::switch::Switch;
use super::{Arguments, Command, handler, leaf};
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::import::{Plan, Request, report};

pub(super) const IMPORT: Command = leaf(
    "import docker",
    "Copy the objects of this host's Docker swarm, and move its services",
    "[OPTIONS]",
    Arguments::None,
    (flags, handler!(run)),
);

fn flags() -> Vec<Flag> {
    vec![
        flag("all", Kind::Bool, "Move all services"),
        flag(
            "discard-changes",
            Kind::Bool,
            "With --undo: do not copy volumes back to Docker",
        ),
        flag(
            "dry-run",
            Kind::Bool,
            "List what would happen, and change nothing",
        ),
        flag("service", Kind::List, "Move a service"),
        flag("stack", Kind::List, "Move the services of a stack"),
        flag(
            "timeout",
            Kind::PositiveDuration,
            "How long tasks may take to stop, and to start",
        )
        .default("5m"),
        flag(
            "undo",
            Kind::Bool,
            "Give the selected services back to Docker",
        ),
    ]
}

fn request(matches: &Matches) -> Result<Request, CliError> {
    let request = Request {
        all: matches.on("all"),
        stacks: matches.list("stack").to_vec(),
        services: matches.list("service").to_vec(),
        undo: matches.on("undo"),
        discard_changes: matches.on("discard-changes"),
    };
    let problem = if request.all && matches.any_changed(&["stack", "service"]) {
        "--all conflicts with --stack and --service"
    } else if request.undo && !request.selects_any() {
        "--undo needs --stack, --service or --all"
    } else if request.discard_changes && !request.undo {
        "--discard-changes needs --undo"
    } else {
        return Ok(request);
    };
    Err(CliError::refused(problem))
}

async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let request = request(matches)?;
    if !app.client.is_local() {
        let host = app.client.host();
        return Err(CliError::refused(format!(
            "cannot import through {host}: the import reads dockerd's files, so run it on a manager"
        )));
    }
    // Keys and secrets stay out of a core dump.
    nix::sys::prctl::set_dumpable(false).map_err(std::io::Error::from)?;
    let (docker, world) = read::world(&app.client).await?;
    let mut plan = Plan::new(&world, &request).map_err(CliError::refused)?;
    let mut values = raft::Values::default();
    if !request.undo {
        values = read::values(&docker, &world).await?;
        services::check(&app.client, &world.own, &mut plan).await?;
    }
    if matches.on("dry-run") {
        app.say(report::text(&world, &plan, &request).trim_end())?;
        return refuse("Refused:", plan.refusals());
    }
    if request.selects_any() && plan.is_blocked() {
        return refuse("Nothing was changed. Refused:", plan.refusals());
    }
    let mut is_changed = copy::objects(app, &world.own, &plan.objects, &values).await?;
    let own = read::engine(&app.client).await?;
    if request.selects_any() {
        let nanos = matches.number("timeout").and_then(|it| it.try_into().ok());
        let switch = Switch {
            docker: &docker,
            own: &own,
            hosts: &world.hosts,
            request: &request,
            timeout: nanos.map_or(Duration::from_mins(5), Duration::from_nanos),
        };
        switch.run(app, &plan, &values).await?;
        is_changed |= !plan.groups.is_empty();
    } else {
        is_changed |= copy::services(app, &own, &plan, &values).await?;
    }
    if !is_changed {
        app.say("Nothing to do.")?;
    }
    let notes = plan.notes.iter().filter(|_| is_changed).cloned();
    for line in report::section("Differs:", notes).lines() {
        app.warn(line)?;
    }
    // What is not selected does not make a move fail.
    let left = (!request.selects_any()).then(|| plan.refusals());
    refuse("Refused:", left.unwrap_or_default())
}

fn refuse(title: &str, reasons: Vec<String>) -> Outcome {
    match report::section(title, reasons).trim_end() {
        "" => Ok(()),
        text => Err(CliError::refused(text)),
    }
}
