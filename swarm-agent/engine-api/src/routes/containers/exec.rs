//! `/containers/{id}/exec` and `/exec`: a client creates an exec instance, starts it, and hijacks
//! the connection for the process's stdin and output. `/tasks/{id}/exec`, which Docker does not
//! have, creates one for a task on any node.

use std::convert::Infallible;

use axum::{
    body::{Body, Bytes},
    extract::{Path, Request, State},
    http::{StatusCode, header},
    response::IntoResponse as _,
};
use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::{BoxFuture, ready},
    stream::{self, BoxStream},
};
use hyper::upgrade::OnUpgrade;
use swarm_api::{
    HttpError,
    container::{
        attach::{check_ready, terminal_size},
        exec::{self, ExecCreate, ExecCreated, ExecStart, ExecState},
    },
    json,
    logs::LogSource,
    system::events::Event,
};
use swarm_model::{
    agent_call::exec_container,
    id::{NodeId, TaskId},
};
use tokio::sync::{mpsc, oneshot};

use crate::{
    Api, ExecSession, HostError,
    access::{Subject, audit},
    http::{
        hijack::{self, Input, InputEnd},
        request::{HandlerResult, Query, created, empty, json_request, now, ok, random_hex},
    },
    routes::{
        containers::find,
        lookup::{self, manager},
    },
    state::exec_store::ExecInstance,
};

pub(crate) async fn create(
    State(api): State<Api>,
    Path(id): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request: ExecCreate = json::parse(&body)?;
    let container = find(&*api.containers, &id).await?;
    check_ready(&container, &id, "exec")?;
    if !container.is_running() {
        return Err(HttpError::new(409, format!("container {id} is not running")).into());
    }
    let event = Event::of_container(&container, "", None, now());
    add(&api, event, None, request)
}

pub(crate) async fn create_in_task(
    State(api): State<Api>,
    Path(id): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request: ExecCreate = json::parse(&body)?;
    manager(&api).await?;
    let task = lookup::task(&api, &id).await?;
    let nodes = api.control.nodes().await?;
    let node = nodes.iter().find(|node| node.id == task.node);
    let container = exec_container(&task, node).map_err(|text| HttpError::new(409, text))?;
    let event = Event::of_host("container", "", container, now());
    let event = event.with("name", task.container_name());
    add(&api, event, Some((task.node, task.id)), request)
}

