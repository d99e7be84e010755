//! `backup` and `restore` with a file of the state. The manager seals and opens the backup; these commands only copy it.

use std::fs::{self, File};

use swarm_api::swarm::cluster::Swarm;
use swarm_api::swarm::extensions::{
    backup as names,
    off_site::{self, AT, Backups},
};
use swarm_api::swarm::node::Node;
use swarm_model::autolock::SecretKey;
use swarm_model::requests::REJOIN_GRACE;

use crate::BINARY;
use crate::app::App;
use crate::commands::files::{self, STANDARD, of_file};
use crate::commands::prompt::read_key;
use crate::commands::swarm::{availability, init::with_hint};
use crate::commands::transfers::restore_time;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::input::{self, MAX_TEXT};

pub(super) fn backup_flags() -> Vec<Flag> {
    vec![
        flag(
            "output",
            Kind::Text,
            "File to write (\"-\" for standard output)",
        )
        .short('o'),
        flag(
            "key-file",
            Kind::Text,
            "Encrypt with the key in this file instead of a new one",
        ),
    ]
}

pub(super) async fn backup(app: &mut App, matches: &Matches) -> Outcome {
    let (output, key_file) = (matches.text("output"), matches.given_text("key-file"));
    check_output(output, key_file, app.terminal.screen.is_some())?;
    let key = key_file.map_or_else(new_key, key_in)?.to_human();
    let headers = [(names::KEY_HEADER, key.as_str())];
    let response = app.client.post_stream(names::BACKUP_PATH, &[], &headers);
    let body = response.await?.into_body();
    let key_message = format!(
        "The backup is encrypted with the following key:\n\n    {key}\n\n\
         Store it in a password manager. It is not shown again, and without it\n\
         the backup cannot be restored."
    );
    if output == STANDARD {
        files::copy("backup", body, &mut app.terminal.out, CliError::Output).await?;
        return key_file.map_or_else(|| app.warn(key_message), |_| Ok(()));
    }
    files::save("backup", body, output).await?;
    app.say(format_args!("Backup written to {output}."))?;
    key_file.map_or_else(|| app.say(key_message), |_| Ok(()))
}

fn check_output(output: &str, key_file: Option<&str>, to_terminal: bool) -> Outcome {
    let is_key_file = |key_file| {
        let paths = (fs::canonicalize(key_file), fs::canonicalize(output));
        matches!(paths, (Ok(key), Ok(output)) if key == output)
    };
    let problem = match output {
        "" => "name the backup's file with --output FILE",
        STANDARD if to_terminal => "refusing to write a backup to a terminal: use --output FILE",
        STANDARD => return Ok(()),
        _ if key_file.is_some_and(is_key_file) => "--output would replace the key file",
        _ if !files::is_replaceable(output) => {
            "--output must be a regular file, or \"-\" for standard output"
        }
        _ => return Ok(()),
    };
    Err(CliError::refused(problem))
}

pub(super) async fn restore(app: &mut App, matches: &Matches) -> Outcome {
    let (path, key_file) = (matches.args[0].as_str(), matches.given_text("key-file"));
    if path == STANDARD && key_file.is_none() {
        let text = "a backup on standard input needs --key-file";
        return Err(CliError::refused(text));
    }
    let file = files::open(app, path)?;
    let key = match key_file {
        Some(key_file) => key_in(key_file)?,
        None => parse_key(&read_key(app, "Enter backup key: ")?, "the input")?,
    };
    let key = key.to_human();
    let headers = [(names::KEY_HEADER, key.as_str())];
    let node = upload(app, matches, (names::RESTORE_PATH, &headers), file).await?;
    print_next_steps(app, &node).await
}

