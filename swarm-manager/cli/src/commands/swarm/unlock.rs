//! `swarm unlock` and `swarm unlock-key`.

use swarm_api::{swarm::cluster::UnlockKey, system::info::Info};

use super::{fetch, token};
use crate::BINARY;
use crate::app::App;
use crate::commands::prompt::read_key;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) async fn run(app: &mut App, _: &Matches) -> Outcome {
    let info: Info = app.client.get("/info", &[]).await?;
    match info.swarm.local_node_state.as_str() {
        "inactive" => return Err(CliError::refused("Error: This node is not part of a swarm")),
        "locked" => {}
        _ => return Err(CliError::refused("Error: swarm is not locked")),
    }
    let unlock_key = read_key(app, "Enter unlock key: ")?;
    let request = UnlockKey { unlock_key };
    app.client.send("/swarm/unlock", &[], &request).await
}

pub(super) fn key_flags() -> Vec<Flag> {
    vec![
        flag("rotate", Kind::Bool, "Rotate unlock key"),
        flag("quiet", Kind::Bool, "Only display token").short('q'),
    ]
}

pub(super) async fn key(app: &mut App, matches: &Matches) -> Outcome {
    if matches.on("rotate") {
        let swarm = fetch(app).await?;
        if !swarm.info.spec.encryption_config.auto_lock_managers {
            return Err(CliError::refused(
                "cannot rotate because autolock is not turned on",
            ));
        }
        token::update(app, &swarm, [false, false, true]).await?;
        if !matches.on("quiet") {
            app.say("Successfully rotated manager unlock key.")?;
        }
    }
    let key = fetch_key(app).await?;
    if key.is_empty() {
        return Err(CliError::refused("no unlock key is set"));
    }
    if matches.on("quiet") {
        return app.say(key);
    }
    print_key(app, &key)
}

/// The key that unlocks this swarm's managers; empty when they are not locked.
pub(super) async fn fetch_key(app: &App) -> Result<String, CliError> {
    let prefixed = |source: CliError| CliError::Target {
        target: "could not fetch unlock key".to_owned(),
        source: Box::new(source),
    };
    let response: Result<UnlockKey, CliError> = app.client.get("/swarm/unlockkey", &[]).await;
    response
        .map(|response| response.unlock_key)
        .map_err(prefixed)
}

pub(super) fn print_key(app: &mut App, key: &str) -> Outcome {
    if key.is_empty() {
        return Ok(());
    }
    app.say(format_args!(
        "To unlock a swarm manager after it restarts, run the `{BINARY} swarm unlock`\n\
         command and provide the following key:\n\n    {key}\n\n\
         Remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager."
    ))
}
