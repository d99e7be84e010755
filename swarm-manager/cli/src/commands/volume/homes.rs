//! `volume ls --all-nodes`, `volume move`, `volume adopt` and `volume sync`.

use std::time::Duration;

use jiff::Timestamp;
use swarm_api::swarm::extensions::volume_home::{
    COPIES, EMPTY, FORCE, NODE, PATH, VolumeCopy, VolumeHome, VolumeHomes, VolumeMove, path,
};
use swarm_api::swarm::node::Node;

use crate::app::App;
use crate::commands::transfers::{poll, size};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{Columns, Row, render};
use crate::format::{natural, time};

const COLUMNS: Columns = Columns {
    headers: &[
        ("Copies", "OTHER COPIES"),
        ("Home", "HOME"),
        ("ID", "VOLUME NAME"),
        ("Message", "MESSAGE"),
        ("Name", "VOLUME NAME"),
        ("Policy", "POLICY"),
        ("Size", "SIZE"),
        ("State", "STATE"),
    ],
    table: "table {{.Name}}\\t{{.Home}}\\t{{.Policy}}\\t{{.State}}\\t{{.Size}}\\t{{.Copies}}\\t{{.Message}}",
    raw: "name: {{.Name}}\\nhome: {{.Home}}\\nstate: {{.State}}\\n",
};

pub(super) async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    if matches.changed("filter") {
        return Err(CliError::refused(
            "--filter cannot be combined with --all-nodes",
        ));
    }
    let mut found: VolumeHomes = app.client.get(PATH, &[(COPIES, "1")]).await?;
    (found.volumes).sort_by(|a, b| natural::compare(&a.name, &b.name));
    let rows: Vec<Row> = found
        .volumes
        .iter()
        .map(|it| row(it, Timestamp::now()))
        .collect();
    let (format, quiet) = (matches.text("format"), matches.on("quiet"));
    app.put(&render(&COLUMNS, format, quiet, &rows)?)?;
    found.warnings.iter().try_for_each(|text| app.warn(text))
}

fn row(volume: &VolumeHome, now: Timestamp) -> Row {
    let is_home = |copy: &&VolumeCopy| copy.node == volume.home && !volume.node_id.is_empty();
    let (own, others): (Vec<_>, Vec<_>) = volume.copies.iter().partition(is_home);
    let other = |copy: &&VolumeCopy| match (copy.bytes.map(size), copy.sealed) {
        (Some(size), true) => format!("{} ({size}, sealed)", copy.node),
        (Some(size), false) => format!("{} ({size})", copy.node),
        (None, _) => copy.node.clone(),
    };
    let own = own.first().and_then(|copy| copy.bytes);
    let state = volume.r#move.as_ref().map(progress);
    let standby = volume.standby.clone().unwrap_or_default();
    let age = standby
        .frozen_at
        .map(|it| time::age(&it, now).to_lowercase());
    // A move may have gone to the standby's node. That copy is none until the next cycle.
    let age = age.filter(|_| standby.node != volume.home);
    let copy = age.map(|age| format!("{} (standby, {age} old)", standby.node));
    let mut messages = Vec::from([volume.message.clone()]);
    messages.retain(|it| !it.is_empty());
    messages.extend((!standby.message.is_empty()).then(|| format!("standby: {}", standby.message)));
    let fields = [
        (
            "Copies",
            others
                .iter()
                .map(other)
                .chain(copy)
                .collect::<Vec<_>>()
                .join(", "),
        ),
        ("Home", volume.home.clone()),
        ("ID", volume.name.clone()),
        ("Message", messages.join("; ")),
        ("Name", volume.name.clone()),
        ("Policy", volume.policy.clone()),
        ("Size", own.map_or_default(size)),
        ("State", state.unwrap_or_else(|| volume.state.clone())),
    ];
    let fields = fields.into_iter();
    fields
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect()
}

fn progress(moving: &VolumeMove) -> String {
    let (target, phase) = (&moving.target, &moving.phase);
    if phase != "copying" {
        return format!("moving to {target}: {phase}");
    }
    let (done, total) = (size(moving.done_bytes), size(moving.total_bytes));
    format!("moving to {target}: copying, {done} of {total}")
}

pub(super) fn move_flags() -> Vec<Flag> {
    let detach = "Exit immediately instead of waiting for the move to end";
    vec![
        flag("cancel", Kind::Bool, "Abort the move that is under way"),
        flag("detach", Kind::Bool, detach).short('d'),
    ]
}

pub(super) async fn run_move(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let route = path(&format!("{name}/move"));
    let node = match (matches.args.get(1), matches.on("cancel")) {
        (Some(node), false) => node,
        (None, true) => {
            let volume: VolumeHome = app.client.delete_for(&route, &[]).await?;
            return app.say(format_args!("Volume {name} stays on {}.", volume.home));
        }
        (None, false) => return Err(CliError::refused("name the node to move the volume to")),
        (Some(_), true) => return Err(CliError::refused("--cancel takes no node")),
    };
    let volume: VolumeHome = app.client.post(&route, &[(NODE, node)], &()).await?;
    if matches.on("detach") {
        return app.say(name);
    }
    // A move that was aborted at once has its reason already.
    let target = match &volume.r#move {
        Some(moving) => moving.target.clone(),
        None if volume.home == *node || volume.node_id.starts_with(node) => volume.home.clone(),
        None => node.clone(),
    };
    let volume = settled(app, volume).await?;
    if volume.home != target {
        let (home, mut reason) = (&volume.home, volume.message.as_str());
        if reason.is_empty() {
            reason = "another move has followed";
        }
        return Err(CliError::refused(format!(
            "volume {name} is on {home}: {reason}"
        )));
    }
    arrived(app, &volume)
}

