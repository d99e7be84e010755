//! `/containers/{id}/exec` and `/exec`: a client creates an exec instance, starts it, and hijacks
//! the connection for the process's stdin and output.

use std::{convert::Infallible, sync::Arc};

use axum::{
    body::{Body, Bytes},
    extract::{Path, Request, State},
    http::{StatusCode, header},
    response::IntoResponse as _,
};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use swarm_api::{
    HttpError,
    container::exec::{self, ExecCreate, ExecCreated, ExecStart, ExecState},
    json,
    logs::{self, LogSource},
    system::events::Event,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf},
    sync::mpsc,
};

use crate::{
    Api, ExecSession, HostError,
    http::request::{HandlerResult, Query, created, empty, json_request, now, ok, random_hex},
    routes::containers::find,
    state::exec_store::ExecInstance,
};

/// Largest chunk of input that is forwarded at once.
const INPUT_BYTES: usize = 32 * 1024;

pub(crate) async fn create(
    State(api): State<Api>,
    Path(id): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request: ExecCreate = json::parse(&body)?;
    let container = find(&*api.containers, &id).await?;
    if !container.is_running() {
        return Err(HttpError::new(409, format!("container {id} is not running")).into());
    }
    if request.cmd.is_empty() {
        return Err(HttpError::invalid("No exec command specified").into());
    }
    let id = random_hex()?;
    let command = ExecInstance {
        id: id.clone(),
        event: Event::of_container(&container, "", None, now()).with("execID", &id),
        container: container.id,
        request,
        state: ExecState::Created,
        resize: None,
    };
    api.events
        .publish(command.event_with_command_line("exec_create"));
    api.execs.add(command);
    created(&ExecCreated { id })
}

pub(crate) async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> HandlerResult {
    let shown = api.execs.with(&id, |command| {
        exec::inspect(&id, &command.container, &command.request, command.state)
    })?;
    ok(&shown)
}

pub(crate) async fn resize(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let size = |name: &'static str| {
        let text = query.get(name).map_or("", String::as_str);
        text.parse::<u16>()
            .map_err(|_| HttpError::invalid_value(name, text))
    };
    let size = [size("h")?, size("w")?];
    let terminal = api.execs.with(&id, |command| command.resize.clone())?;
    if let Some(terminal) = terminal {
        // The command may end right now.
        terminal.send(size).await.unwrap_or_default();
    }
    empty(StatusCode::OK)
}

pub(crate) async fn start(
    State(api): State<Api>,
    Path(id): Path<String>,
    mut request: Request,
) -> HandlerResult {
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let upgrade = upgrade.filter(|_| request.headers().contains_key(header::UPGRADE));
    let (_, body) = json_request(request).await?;
    let request: ExecStart = json::parse(&body)?;
    let needs_input = api
        .execs
        .with(&id, |command| command.request.attach_stdin)?;
    if needs_input && upgrade.is_none() && !request.detach {
        let text =
            "a command with input needs the headers \"Connection: Upgrade\" and \"Upgrade: tcp\"";
        return Err(HttpError::invalid(text).into());
    }
    let command = api.execs.with(&id, |command| {
        let first = command.state == ExecState::Created;
        if first {
            // From now on a second start is refused.
            command.state = ExecState::Running(0);
        }
        first.then(|| command.clone())
    })?;
    let mut command =
        command.ok_or_else(|| HttpError::new(409, format!("exec command {id} has already run")))?;
    command.request.console_size = request.console_size.or(command.request.console_size);
    let run = Run { api, command };
    if request.detach {
        let session = run.begin().await?;
        tokio::spawn(async move { run.end(session.exit).await });
        return empty(StatusCode::OK);
    }
    let content_type = if run.command.request.tty {
        logs::RAW
    } else {
        logs::MULTIPLEXED
    };
    let Some(upgrade) = upgrade else {
        return Ok(([(header::CONTENT_TYPE, content_type)], run.body().await?).into_response());
    };
    tokio::spawn(run.hijacked(upgrade));
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONNECTION, "Upgrade"),
        (header::UPGRADE, "tcp"),
    ];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// A command that is being started.
struct Run {
    api: Api,
    command: ExecInstance,
}

