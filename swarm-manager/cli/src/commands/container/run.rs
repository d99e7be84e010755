//! `run`, `start` and `attach`: the commands that can stay with a container until it exits.

use serde_json::Value;
use swarm_api::container::WaitResponse;

use super::create::{self, with_help};
use super::view;
use crate::app::{App, Terminal};
use crate::attach::{self, End, Session};
use crate::client::stream::Lines;
use crate::client::{Client, Connection};
use crate::commands::exec::{DETACH_KEYS, detach_keys};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

#[rustfmt::skip]
pub(super) fn run_flags() -> Vec<Flag> {
    let own = vec![
        flag("detach", Kind::Bool, "Run container in background and print container ID").short('d'),
        DETACH_KEYS,
        flag("pull", Kind::Text, "Pull image before running (\"always\", \"missing\", \"never\")").default("missing"),
        flag("sig-proxy", Kind::Bool, "Proxy received signals to the process").default("true"),
    ];
    [own, create::shared_flags()].concat()
}

#[rustfmt::skip]
pub(super) fn start_flags() -> Vec<Flag> {
    const CHECKPOINTS: &str = "the engine has no checkpoints";
    vec![
        flag("attach", Kind::Bool, "Attach STDOUT/STDERR and forward signals").short('a'),
        flag("checkpoint", Kind::Text, "").refused(CHECKPOINTS),
        flag("checkpoint-dir", Kind::Text, "").refused(CHECKPOINTS),
        DETACH_KEYS,
        flag("interactive", Kind::Bool, "Attach container's STDIN").short('i'),
    ]
}

#[rustfmt::skip]
pub(super) fn attach_flags() -> Vec<Flag> {
    vec![
        DETACH_KEYS,
        flag("no-stdin", Kind::Bool, "Do not attach STDIN"),
        flag("sig-proxy", Kind::Bool, "Proxy all received signals to the process").default("true"),
    ]
}

/// A container, and what this process takes of it.
struct Attachment {
    id: String,
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
    detach_keys: String,
    sig_proxy: bool,
    /// Whether the engine removes the container after its exit.
    auto_remove: bool,
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let mut request =
        create::request(app, matches).map_err(|error| with_help(&error, "run", 125))?;
    if !matches.on("detach") {
        attach::check_tty(&app.terminal, request.attach_stdin, request.tty)?;
    } else if matches.changed("attach") {
        let text = "conflicting options: cannot specify both --attach and --detach";
        return Err(CliError::refused(text));
    } else {
        (request.attach_stdout, request.attach_stderr) = (false, false);
        (request.attach_stdin, request.stdin_once) = (false, false);
    }
    let attachment = Attachment {
        stdin: request.attach_stdin,
        stdout: request.attach_stdout,
        stderr: request.attach_stderr,
        tty: request.tty,
        detach_keys: detach_keys(matches)?,
        sig_proxy: matches.on("sig-proxy"),
        auto_remove: matches.on("rm"),
        id: create::create(app, matches, &request)
            .await
            .map_err(not_run)?,
    };
    if matches.on("detach") {
        app.say(&attachment.id)?;
        return attachment
            .start_detached(&app.client)
            .await
            .map_err(not_run);
    }
    attachment.start_attached(app, not_run).await
}

/// The error of a container that has not run, with the exit code that a shell has for the reason.
fn not_run(error: CliError) -> CliError {
    let text = error.to_string();
    let says = |reasons: [&str; 2]| reasons.iter().any(|reason| text.contains(reason));
    if matches!(error, CliError::Output(_)) {
        error
    } else if says(["executable file not found", "no such file or directory"]) {
        with_help(&text, "run", 127)
    } else if says(["permission denied", "is a directory"]) {
        with_help(&text, "run", 126)
    } else {
        with_help(&text, "run", 125)
    }
}

