//! `backup run`.

use swarm_api::swarm::extensions::{
    off_site::{Accepted, Backups, Item, RUN_PATH},
    volume_home::FORCE,
};

use crate::{
    app::App,
    commands::transfers::watch,
    error::{CliError, Outcome},
    flags::{Flag, Kind, Matches, flag},
    format::escape,
};

pub(super) fn run_flags() -> Vec<Flag> {
    let help = "Accept shrunk volumes and vanished snapshots, and prune again";
    vec![flag("force", Kind::Bool, help).short('f')]
}

/// Waits for a run that begins after the request, so the backup has every earlier write.
pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let query = [(FORCE, matches.one("force"))];
    let before: Accepted = app.client.post(RUN_PATH, &query, &()).await?;
    let is_over = |it: &Backups| {
        it.secret.is_empty() || (it.run > before.number && !it.requested && it.phase == "idle")
    };
    let backups = watch(app, false, is_over).await?;
    if backups.secret.is_empty() {
        return Err(CliError::refused("the secret for backups was removed"));
    }
    if !backups.error.is_empty() {
        return Err(CliError::refused(format!(
            "the backup has failed: {}",
            backups.error
        )));
    }
    let saved = backups
        .items
        .iter()
        .filter(|it| it.latest.is_some() && it.error.is_empty());
    for item in saved.filter(|it| !it.message.is_empty()) {
        app.warn(escape::line(&format!(
            "WARNING: {}: {}",
            subject(item),
            item.message
        )))?;
    }
    let failed = backups.items.iter().filter(|it| !it.error.is_empty());
    let failed: Vec<String> = failed
        .map(|it| format!("  {}: {}", subject(it), it.error))
        .collect();
    if !failed.is_empty() {
        return Err(CliError::refused(format!(
            "the backup is incomplete:\n{}",
            failed.join("\n")
        )));
    }
    app.say("The backup is complete.")?;
    match backups.uncovered.len() {
        0 => Ok(()),
        1 => app.say("1 mount is not covered: see `backup ls`."),
        count => app.say(format_args!(
            "{count} mounts are not covered: see `backup ls`."
        )),
    }
}

fn subject(item: &Item) -> String {
    format!("{} {}", item.kind, item.name).trim_end().to_owned()
}
