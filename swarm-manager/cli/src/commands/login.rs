//! `login` and `logout`. The agent contacts the registry; the credentials stay with the user.

use std::io::Read as _;

use swarm_api::image::login::{LoggedIn, Login};

use super::prompt::{read_key, read_line, stdin_error};
use super::{Arguments, Command, handler, leaf, no_flags};
use crate::BINARY;
use crate::app::App;
use crate::credentials::{AUTH_VARIABLE, Credentials, Store, key};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

/// Tokens have some kilobytes.
const MAX_PASSWORD_BYTES: u64 = 64 << 10;

pub(super) const LOGIN: Command = leaf(
    "login",
    "Authenticate to a registry.\nDefaults to Docker Hub if no server is specified.",
    "[OPTIONS] [SERVER]",
    Arguments::AtMost(1),
    (flags, handler!(login)),
);

pub(super) const LOGOUT: Command = leaf(
    "logout",
    "Log out from a registry.\nIf no server is specified, the default is defined by the daemon.",
    "[SERVER]",
    Arguments::AtMost(1),
    (no_flags, |app, matches| {
        Box::pin(std::future::ready(logout(app, matches)))
    }),
);

fn flags() -> Vec<Flag> {
    let from_stdin = "Take the Password or Personal Access Token (PAT) from stdin";
    vec![
        flag("username", Kind::Text, "Username").short('u'),
        flag(
            "password",
            Kind::Text,
            "Password or Personal Access Token (PAT)",
        )
        .short('p'),
        flag("password-stdin", Kind::Bool, from_stdin),
    ]
}

fn server(matches: &Matches) -> &str {
    key(matches.args.first().map_or("", String::as_str))
}

async fn login(app: &mut App, matches: &Matches) -> Outcome {
    let (server, store) = (server(matches), Store::of_user());
    let mut user = given(app, matches)?;
    warn_of_variable(app, &store, server)?;
    let mut known = String::new();
    if user == Credentials::default() {
        let stored = store.get(server).map_err(failed("getting"))?;
        let stored = stored.unwrap_or_default();
        if let Some(status) = try_stored(app, server, &stored).await? {
            return app.say(status);
        }
        known = stored.username;
    }
    prompt(app, &mut user, &known)?;
    let reply = check(app, server, &user).await?;
    if !reply.identity_token.is_empty() {
        (user.password, user.identity_token) = (String::new(), reply.identity_token);
    }
    if let Some(file) = store.save(server, &user).map_err(failed("saving"))? {
        app.warn(format_args!(
            "\nWARNING! Your credentials are stored unencrypted in '{}'.\n\
             Configure a credential helper to remove this warning. See\n\
             https://docs.docker.com/go/credential-store/\n",
            file.display()
        ))?;
    }
    app.say(reply.status)
}

/// What the flags and standard input say.
fn given(app: &mut App, matches: &Matches) -> Result<Credentials, CliError> {
    let (username, password) = (matches.text("username").trim(), matches.text("password"));
    let from_stdin = matches.on("password-stdin") || password == "-";
    let has_password = matches.changed("password") && password != "-";
    if from_stdin && has_password {
        let text = "conflicting options: cannot specify both --password and --password-stdin";
        return Err(CliError::refused(text));
    }
    if from_stdin && !matches.changed("username") {
        let text = "the --password-stdin option requires --username to be set";
        return Err(CliError::refused(text));
    }
    if matches.changed("username") && username.is_empty() {
        return Err(CliError::refused("username is empty"));
    }
    let password = if from_stdin {
        read_password(app)?
    } else {
        password.to_owned()
    };
    if (from_stdin || has_password) && password.trim().is_empty() {
        return Err(CliError::refused("password is empty"));
    }
    if has_password {
        app.warn("WARNING! Using --password via the CLI is insecure. Use --password-stdin.")?;
    }
    Ok(Credentials {
        username: username.to_owned(),
        password,
        ..Credentials::default()
    })
}

/// All of standard input but its last line end: the key of a service account has many lines.
fn read_password(app: &mut App) -> Result<String, CliError> {
    let mut text = String::new();
    let mut input = (&mut app.terminal.input).take(MAX_PASSWORD_BYTES + 1);
    input.read_to_string(&mut text).map_err(stdin_error)?;
    if text.len() as u64 > MAX_PASSWORD_BYTES {
        let text = format!("password is longer than {MAX_PASSWORD_BYTES} bytes");
        return Err(CliError::refused(text));
    }
    let text = text.strip_suffix('\n').unwrap_or(&text);
    Ok(text.strip_suffix('\r').unwrap_or(text).to_owned())
}

/// The status if the stored password is still good.
async fn try_stored(
    app: &mut App,
    server: &str,
    stored: &Credentials,
) -> Result<Option<String>, CliError> {
    if stored.username.is_empty() || stored.password.is_empty() {
        return Ok(None);
    }
    app.warn(format_args!(
        "Authenticating with existing credentials... [Username: {}]\n\n Info -> To login with a \
         different account, run '{BINARY} logout' followed by '{BINARY} login'\n\n",
        stored.username
    ))?;
    match check(app, server, stored).await {
        Err(CliError::Daemon { status: 401, .. }) => {
            app.warn("Stored credentials invalid or expired")?;
            Ok(None)
        }
        reply => Ok(Some(reply?.status)),
    }
}

/// Asks for what is missing. `known` is the user of an earlier login.
fn prompt(app: &mut App, user: &mut Credentials, known: &str) -> Outcome {
    if (user.username.is_empty() || user.password.is_empty()) && !app.terminal.interactive {
        let text = "Error: Cannot perform an interactive login from a non TTY device";
        return Err(CliError::refused(text));
    }
    if user.username.is_empty() {
        match known {
            "" => app.put("Username: ")?,
            known => app.put(&format!("Username ({known}): "))?,
        }
        let typed = Some(read_line(app)?).filter(|name| !name.is_empty());
        user.username = typed.unwrap_or_else(|| known.to_owned());
    }
    if user.username.is_empty() {
        return Err(CliError::refused("Error: Non-null Username Required"));
    }
    if user.password.is_empty() {
        user.password = read_key(app, "Password: ")?;
    }
    if user.password.is_empty() {
        return Err(CliError::refused("Error: Password Required"));
    }
    Ok(())
}

async fn check(app: &App, server: &str, user: &Credentials) -> Result<LoggedIn, CliError> {
    let login = Login {
        username: user.username.clone(),
        password: user.password.clone(),
        server_address: server.to_owned(),
        ..Login::default()
    };
    app.client.post("/auth", &[], &login).await
}

fn logout(app: &mut App, matches: &Matches) -> Outcome {
    let (server, store) = (server(matches), Store::of_user());
    warn_of_variable(app, &store, server)?;
    app.say(format_args!("Removing login credentials for {server}"))?;
    store.erase(server).map_err(failed("erasing"))
}

fn warn_of_variable(app: &mut App, store: &Store, server: &str) -> Outcome {
    if !store.is_overridden(server) {
        return Ok(());
    }
    app.warn(format_args!(
        "WARNING: {AUTH_VARIABLE} is set and takes precedence over stored credentials for {server}"
    ))
}

fn failed(action: &str) -> impl FnOnce(String) -> CliError {
    move |why| CliError::refused(format!("error {action} credentials - {why}"))
}
