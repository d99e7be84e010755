//! The steps that bring a swarm back from its off-site store: `restore --from`, `--resume` and
//! `--finish`.

use std::io::Cursor;

use swarm_api::swarm::extensions::off_site::{
    Accepted, Backups, FINISH_PATH, RECOVER_PATH, RESUME_PATH,
};

use super::file::{join_arguments, note_autolock, upload};
use crate::{
    BINARY,
    app::App,
    commands::{
        files,
        transfers::{size, watch, when},
    },
    error::{CliError, Outcome},
    flags::Matches,
    format::escape,
    values::input::{self, MAX_TEXT},
};

pub(super) async fn begin(app: &mut App, matches: &Matches) -> Outcome {
    let path = matches.text("from");
    let bytes =
        input::limited(path, files::open(app, path)?, MAX_TEXT).map_err(CliError::refused)?;
    let text = input::decode(path, &bytes).map_err(CliError::refused)?;
    let node = upload(
        app,
        matches,
        (RECOVER_PATH, &[]),
        Box::new(Cursor::new(text)),
    )
    .await?;
    let backups = watch(app, true, |it| !it.fetching).await?;
    let volumes = backups
        .items
        .iter()
        .filter(|it| it.kind == "volume" && it.latest.is_some());
    let volumes: Vec<String> = volumes
        .map(|it| {
            let time = when(app, it.latest.as_deref());
            format!("{} of {time} ({})", it.name, size(it.bytes))
        })
        .collect();
    list(app, "These volumes will be fetched:", volumes)?;
    warn_of_volumes(app, &backups)?;
    let uncovered = backups.uncovered.iter();
    let uncovered = uncovered.map(|it| format!("{} at {}: {}", it.user, it.target, it.reason));
    list(app, "This data is not in the backup:", uncovered.collect())?;
    list(app, "This is missing:", backups.missing)?;
    let (addr, token) = join_arguments(app, &node).await?;
    app.say(format_args!(
        "No task runs yet. To add a node, run the following command on it:\n\n    \
         {BINARY} swarm join --token {token} {addr}\n\n\
         Then run '{BINARY} restore --resume'."
    ))?;
    app.warn(
        "WARNING: the services will use the credentials of the swarm that made the backup. In a\n\
         rehearsal, keep them from the systems that they would send mail, payments or jobs to.",
    )?;
    note_autolock(app).await
}

pub(super) async fn resume(app: &mut App) -> Outcome {
    let _: Accepted = app.client.post(RESUME_PATH, &[], &()).await?;
    let backups: Backups = watch(app, true, |it| !it.fetching).await?;
    warn_of_volumes(app, &backups)?;
    if !backups.missing.is_empty() {
        list(app, "This is missing:", backups.missing)?;
        return Err(CliError::refused(
            "the services that need it wait, and the others start",
        ));
    }
    app.say("The volumes are restored, and the services start.")?;
    if backups.recovery.is_empty() {
        return Ok(());
    }
    app.say(format_args!(
        "Cron jobs and the ingress address stay off{}. Unless the swarm that made the\n\
         backup still runs, turn them on with '{BINARY} restore --finish'.",
        if backups.paused {
            ", and so do backups"
        } else {
            ""
        }
    ))
}

pub(super) async fn finish(app: &mut App) -> Outcome {
    let _: Accepted = app.client.post(FINISH_PATH, &[], &()).await?;
    app.say(format_args!(
        "Cron jobs, the ingress address and backups are on. Remove the lost nodes with '{BINARY} node rm'."
    ))
}

/// Names the volumes whose latest snapshot may not be the wanted one, such as those that have shrunk.
fn warn_of_volumes(app: &mut App, backups: &Backups) -> Outcome {
    let volumes = backups.items.iter().filter(|it| it.kind == "volume");
    let mut doubtful = volumes.filter(|it| it.latest.is_some() && !it.message.is_empty());
    doubtful.try_for_each(|it| {
        let line = format!("WARNING: volume {}: {}", it.name, it.message);
        app.warn(escape::line(&line))
    })
}

fn list(app: &mut App, title: &str, lines: Vec<String>) -> Outcome {
    if lines.is_empty() {
        return Ok(());
    }
    let indented: Vec<String> = lines
        .into_iter()
        .map(|it| format!("  {}", escape::line(&it)))
        .collect();
    app.say(format_args!("{title}\n{}\n", indented.join("\n")))
}