/// Shows a move, and waits until the home has the data.
async fn settled(app: &mut App, mut volume: VolumeHome) -> Result<VolumeHome, CliError> {
    let mut shown = None;
    while matches!(volume.state.as_str(), "moving" | "arriving") {
        let line = volume.r#move.as_ref().map(progress);
        if let Some(line) = line.filter(|line| shown.as_ref() != Some(line)) {
            app.say(format_args!("{}: {line}", volume.name))?;
            shown = Some(line);
        }
        volume = poll(app, &path(&volume.name)).await?;
    }
    Ok(volume)
}

/// Waits until the home has given a restored copy the volume's name.
pub(super) async fn until_arrived(app: &mut App, name: &str) -> Outcome {
    let volume = app.client.get(&path(name), &[]).await?;
    let volume = settled(app, volume).await?;
    arrived(app, &volume)
}

pub(super) fn sync_flags() -> Vec<Flag> {
    let help = "Copy a volume that was replaced, or has lost more than half of its data";
    vec![flag("force", Kind::Bool, help).short('f')]
}

/// Waits for a cycle that begins after the request, so the copy has every earlier write.
pub(super) async fn sync(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let before: VolumeHome = app.client.get(&path(name), &[]).await?;
    let last = before.standby.map_or(0, |it| it.begun_cycle);
    let (route, query) = (
        path(&format!("{name}/sync")),
        [(FORCE, matches.one("force"))],
    );
    let mut volume: VolumeHome = app.client.post(&route, &query, &()).await?;
    loop {
        let Some(standby) = volume.standby else {
            return Err(CliError::refused(format!(
                "volume {name} has no standby any more"
            )));
        };
        if standby.copied_cycle > last && standby.ended_cycle >= standby.copied_cycle {
            if !standby.message.is_empty() {
                app.warn(&standby.message)?;
            }
            let (node, seconds) = (
                standby.node,
                Duration::from_nanos(standby.freeze).as_secs_f64(),
            );
            return app.say(format_args!(
                "Volume {name} is copied to {node}. The freeze took {seconds:.2}s."
            ));
        }
        if !standby.requested && standby.ended_cycle == standby.begun_cycle {
            return Err(CliError::refused(format!(
                "cannot copy volume {name}: {}",
                standby.message
            )));
        }
        volume = poll(app, &path(name)).await?;
    }
}

fn arrived(app: &mut App, volume: &VolumeHome) -> Outcome {
    let (name, home) = (&volume.name, &volume.home);
    match volume.state.as_str() {
        "ready" | "new" => app.say(format_args!("Volume {name} is on {home}.")),
        "missing" => Err(CliError::refused(format!(
            "volume {name} {}",
            volume.message
        ))),
        state => Err(CliError::refused(format!(
            "the home of volume {name} is {home}, and its state is {state}"
        ))),
    }
}

pub(super) fn adopt_flags() -> Vec<Flag> {
    let help = "Begin with an empty volume on the node, and accept the loss of the data";
    let force =
        "Adopt a standby or sealed copy although the home serves, and lose all later writes";
    vec![
        flag("empty", Kind::Bool, help),
        flag("force", Kind::Bool, force).short('f'),
    ]
}

pub(super) async fn adopt(app: &mut App, matches: &Matches) -> Outcome {
    let route = path(&format!("{}/adopt", matches.args[0]));
    let empty = if matches.on("empty") { "1" } else { "0" };
    let query = [
        (NODE, matches.args[1].as_str()),
        (EMPTY, empty),
        (FORCE, matches.one("force")),
    ];
    let volume: VolumeHome = app.client.post(&route, &query, &()).await?;
    if !volume.message.is_empty() {
        app.warn(&volume.message)?;
    }
    let volume = settled(app, volume).await?;
    arrived(app, &volume)
}

/// What a drain does with each volume of the node. Nothing if the engine has no homes, or no such
/// node.
pub(in crate::commands) async fn drain_warnings(app: &App, node: &str) -> Vec<String> {
    let found = app
        .client
        .get::<VolumeHomes>(PATH, &[])
        .await
        .unwrap_or_default();
    if found.volumes.is_empty() {
        return Vec::new();
    }
    let Ok(node) = app.client.get::<Node>(&format!("/nodes/{node}"), &[]).await else {
        return Vec::new();
    };
    let has_data = |it: &&VolumeHome| it.node_id == node.id;
    let warning = |volume: &VolumeHome| {
        let consequence = match volume.policy.as_str() {
            "keep" | "move" | "cache" if volume.state == "shared" => return None,
            _ if volume.state == "shared" => {
                "has driver options or a plugin only here: on a node without them, its tasks get an empty local volume"
            }
            _ if volume.moves_with_tasks => {
                "moves to a node that can take it; `volume ls --all-nodes` shows how far it is"
            }
            "keep" => "is kept here, and its tasks stay pending until `volume move`",
            "cache" => return None,
            _ => "stays here, and its tasks start elsewhere without that data",
        };
        Some(format!("volume {} {consequence}", volume.name))
    };
    found
        .volumes
        .iter()
        .filter(has_data)
        .filter_map(warning)
        .collect()
}
