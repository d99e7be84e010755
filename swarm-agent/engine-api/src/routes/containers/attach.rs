//! `/containers/{id}/attach` and `/resize`: the streams and the terminal of a container's process,
//! over a hijacked connection, a plain response or a WebSocket.

use std::{convert::Infallible, time::Duration};

use axum::{
    body::{Body, Bytes, HttpBody as _},
    extract::{Path, Request, State},
    http::{StatusCode, Version, header},
    response::{IntoResponse as _, Response},
};
use futures::{FutureExt as _, SinkExt as _, StreamExt as _, future::ready, stream::BoxStream};
use hyper::upgrade::OnUpgrade;
use swarm_api::{
    HttpError,
    container::{
        attach::{AttachOptions, check_ready, terminal_size},
        detach::DetachKeys,
    },
    logs::{self, LogSource},
    system::events::Event,
};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    Api,
    http::{
        error::ApiError,
        hijack::{self, Input, InputEnd},
        request::{HandlerResult, Query, empty, now},
        websocket::Handshake,
    },
    routes::containers::find,
    state::event_bus::EventBus,
};

/// Between the response and the first output. docker-py reads the headers through a buffer and
/// the stream past it, so it loses what arrives together with them. A start takes longer anyway.
const HEAD_START: Duration = Duration::from_millis(20);

pub(super) async fn attach(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
    mut request: Request,
) -> Response {
    let upgrade = hijack::requested(&mut request);
    let can_send = upgrade.is_some() || !request.body().is_end_stream();
    let client = match Client::new(&api, &id, &query, can_send).await {
        Ok(client) => client,
        Err(error) => return error.into_plain_text(),
    };
    let Some(upgrade) = upgrade else {
        return client.respond(request.into_body());
    };
    let response = hijack::switch(client.terminal);
    tokio::spawn(client.hijack(upgrade));
    response
}

pub(super) async fn websocket(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
    mut request: Request,
) -> HandlerResult {
    let handshake = Handshake::take(&mut request, None)?;
    let client = Client::new(&api, &id, &query, true).await?;
    let response = handshake.response();
    tokio::spawn(client.exchange_messages(handshake));
    Ok(response)
}

pub(super) async fn resize(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let [height, width] = terminal_size(&query)?;
    let container = find(&*api.containers, &id).await?;
    if !container.is_running() {
        let text = format!("container {} is not running", container.id);
        return Err(HttpError::new(409, text).into());
    }
    api.containers
        .resize(&container.id, [height, width])
        .await?;
    let event = Event::of_container(&container, "resize", None, now());
    let event = event.with("height", height.to_string());
    api.events.publish(event.with("width", width.to_string()));
    empty(StatusCode::OK)
}

/// An attached client.
struct Client {
    terminal: bool,
    /// Ends with the run, or when the feeder ends the attachment.
    output: BoxStream<'static, (LogSource, Bytes)>,
    feeder: Feeder,
}

/// Takes a client's input.
struct Feeder {
    stdin: Option<mpsc::Sender<Bytes>>,
    closes_stdin: bool,
    keys: Option<DetachKeys>,
    end_output: CancellationToken,
    events: EventBus,
    /// Published if the client detaches.
    event: Event,
}

impl Client {
    /// Attaches before the response is sent, because the client starts the container after it.
    async fn new(api: &Api, id: &str, query: &Query, can_send: bool) -> Result<Self, ApiError> {
        let options = AttachOptions::from_query(query)?;
        let container = find(&*api.containers, id).await?;
        check_ready(&container, id, "attach")?;
        if options.stream && options.stdin && container.spec.open_stdin && !can_send {
            let text = "input needs the headers \"Connection: Upgrade\" and \"Upgrade: tcp\", or a request body";
            return Err(HttpError::invalid(text).into());
        }
        let session = api.containers.attach(&container.id, &options).await?;
        let event = |action| Event::of_container(&container, action, None, now());
        api.events.publish(event("attach"));
        let (terminal, end_output) = (container.spec.tty, CancellationToken::new());
        let keys = terminal.then(|| options.detach_keys.clone());
        let output = session
            .output
            .filter(move |(source, _)| ready(options.wants(*source)));
        Ok(Self {
            terminal,
            output: output
                .take_until(end_output.clone().cancelled_owned())
                .boxed(),
            feeder: Feeder {
                stdin: session.input,
                closes_stdin: session.closes_stdin,
                keys,
                end_output,
                events: api.events.clone(),
                event: event("detach"),
            },
        })
    }

    async fn hijack(self, upgrade: OnUpgrade) {
        let Ok((mut input, mut connection)) = hijack::accept(upgrade).await else {
            return;
        };
        let terminal = self.terminal;
        let output = self
            .output
            .map(|(source, bytes)| hijack::encode(terminal, source, bytes));
        let output = tokio::time::sleep(HEAD_START).map(|()| output);
        let feeding = self.feeder.run(&mut input).map(|()| None::<()>);
        connection
            .send_while(output.flatten_stream().boxed(), feeding)
            .await;
        connection.close(input).await;
    }

    /// Without an upgrade, the output is the body of the response and the input that of the
    /// request.
    fn respond(self, body: Body) -> Response {
        let Self {
            terminal,
            output,
            feeder,
        } = self;
        let mut input = hijack::until_error(body.into_data_stream());
        let feeding =
            AbortOnDropHandle::new(tokio::spawn(async move { feeder.run(&mut input).await }));
        let output = output.map(move |(source, bytes)| {
            let _as_long_as_the_response = &feeding;
            Ok::<_, Infallible>(hijack::encode(terminal, source, bytes))
        });
        let headers = [
            (header::CONTENT_TYPE, logs::RAW),
            (header::CONNECTION, "close"),
        ];
        let mut response = (headers, Body::from_stream(output)).into_response();
        // Docker does not chunk this body, and hyper chunks none of HTTP/1.0.
        *response.version_mut() = Version::HTTP_10;
        response
    }

    /// Binary messages, in which stdout and stderr are not told apart.
    async fn exchange_messages(self, handshake: Handshake) {
        let Some(socket) = handshake.socket().await else {
            return;
        };
        let (mut sink, messages) = socket.split();
        let mut input = hijack::until_error(messages.map(|message| {
            message
                .map(|it| {
                    if it.is_binary() || it.is_text() {
                        it.into_data()
                    } else {
                        Bytes::new()
                    }
                })
                .map_err(drop)
        }));
        let output = self.output.map(|(_, bytes)| Message::Binary(bytes)).map(Ok);
        tokio::select! {
            () = self.feeder.run(&mut input) => {}
            _sent = output.forward(&mut sink) => {}
        }
        // The client may have left.
        drop(sink.close().await);
    }
}

impl Feeder {
    /// Returns when the input has ended. That ends the attachment, unless it closes stdin: then the
    /// output goes on to the exit.
    async fn run(self, input: &mut Input) {
        let Some(stdin) = self.stdin else {
            input.count().await;
            return;
        };
        if hijack::feed(input, &stdin, self.keys).await == InputEnd::Detached {
            self.events.publish(Event {
                at: now(),
                ..self.event
            });
        }
        if !self.closes_stdin {
            self.end_output.cancel();
        }
    }
}