impl Run {
    async fn begin(&self) -> Result<ExecSession, HostError> {
        let ExecInstance {
            id,
            container,
            request,
            ..
        } = &self.command;
        self.api
            .events
            .publish(self.command.event_with_command_line("exec_start"));
        let begun = self.api.containers.exec(container, request.clone()).await;
        match &begun {
            Ok(session) => {
                let state = ExecState::Running(session.pid);
                self.api.execs.set_state(id, state, session.resize.clone());
                if let (Some(size), Some(terminal)) = (request.console_size, &session.resize) {
                    // The command may have ended already.
                    terminal.send(size).await.unwrap_or_default();
                }
            }
            Err(error) => {
                // 126 is Docker's code for a command that cannot be started.
                let code = if let HostError::CannotExecute { code, .. } = error {
                    i64::from(*code)
                } else {
                    126
                };
                self.record_exit(Some(code));
            }
        }
        begun
    }

    /// Waits for the end of the command and notes its exit code.
    async fn end(&self, exit: BoxFuture<'static, Option<i64>>) {
        self.record_exit(exit.await);
    }

    fn record_exit(&self, code: Option<i64>) {
        self.api
            .execs
            .set_state(&self.command.id, ExecState::Ended(code), None);
        let event = self.command.event("exec_die".to_owned());
        self.api
            .events
            .publish(event.with("exitCode", code.unwrap_or(-1).to_string()));
    }

    /// The form in which the client expects output. Empty for a stream that it did not ask for.
    fn encode(&self, source: LogSource, bytes: &[u8]) -> Vec<u8> {
        let request = &self.command.request;
        let wanted = match source {
            LogSource::Stdout => request.attach_stdout,
            LogSource::Stderr => request.attach_stderr,
        };
        match (wanted, request.tty) {
            (false, _) => Vec::new(),
            (true, true) => bytes.to_vec(),
            (true, false) => logs::frame(source, bytes),
        }
    }

    /// Starts the command and sends its output as the body of the response.
    async fn body(self) -> Result<Body, HostError> {
        let ExecSession { output, exit, .. } = self.begin().await?;
        let run = Arc::new(self);
        let printer = Arc::clone(&run);
        let printed =
            output.map(move |(source, bytes)| Bytes::from(printer.encode(source, &bytes)));
        let end = stream::once(async move {
            run.end(exit).await;
            Bytes::new()
        });
        Ok(Body::from_stream(
            printed.chain(end).map(Ok::<_, Infallible>),
        ))
    }

    /// Starts the command on a hijacked connection.
    async fn hijacked(self, upgrade: OnUpgrade) {
        let connection = match upgrade.await {
            Ok(connection) => TokioIo::new(connection),
            Err(error) => {
                tracing::debug!(%error, "cannot upgrade the connection; the exec process is not started");
                return self.end(std::future::ready(None).boxed()).await;
            }
        };
        let (reader, mut writer) = tokio::io::split(connection);
        let session = match self.begin().await {
            Ok(session) => session,
            Err(error) => {
                let text = self.encode(LogSource::Stdout, format!("{error}\r\n").as_bytes());
                // The client may have left.
                drop(writer.write_all(&text).await);
                drop(writer.shutdown().await);
                return;
            }
        };
        let feeding = session.input.map(|input| tokio::spawn(feed(reader, input)));
        let mut output = session.output;
        while let Some((source, bytes)) = output.next().await {
            // Without its client the command goes on.
            if writer
                .write_all(&self.encode(source, &bytes))
                .await
                .is_err()
            {
                break;
            }
        }
        drop(output);
        // Clients ask for the exit code as soon as the connection ends.
        self.end(session.exit).await;
        drop(writer.shutdown().await);
        if let Some(feeding) = feeding {
            feeding.abort();
        }
    }
}

/// Passes the client's input on until the client closes its side.
async fn feed(mut reader: ReadHalf<TokioIo<Upgraded>>, input: mpsc::Sender<Bytes>) {
    let mut buffer = vec![0; INPUT_BYTES];
    while let Ok(count @ 1..) = reader.read(&mut buffer).await {
        if input
            .send(Bytes::copy_from_slice(&buffer[..count]))
            .await
            .is_err()
        {
            break;
        }
    }
}
