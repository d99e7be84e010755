//! `user`: who may connect to the TLS port. Docker has no such commands.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use rcgen::{CertificateParams, KeyPair};
use swarm_api::logs::LogSource;
use swarm_api::swarm::extensions::user::{
    PATH, UserCreated, UserInfo, UserRenewal, UserRequest, UserUpdate, renewal_path, update_path,
};
use swarm_model::requests::Advice;
use tempfile::NamedTempFile;

use super::files::STANDARD;
use super::{Arguments, Command, handler, leaf, list_format, no_flags, remove};
use crate::app::App;
use crate::context::{Context, archive};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{Columns, Row, render};
use crate::format::{human, time};
use crate::values::duration;

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "create",
        "Create a user, and write its file for \"context import\"",
        "[OPTIONS] NAME",
        Arguments::Exactly(1),
        (create_flags, handler!(create)),
    ),
    leaf(
        "ls",
        "List users",
        "[OPTIONS]",
        Arguments::Exactly(0),
        (ls_flags, handler!(ls)),
    )
    .alias(&["list"]),
    leaf(
        "renew",
        "Give a user a new expiry; its file stays valid",
        "[OPTIONS] NAME",
        Arguments::Exactly(1),
        (renew_flags, handler!(renew)),
    ),
    leaf(
        "rm",
        "Remove users, and close their connections",
        "NAME [NAME...]",
        Arguments::AtLeast(1),
        (no_flags, handler!(rm)),
    )
    .alias(&["remove"]),
    leaf(
        "update",
        "Change a user's rights; its file stays valid",
        "[OPTIONS] NAME",
        Arguments::Exactly(1),
        (update_flags, handler!(update)),
    ),
];

const ALLOW_HOST_ROOT: Flag = flag(
    "allow-host-root",
    Kind::Bool,
    "Let the role \"release\" change services that have root on their host",
);

const COLUMNS: Columns = Columns {
    headers: &[
        ("Expires", "EXPIRES"),
        ("ExpiresAt", "EXPIRES AT"),
        ("Fingerprint", "FINGERPRINT"),
        ("ID", "NAME"),
        ("Name", "NAME"),
        ("Role", "ROLE"),
        ("Services", "SERVICES"),
    ],
    table: "table {{.Name}}\\t{{.Role}}\\t{{.Services}}\\t{{.Expires}}",
    raw: "name: {{.Name}}\\nrole: {{.Role}}\\nservices: {{.Services}}\\nexpires_at: {{.ExpiresAt}}\\n",
};

fn create_flags() -> Vec<Flag> {
    let text = |name, help| flag(name, Kind::Text, help);
    vec![
        text(
            "address",
            "HOST[:PORT] that the user connects to (default: this manager's)",
        ),
        ALLOW_HOST_ROOT,
        flag(
            "allow-logs",
            Kind::Bool,
            "Let the role \"release\" read the logs of its services",
        ),
        expires_flag(),
        text(
            "output",
            "File to write, or \"-\" for STDOUT (default: NAME.tar)",
        )
        .short('o'),
        text(
            "role",
            "What the user may do (\"discover\", \"view\", \"release\", \"admin\")",
        ),
        flag(
            "service",
            Kind::Strings,
            "Services that the role \"release\" may change",
        ),
    ]
}

fn expires_flag() -> Flag {
    flag(
        "expires",
        Kind::Text,
        "Time until the user expires (s|m|h|d)",
    )
    .default("90d")
}

fn renew_flags() -> Vec<Flag> {
    vec![expires_flag()]
}

fn update_flags() -> Vec<Flag> {
    vec![ALLOW_HOST_ROOT]
}

fn ls_flags() -> Vec<Flag> {
    let quiet = flag("quiet", Kind::Bool, "Only display names");
    vec![list_format(), quiet.short('q')]
}

async fn create(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let no_role = || CliError::refused("name a role with --role: discover, view, release or admin");
    let (key, certificate_request) =
        new_key().map_err(|error| CliError::refused(format!("cannot generate a key: {error}")))?;
    let request = UserRequest {
        name: name.clone(),
        role: matches.given_text("role").ok_or_else(no_role)?.to_owned(),
        services: matches
            .strings("service")
            .into_iter()
            .map(str::to_owned)
            .collect(),
        allow_host_root: matches.on("allow-host-root"),
        allow_logs: matches.on("allow-logs"),
        lifetime: lifetime(matches.text("expires"))?,
        address: matches.text("address").to_owned(),
        certificate_request,
    };
    let output = matches.given_text("output");
    let output = output.map_or_else(|| format!("{name}.tar"), str::to_owned);
    let file = prepare(&output, app.terminal.screen.is_some())?;
    let created: UserCreated = app.client.post(PATH, &[], &request).await?;
    let contents = [created.root_certificate, created.certificate, key];
    let mut context = Context::new(
        &created.host,
        false,
        contents.map(|it| Some(it.into_bytes())),
    );
    context.describe(&format!("{name} ({})", request.role));
    if let Err(error) = archive::write(name, &context).and_then(|it| save(app, file, &output, &it))
    {
        // The key is lost, and the name would stay taken.
        let removed = app.client.delete(&format!("{PATH}/{name}"), &[]).await;
        let left = removed.map_or(
            "remove the user and create it again",
            |()| "no user was created",
        );
        return Err(CliError::refused(format!(
            "cannot write {output}: {error}; {left}"
        )));
    }
    for warning in &created.warnings {
        app.warn(format_args!("WARNING: {warning}"))?;
    }
    if output != STANDARD {
        app.say(name)?;
        let import = Advice::new("docker context import swarm {}", [&output]);
        app.warn(format_args!(
            "{output} is the only copy of this user's key. On the user's machine, run:\n\n    {import}\n"
        ))?;
    }
    Ok(())
}