/// Adds an exec instance for the container of `event`.
fn add(
    api: &Api,
    event: Event,
    task: Option<(NodeId, TaskId)>,
    request: ExecCreate,
) -> HandlerResult {
    request.keys()?;
    if request.cmd.is_empty() {
        return Err(HttpError::invalid("No exec command specified").into());
    }
    let id = random_hex()?;
    let command = ExecInstance {
        id: id.clone(),
        container: event.id.clone(),
        task,
        event: event.with("execID", &id),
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
    let size = terminal_size(&query)?;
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
    let upgrade = hijack::requested(&mut request);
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
    let raw = request.tty;
    let mut run = Run::claim(api, &id, raw)?;
    let size = &mut run.command.request.console_size;
    *size = request.console_size.or(*size);
    if request.detach {
        let session = run.begin().await?;
        detach(session.detach);
        tokio::spawn(async move { run.end(session.exit).await });
        return empty(StatusCode::OK);
    }
    let Some(upgrade) = upgrade else {
        let headers = [(header::CONTENT_TYPE, hijack::content_type(raw))];
        return Ok((headers, run.body().await).into_response());
    };
    tokio::spawn(run.hijacked(upgrade));
    Ok(hijack::switch(raw))
}

fn detach(command: Option<oneshot::Sender<()>>) {
    if let Some(command) = command {
        command.send(()).unwrap_or_default(); // it may have ended
    }
}

/// The exit code of a command that cannot be started. Docker's is 126 if it knows no better.
pub(super) fn exit_code_of(error: &HostError) -> i64 {
    if let HostError::CannotExecute { code, .. } = error {
        i64::from(*code)
    } else {
        126
    }
}

/// A command that is being started.
pub(super) struct Run {
    api: Api,
    command: ExecInstance,
    /// Whether the client expects output without frames, whether or not there is a terminal.
    raw: bool,
}

impl Run {
    /// Takes an exec instance. From now on a second start is refused.
    pub(super) fn claim(api: Api, id: &str, raw: bool) -> Result<Self, HttpError> {
        let command = api.execs.with(id, |command| {
            let first = command.state == ExecState::Created;
            if first {
                command.state = ExecState::Running(0);
            }
            first.then(|| command.clone())
        })?;
        let command = command
            .ok_or_else(|| HttpError::new(409, format!("exec command {id} has already run")))?;
        let name = command.event.attributes.get("name");
        let name = name.map_or("", String::as_str);
        audit::found(Subject::Container, &command.container, name);
        Ok(Self { api, command, raw })
    }

    pub(super) async fn begin(&self) -> Result<ExecSession, HostError> {
        let ExecInstance {
            id,
            container,
            request,
            ..
        } = &self.command;
        self.api
            .events
            .publish(self.command.event_with_command_line("exec_start"));
        let (api, request) = (&self.api, request.clone());
        let begun = match &self.command.task {
            Some((node, task)) => api.swarm.exec_in_task(node, task, request).await,
            None => api.containers.exec(container, request).await,
        };
        match &begun {
            Ok(session) => {
                let state = ExecState::Running(session.pid);
                self.api.execs.set_state(id, state, session.resize.clone());
            }
            Err(error) => self.record_exit(Some(exit_code_of(error))),
        }
        begun
    }

    /// Waits for the end of the command and notes its exit code.
    async fn end(&self, exit: BoxFuture<'static, Option<i64>>) {
        self.record_exit(exit.await);
    }

    pub(super) fn record_exit(&self, code: Option<i64>) {
        self.api
            .execs
            .set_state(&self.command.id, ExecState::Ended(code), None);
        let event = self.command.event("exec_die".to_owned());
        self.api
            .events
            .publish(event.with("exitCode", code.unwrap_or(-1).to_string()));
    }

    /// The streams that the client has asked for, in the form that it expects.
    pub(super) fn encode(
        &self,
        output: BoxStream<'static, (LogSource, Bytes)>,
    ) -> impl Stream<Item = Bytes> + use<> {
        let request = &self.command.request;
        let (stdout, stderr, raw) = (request.attach_stdout, request.attach_stderr, self.raw);
        output.filter_map(move |(source, bytes)| {
            let wanted = match source {
                LogSource::Stdout => stdout,
                LogSource::Stderr => stderr,
            };
            ready(wanted.then(|| hijack::encode(raw, source, bytes)))
        })
    }

    /// Starts the command and sends its output as the body of the response.
    async fn body(self) -> Body {
        let ExecSession { output, exit, .. } = match self.begin().await {
            Ok(session) => session,
            Err(error) => return Body::from_stream(self.failure(&error).map(Ok::<_, Infallible>)),
        };
        let printed = self.encode(output);
        // Also records the end if the client leaves.
        let ended = tokio::spawn(async move { self.end(exit).await });
        let end = stream::once(ended.map(|_| Bytes::new()));
        Body::from_stream(printed.chain(end).map(Ok::<_, Infallible>))
    }

    /// The output of a command that has not started. Clients learn of the failure by its exit code.
    fn failure(&self, error: &HostError) -> impl Stream<Item = Bytes> + use<> {
        let text = (LogSource::Stdout, Bytes::from(format!("{error}\r\n")));
        self.encode(stream::iter([text]).boxed())
    }

    /// Starts the command on a hijacked connection. Without its client a local command goes on.
    async fn hijacked(self, upgrade: OnUpgrade) {
        let (mut input, mut connection) = match hijack::accept(upgrade).await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "cannot upgrade the connection; the exec process is not started");
                return self.record_exit(None);
            }
        };
        let session = match self.begin().await {
            Ok(session) => session,
            Err(error) => {
                drop(connection.send(self.failure(&error)).await); // the client may have left
                return connection.close(input).await;
            }
        };
        let detached =
            self.feed_until_detached(&mut input, session.input, session.detach.is_none());
        // Dropping the output ends a task's command, unless it was told of the detach before.
        let detached = detached.inspect(|stdin| detach(stdin.as_ref().and(session.detach)));
        let output = self.encode(session.output);
        let kept_open = connection.send_while(output, detached).await;
        if kept_open.is_some() {
            tokio::join!(connection.close(input), self.end(session.exit));
        } else {
            // Clients ask for the exit code as soon as the connection ends.
            self.end(session.exit).await;
            connection.close(input).await;
        }
    }

    /// Returns the command's stdin, which stays open, if the client detaches. Docker's client
    /// watches the keys itself and only closes the connection, so on this node's terminals the end
    /// of the input is a detach too. Otherwise it closes stdin.
    async fn feed_until_detached(
        &self,
        input: &mut Input,
        stdin: Option<mpsc::Sender<Bytes>>,
        is_local: bool,
    ) -> Option<mpsc::Sender<Bytes>> {
        let request = &self.command.request;
        let keys = request.keys().ok().filter(|_| request.tty);
        let stdin = stdin?;
        let has_keys = hijack::feed(input, &stdin, keys).await == InputEnd::Detached;
        if has_keys {
            let event = self.command.event("exec_detach".to_owned());
            self.api.events.publish(event);
        }
        (has_keys || (request.tty && is_local)).then_some(stdin)
    }
}
