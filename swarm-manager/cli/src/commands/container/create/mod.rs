//! `create` and `update`: from flags to a container's definition. `run` begins in the same way.

mod edits;
mod networks;
mod table;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::net::IpAddr;

use swarm_api::container::create::{ContainerCreate, ContainerCreated, ContainerUpdated, Words};

use self::table::Row;
use crate::BINARY;
use crate::app::App;
use crate::commands::image::{self, CONTENT_TRUST, PLATFORM, messages};
use crate::credentials::Store;
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::{input, key};

/// The flags that `create` and `run` share.
pub(super) fn shared_flags() -> Vec<Flag> {
    let socket = "mount the socket with --volume";
    let mut flags = vec![
        flag("name", Kind::Text, "Assign a name to the container"),
        flag("quiet", Kind::Bool, "Suppress the pull output").short('q'),
        flag("use-api-socket", Kind::Bool, "").refused(socket),
        CONTENT_TRUST,
        PLATFORM,
    ];
    flags.extend(table::all().into_iter().flat_map(|row| row.flags));
    flags
}

pub(super) fn flags() -> Vec<Flag> {
    let help = "Pull image before creating (\"always\", \"missing\", \"never\")";
    let pull = flag("pull", Kind::Text, help).default("missing");
    [vec![pull], shared_flags()].concat()
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let request = request(app, matches).map_err(|why| with_help(&why, "create", 125))?;
    let id = create(app, matches, &request).await?;
    app.say(id)
}

/// An error in the form that `create` and `run` have for theirs.
pub(super) fn with_help(error: &str, command: &str, code: u8) -> CliError {
    let text = format!("{BINARY}: {error}\n\nRun '{BINARY} {command} --help' for more information");
    CliError::Exit { code, text }
}

/// What the flags describe, with the terminal's size and the user's proxies.
pub(super) fn request(app: &App, matches: &Matches) -> Result<ContainerCreate, String> {
    let mut request = describe(matches)?;
    request.host_config.console_size = app.terminal.size().unwrap_or_default();
    let mut proxies = Store::of_user().proxies(app.client.host());
    proxies.retain(|proxy| !request.env.iter().any(|given| key(given) == key(proxy)));
    request.env.extend(proxies);
    Ok(request)
}

fn describe(matches: &Matches) -> Result<ContainerCreate, String> {
    let pull = matches.text("pull");
    if !matches!(pull, "always" | "missing" | "never" | "") {
        return Err(format!(
            "invalid pull option: '{pull}': must be one of \"always\", \"missing\" or \"never\""
        ));
    }
    let mut request = ContainerCreate {
        image: matches.args[0].clone(),
        cmd: Words(matches.args[1..].to_vec()),
        attach_stdout: true,
        attach_stderr: true,
        ..ContainerCreate::default()
    };
    networks::DEFAULT.clone_into(&mut request.host_config.network_mode);
    "no".clone_into(&mut request.host_config.restart_policy.name);
    apply(table::all(), request, matches)
}

fn apply(
    rows: Vec<Row>,
    mut request: ContainerCreate,
    matches: &Matches,
) -> Result<ContainerCreate, String> {
    for row in rows {
        if row.flags.iter().any(|flag| matches.changed(flag.name)) {
            (row.apply)(&mut request, matches)?;
        }
    }
    Ok(request)
}

/// Creates the container, after a pull if `--pull` says so, and returns its identifier.
pub(super) async fn create(
    app: &mut App,
    matches: &Matches,
    request: &ContainerCreate,
) -> Result<String, CliError> {
    let cidfile = Some(matches.text("cidfile")).filter(|path| !path.is_empty());
    if let Some(path) = cidfile {
        // Only a trial, so that an interrupted pull leaves no file.
        write_cidfile(path, "")?;
        fs::remove_file(path)?;
    }
    let created = pull_and_create(app, matches, request).await?;
    if let Some(Err(error)) = cidfile.map(|path| write_cidfile(path, &created.id)) {
        let path = format!("/containers/{}", created.id);
        let removed = app.client.delete(&path, &[("v", "1")]).await;
        join([error].into_iter().chain(removed.err()).collect())?;
    }
    let is_loopback = |dns: &&String| dns.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    let loopback = request.host_config.dns.iter().find(is_loopback);
    let loopback = loopback.map(|dns| format!("Localhost DNS ({dns}) may fail in containers."));
    for warning in created.warnings.into_iter().chain(loopback) {
        app.warn(format_args!("WARNING: {warning}"))?;
    }
    Ok(created.id)
}

async fn pull_and_create(
    app: &mut App,
    matches: &Matches,
    request: &ContainerCreate,
) -> Result<ContainerCreated, CliError> {
    let query = ["name", "platform"].map(|name| (name, matches.text(name)));
    let image = image::with_tag(&request.image);
    if matches.text("pull") != "always" {
        let created = app.client.post("/containers/create", &query, request).await;
        // A network or a container that the request names can be missing, too.
        let lacks_image =
            |error: &CliError| error.is_not_found() && error.to_string().contains("image");
        let may_pull = matches.text("pull") != "never" && !request.image.starts_with("sha256:");
        let (true, Ok(image)) = (may_pull && created.as_ref().is_err_and(lacks_image), &image)
        else {
            return created;
        };
        if !matches.on("quiet") {
            app.warn(format_args!(
                "Unable to find image '{}' locally",
                image.familiar()
            ))?;
        }
    }
    let response = image::request_pull(app, &image?, matches.text("platform")).await?;
    if matches.on("quiet") {
        messages::show(response, &mut io::sink(), None).await?;
    } else {
        let width = app.terminal.screen.filter(|_| io::stderr().is_terminal());
        messages::show(response, &mut app.terminal.err, width).await?;
    }
    app.client.post("/containers/create", &query, request).await
}

fn write_cidfile(path: &str, id: &str) -> Outcome {
    let written = File::create_new(path).and_then(|mut file| file.write_all(id.as_bytes()));
    written.map_err(|error| {
        CliError::refused(if error.kind() == io::ErrorKind::AlreadyExists {
            format!("container ID file found, make sure the other container isn't running or delete {path}")
        } else {
            format!("failed to create the container ID file: open {path}: {}", input::reason(&error))
        })
    })
}

/// `update` shows no defaults, because what is not given stays as it is.
pub(super) fn update_flags() -> Vec<Flag> {
    let flags = table::updatable().into_iter().flat_map(|row| row.flags);
    flags.map(|flag| flag.default("")).collect()
}

pub(super) async fn update(app: &mut App, matches: &Matches) -> Outcome {
    if !matches.any() {
        let text = "you must provide one or more flags when using this command";
        return Err(CliError::refused(text));
    }
    let request = apply(table::updatable(), ContainerCreate::default(), matches);
    let change = request.map_err(CliError::refused)?.host_config;
    let (mut warnings, mut errors) = (Vec::new(), Vec::new());
    for name in &matches.args {
        let path = format!("/containers/{name}/update");
        match app
            .client
            .post::<ContainerUpdated>(&path, &[], &change)
            .await
        {
            Ok(updated) => {
                app.say(name)?;
                warnings.extend(updated.warnings);
            }
            Err(error) => errors.push(error),
        }
    }
    warnings.iter().try_for_each(|warning| app.say(warning))?;
    join(errors)
}