/// A private key, which the server never sees, and the request for its certificate.
fn new_key() -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate()?;
    let request = CertificateParams::default().serialize_request(&key)?;
    Ok((key.serialize_pem(), request.pem()?))
}

/// A duration in nanoseconds.
fn lifetime(text: &str) -> Result<u64, CliError> {
    let nanos = duration::unsigned(text).and_then(|it| it.as_nanos().try_into().ok());
    nanos.ok_or_else(|| {
        CliError::refused(format!(
            "invalid argument {text:?} for \"--expires\" flag: write a time such as 90d or 12h"
        ))
    })
}

/// Fails before there is a user if its file cannot be made. `None` stands for standard output.
fn prepare(output: &str, is_terminal: bool) -> Result<Option<NamedTempFile>, CliError> {
    let problem = match output {
        STANDARD if is_terminal => {
            "refusing to write a key to a terminal: use --output FILE".into()
        }
        STANDARD => return Ok(None),
        _ if fs::symlink_metadata(output).is_ok() => {
            format!(
                "{output} already exists, and may be the only copy of a key: remove it, or use --output"
            )
        }
        _ => {
            let directory = Path::new(output).parent().unwrap_or_else(|| Path::new(""));
            match NamedTempFile::new_in(Path::new(".").join(directory)) {
                Ok(file) => return Ok(Some(file)),
                Err(_) if !Path::new(".").join(directory).is_dir() => {
                    format!("cannot write {output}: no such directory")
                }
                Err(error) => format!("cannot write {output}: {}", error.kind()),
            }
        }
    };
    Err(CliError::refused(problem))
}

/// Only the owner can read a temporary file.
fn save(app: &mut App, file: Option<NamedTempFile>, output: &str, bytes: &[u8]) -> io::Result<()> {
    let Some(mut file) = file else {
        return app.terminal.write(LogSource::Stdout, bytes);
    };
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    Ok(file.persist_noclobber(output).map(drop)?)
}

async fn renew(app: &mut App, matches: &Matches) -> Outcome {
    let (name, lifetime) = (&matches.args[0], lifetime(matches.text("expires"))?);
    let renewal = UserRenewal { lifetime };
    app.client.send(&renewal_path(name), &[], &renewal).await?;
    app.say(name)
}

async fn update(app: &mut App, matches: &Matches) -> Outcome {
    if !matches.changed(ALLOW_HOST_ROOT.name) {
        let text = "nothing to change: use --allow-host-root or --allow-host-root=false";
        return Err(CliError::refused(text));
    }
    let (name, allow_host_root) = (&matches.args[0], matches.on(ALLOW_HOST_ROOT.name));
    let update = UserUpdate { allow_host_root };
    app.client.send(&update_path(name), &[], &update).await?;
    app.say(name)
}

async fn rm(app: &mut App, matches: &Matches) -> Outcome {
    remove(app, matches, PATH, &[]).await
}

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let users: Vec<UserInfo> = app.client.get(PATH, &[]).await?;
    let rows: Vec<Row> = users.into_iter().map(|user| row(app, user)).collect();
    let (format, quiet) = (matches.text("format"), matches.on("quiet"));
    app.put(&render(&COLUMNS, format, quiet, &rows)?)
}

fn row(app: &App, user: UserInfo) -> Row {
    let expires = match time::nanos_since(&user.expires_at, app.now()).saturating_neg() {
        ..=0 => "expired".to_owned(),
        left => format!("in {}", human::duration(left).to_lowercase()),
    };
    let fields = [
        ("Expires", expires),
        ("ExpiresAt", user.expires_at),
        ("Fingerprint", user.fingerprint),
        ("ID", user.name.clone()),
        ("Name", user.name),
        ("Role", user.role),
        ("Services", user.services.join(",")),
    ];
    let fields = fields.into_iter();
    fields
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_is_a_duration_that_is_not_negative() {
        let read = ["90d", "36h", "-1h", "1.5d", "never"].map(|it| lifetime(it).ok());
        let [long, short] = [2160, 36].map(|hours: u64| Some(hours * 3_600_000_000_000));
        assert_eq!(read, [long, short, None, short, None]);
    }
}