pub(super) async fn start(app: &mut App, matches: &Matches) -> Outcome {
    if matches.on("attach") || matches.on("interactive") {
        let [name] = matches.args.as_slice() else {
            let text = "you cannot start and attach multiple containers at once";
            return Err(CliError::refused(text));
        };
        let container = view::get(app, name).await?;
        let attachment = Attachment::of(&container, matches, matches.on("interactive"), true)?;
        return attachment.start_attached(app, |error| error).await;
    }
    let mut failed = Vec::new();
    for name in &matches.args {
        match start_container(&app.client, name).await {
            Ok(()) => app.say(name)?,
            Err(error) => {
                app.warn(error)?;
                failed.push(name.as_str());
            }
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    let text = format!("Error: failed to start containers: {}", failed.join(", "));
    Err(CliError::refused(text))
}

async fn start_container(client: &Client, name: &str) -> Outcome {
    let path = format!("/containers/{name}/start");
    client.send(&path, &[], &()).await
}

pub(super) async fn attach(app: &mut App, matches: &Matches) -> Outcome {
    let container = running(app, &matches.args[0]).await?;
    let stdin = !matches.on("no-stdin");
    let attachment = Attachment::of(&container, matches, stdin, matches.on("sig-proxy"))?;
    attach::check_tty(&app.terminal, stdin, attachment.tty)?;
    let exit = attachment.wait(&app.client, "not-running").await?;
    let connection = attachment.connect(&app.client).await?;
    // A stream that was opened after the exit would stay open until the next one.
    running(app, &attachment.id).await?;
    let App {
        client, terminal, ..
    } = app;
    let session = attachment.session()?;
    if let Some(size) = terminal.size().filter(|_| attachment.tty) {
        // Only a change of the size makes a shell or an editor draw its screen again.
        let other = size.map(|number| number.saturating_add(1));
        attach::resize(client, &session.resize, other).await;
    }
    let attached = async {
        attach::relay(client, terminal, connection, &session)
            .await?
            .closed()?;
        exit_code(exit).await
    };
    attachment.with_signals(client, attached).await
}

async fn running(app: &App, name: &str) -> Result<Value, CliError> {
    let container = view::get(app, name).await?;
    let is = |state: &str| container["State"][state] == true;
    let problem = if !is("Running") {
        "stopped container, start it first"
    } else if is("Paused") {
        "paused container, unpause it first"
    } else if is("Restarting") {
        "restarting container, wait until it is running"
    } else {
        return Ok(container);
    };
    Err(CliError::refused(format!(
        "You cannot attach to a {problem}"
    )))
}

impl Attachment {
    /// For an existing container. A terminal makes its signals itself.
    fn of(
        container: &Value,
        matches: &Matches,
        stdin: bool,
        proxy: bool,
    ) -> Result<Self, CliError> {
        let tty = container["Config"]["Tty"] == true;
        Ok(Self {
            id: container["Id"].as_str().unwrap_or_default().to_owned(),
            stdin: stdin && container["Config"]["OpenStdin"] == true,
            stdout: true,
            stderr: true,
            tty,
            detach_keys: detach_keys(matches)?,
            sig_proxy: proxy && !tty,
            auto_remove: container["HostConfig"]["AutoRemove"] == true,
        })
    }

    async fn start_detached(&self, client: &Client) -> Outcome {
        if self.auto_remove {
            self.start(client).await.map(drop)
        } else {
            start_container(client, &self.id).await
        }
    }

    /// Ends with the container's exit code. `not_started` words the error of a failed start.
    async fn start_attached(
        &self,
        app: &mut App,
        not_started: fn(CliError) -> CliError,
    ) -> Outcome {
        let App {
            client, terminal, ..
        } = app;
        let attached = self.start_and_relay(client, terminal, not_started);
        self.with_signals(client, attached).await
    }

    async fn start_and_relay(
        &self,
        client: &Client,
        terminal: &mut Terminal,
        not_started: fn(CliError) -> CliError,
    ) -> Outcome {
        let session = self.session()?;
        // Before the start, so that no output is lost.
        let connection = self.connect(client).await.map_err(not_started)?;
        let exit = self.start(client).await.map_err(not_started)?;
        match attach::relay(client, terminal, connection, &session).await? {
            End::Closed => exit_code(exit).await,
            End::Detached => Ok(()),
        }
    }

    /// Starts the container, and returns the response that its exit completes.
    async fn start(&self, client: &Client) -> Result<Lines, CliError> {
        let condition = if self.auto_remove {
            "removed"
        } else {
            "next-exit"
        };
        let exit = self.wait(client, condition).await?;
        let Err(error) = start_container(client, &self.id).await else {
            return Ok(exit);
        };
        if self.auto_remove {
            // The name is free when the command ends. The error to show is that of the start.
            drop(exit_code(exit).await);
        }
        Err(error)
    }

    /// The engine sends the headers when the waiter is registered, and the body at the exit.
    async fn wait(&self, client: &Client, condition: &str) -> Result<Lines, CliError> {
        let path = format!("/containers/{}/wait", self.id);
        let response = client
            .post_stream(&path, &[("condition", condition)], &[])
            .await?;
        Ok(Lines::new(response))
    }

    async fn connect(&self, client: &Client) -> Result<Connection, CliError> {
        let one = |wanted| if wanted { "1" } else { "" };
        let query = [
            ("stream", "1"),
            ("stdin", one(self.stdin)),
            ("stdout", one(self.stdout)),
            ("stderr", one(self.stderr)),
            ("detachKeys", &self.detach_keys),
        ];
        let path = format!("/containers/{}/attach", self.id);
        client.hijack(&path, &query, &()).await
    }

    fn session(&self) -> Result<Session, CliError> {
        Ok(Session {
            stdin: self.stdin,
            tty: self.tty,
            detach_keys: attach::detach_keys(&self.detach_keys)?,
            resize: format!("/containers/{}/resize", self.id),
        })
    }

    async fn with_signals(
        &self,
        client: &Client,
        command: impl Future<Output = Outcome>,
    ) -> Outcome {
        if self.sig_proxy {
            attach::with_signal_proxy(client, &self.id, command).await
        } else {
            attach::until_terminated(command).await
        }
    }
}

/// Waits for the exit, and ends the command with its code.
async fn exit_code(mut exit: Lines) -> Outcome {
    let failed = |reason: &str| CliError::Exit {
        code: 125,
        text: format!("error waiting for container: {reason}"),
    };
    match exit.next::<WaitResponse>().await {
        Ok(Some(ended)) => match ended.error {
            None => CliError::exit(ended.status_code),
            Some(error) => Err(failed(&error.message)),
        },
        Ok(None) => Err(failed("unexpected EOF")),
        Err(error) => Err(failed(&error.to_string())),
    }
}
