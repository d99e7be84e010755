//! Commands in running containers: what `exec` and `service exec` have in common.

use serde_json::Value;
use swarm_api::container::exec::{ExecCreate, ExecStart};

use crate::app::App;
use crate::attach::{self, Session};
use crate::credentials::Store;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::env_file;

/// `--detach-keys`.
pub(crate) const DETACH_KEYS: Flag = flag(
    "detach-keys",
    Kind::Text,
    "Override the key sequence for detaching a container",
);

#[rustfmt::skip]
pub(crate) fn flags() -> Vec<Flag> {
    vec![
        flag("detach", Kind::Bool, "Detached mode: run command in the background").short('d'),
        DETACH_KEYS,
        flag("env", Kind::Env, "Set environment variables").short('e'),
        flag("env-file", Kind::List, "Read in a file of environment variables"),
        flag("interactive", Kind::Bool, "Keep STDIN open even if not attached").short('i'),
        flag("privileged", Kind::Bool, "Give extended privileges to the command"),
        flag("tty", Kind::Bool, "Allocate a pseudo-TTY").short('t'),
        flag("user", Kind::Text, "Username or UID (format: \"<name|uid>[:<group|gid>]\")").short('u'),
        flag("workdir", Kind::Text, "Working directory inside the container").short('w'),
    ]
}

/// The keys of `--detach-keys`, or else of the user's configuration. They are valid.
pub(crate) fn detach_keys(matches: &Matches) -> Result<String, CliError> {
    let keys = match matches.text("detach-keys") {
        "" => Store::of_user().detach_keys(),
        given => given.to_owned(),
    };
    attach::detach_keys(&keys).map(|_| keys)
}

/// The variables of `--env-file`, then those of `--env`.
pub(crate) fn environment(matches: &Matches) -> Result<Vec<String>, String> {
    let mut variables = Vec::new();
    for file in matches.list("env-file") {
        variables.extend(env_file::read(file)?);
    }
    variables.extend_from_slice(matches.list("env"));
    Ok(variables)
}

/// The request that prepares `command`.
pub(crate) fn request(
    app: &App,
    matches: &Matches,
    command: &[String],
) -> Result<ExecCreate, CliError> {
    let (attached, tty) = (!matches.on("detach"), matches.on("tty"));
    let attach_stdin = attached && matches.on("interactive");
    attach::check_tty(&app.terminal, attach_stdin, tty)?;
    Ok(ExecCreate {
        user: matches.text("user").to_owned(),
        privileged: matches.on("privileged"),
        tty,
        console_size: app.terminal.size().filter(|_| tty),
        attach_stdin,
        attach_stdout: attached,
        attach_stderr: attached,
        detach: !attached,
        detach_keys: detach_keys(matches)?,
        env: environment(matches).map_err(CliError::refused)?,
        working_dir: matches.text("workdir").to_owned(),
        cmd: command.to_vec(),
        ..ExecCreate::default()
    })
}

/// Runs the prepared command at `path`, such as `/exec/ID`, and ends with its exit code.
pub(crate) async fn start(app: &mut App, path: &str, request: &ExecCreate) -> Outcome {
    let App {
        client, terminal, ..
    } = app;
    let start = ExecStart {
        detach: request.detach,
        tty: request.tty,
        console_size: request.console_size,
    };
    let route = format!("{path}/start");
    if request.detach {
        return client.send(&route, &[], &start).await;
    }
    let session = Session {
        stdin: request.attach_stdin,
        tty: request.tty,
        detach_keys: attach::detach_keys(&request.detach_keys)?,
        resize: format!("{path}/resize"),
    };
    attach::until_terminated(async {
        let connection = client.hijack(&route, &[], &start).await?;
        let end = attach::relay(client, terminal, connection, &session).await?;
        end.closed()?;
        let state: Value = client.get(&format!("{path}/json"), &[]).await?;
        let lost = || CliError::refused("the connection ended before the command did");
        CliError::exit(state["ExitCode"].as_i64().ok_or_else(lost)?)
    })
    .await
}