/// Has the agent restore a swarm, and returns the new node.
pub(super) async fn upload(
    app: &mut App,
    matches: &Matches,
    (path, headers): (&str, &[(&str, &str)]),
    body: Box<dyn std::io::Read + Send>,
) -> Result<String, CliError> {
    let availability = availability(matches)?;
    let at = restore_time(app, matches)?;
    let query = [
        (names::LISTEN_ADDR, matches.text("listen-addr")),
        (names::ADVERTISE_ADDR, matches.text("advertise-addr")),
        (names::DATA_PATH_ADDR, matches.text("data-path-addr")),
        (names::AVAILABILITY, availability.as_str()),
        (AT, at.as_str()),
    ];
    let node: String = (app.client.upload(path, &query, body, headers).await).map_err(with_hint)?;
    app.say(format_args!(
        "Swarm restored: current node ({node}) is now its only manager.\n"
    ))?;
    Ok(node)
}

/// The address of a manager, and the token for workers.
pub(super) async fn join_arguments(app: &App, node: &str) -> Result<(String, String), CliError> {
    let node: Node = app.client.get(&format!("/nodes/{node}"), &[]).await?;
    let swarm: Swarm = app.client.get("/swarm", &[]).await?;
    let addr = node.manager_status.map(|status| status.addr);
    Ok((addr.unwrap_or_default(), swarm.join_tokens.worker))
}

async fn print_next_steps(app: &mut App, node: &str) -> Outcome {
    let (addr, token) = join_arguments(app, node).await?;
    let minutes = REJOIN_GRACE.as_secs() / 60;
    app.say(format_args!(
        "Workers reconnect by themselves if a manager had the address {addr} before.\n\
         Otherwise run the following command on each worker:\n\n    \
         {BINARY} swarm join --token {token} {addr}\n\n\
         A worker that is back within {minutes} minutes keeps its tasks. The former managers are\n\
         listed as workers that are down; remove them with '{BINARY} node rm'."
    ))?;

    let backups: Backups = app.client.get(off_site::PATH, &[]).await?;
    if !backups.recovery.is_empty() {
        app.say(format_args!(
            "\nCron jobs, the ingress address and off-site backups stay off until a node rejoins.\n\
             Unless this is a rehearsal, you can turn them on with '{BINARY} restore --finish'."
        ))?;
    }
    note_autolock(app).await
}

pub(super) async fn note_autolock(app: &mut App) -> Outcome {
    let swarm: Swarm = app.client.get("/swarm", &[]).await?;
    if swarm.info.spec.encryption_config.auto_lock_managers {
        app.say(format_args!(
            "\nAutolock is on, with the unlock key from the time of the backup. Run\n\
             '{BINARY} swarm unlock-key' and store the key before this manager restarts."
        ))?;
    }
    Ok(())
}

fn new_key() -> Result<SecretKey, CliError> {
    let mut bytes = [0; 32];
    let key = getrandom::fill(&mut bytes).ok();
    let key = key.and_then(|()| SecretKey::from_slice(&bytes));
    key.ok_or_else(|| CliError::refused("cannot get random bytes for a key"))
}

fn key_in(path: &str) -> Result<SecretKey, CliError> {
    let file = File::open(path).map_err(of_file(path))?;
    let bytes = input::limited(path, file, MAX_TEXT).map_err(CliError::refused)?;
    let text = input::decode(path, &bytes).map_err(CliError::refused)?;
    parse_key(&text, path)
}

fn parse_key(text: &str, source: &str) -> Result<SecretKey, CliError> {
    text.trim().parse().map_err(|_| {
        CliError::refused(format!(
            "{source} is not a key: expected one line, SWMKEY-1- and 43 more characters"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_replaces_neither_its_key_nor_a_link_and_is_not_shown_on_a_terminal() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        let (key, link, old) = (path("key"), path("link"), path("old"));
        fs::write(&key, "").unwrap();
        fs::write(&old, "").unwrap();
        std::os::unix::fs::symlink(&old, &link).unwrap();
        let check = |output: &str, to_terminal| {
            let checked = check_output(output, Some(&key), to_terminal);
            checked.map_err(|error| error.to_string())
        };
        for (output, expected) in [
            ("", "--output FILE"),
            ("-", "to a terminal"),
            (&key, "replace the key file"),
            (&link, "must be a regular file"),
        ] {
            let text = check(output, true).unwrap_err();
            assert!(text.contains(expected), "{output}: {text}");
        }
        for output in ["-", &old, &path("new")] {
            assert_eq!(check(output, false), Ok(()), "{output}");
        }
    }
}
