//! `volume restore`.

use swarm_api::swarm::extensions::{
    off_site::{AS, AT, Accepted, Backups},
    volume_home::{FORCE, path},
};

use super::homes::until_arrived;
use crate::{
    app::App,
    commands::transfers::{restore_time, watch, when},
    error::{CliError, Outcome},
    flags::{Flag, Kind, Matches, flag},
};

pub(super) fn flags() -> Vec<Flag> {
    let at = "Take the last snapshot up to this time (e.g. \"2027-01-02T13:00\") or of this age (e.g. \"24h\")";
    let force = "Set the present data aside, also that of the volumes that were saved with it";
    vec![
        flag("as", Kind::Text, "Restore into a new volume of this name"),
        flag("at", Kind::Text, at),
        flag("force", Kind::Bool, force).short('f'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    if matches.given_text("as") == Some("") {
        return Err(CliError::refused("--as is empty"));
    }

    let at = restore_time(app, matches)?;
    let query = [
        (AT, at.as_str()),
        (AS, matches.text("as")),
        (FORCE, matches.one("force")),
    ];
    let route = path(&format!("{}/restore", matches.args[0]));
    let accepted: Accepted = app.client.post(&route, &query, &()).await?;
    let own = |all: &Backups| {
        all.restores
            .iter()
            .find(|it| it.number == accepted.number)
            .cloned()
    };
    let ended = own(&watch(app, true, |it| own(it).is_none_or(|it| it.ended)).await?);
    let ended =
        ended.ok_or_else(|| CliError::refused("the managers have forgotten the restore"))?;
    if !ended.error.is_empty() {
        let (name, error) = (&matches.args[0], &ended.error);
        return Err(CliError::refused(format!(
            "cannot restore volume {name}, and nothing was replaced: {error}"
        )));
    }
    let time = when(app, ended.time.as_deref());
    app.say(format_args!("Restored the snapshot of {time}."))?;
    if ended.partial {
        app.warn(
            "WARNING: the snapshot is incomplete: it lacks the files that could not be read.",
        )?;
    }
    for name in &ended.volumes {
        until_arrived(app, name).await?;
    }
    if matches.on("force") {
        app.say(
            "The data that it replaces is kept as NAME.aside-ID: see `volume ls --all-nodes`.",
        )?;
    }
    Ok(())
}
