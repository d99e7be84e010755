//! `/swarm.v1/exec/{id}/ws`: starts an exec instance over a WebSocket, because a browser cannot
//! hijack a connection. Binary messages are input and output, and text messages are JSON.

use axum::{
    body::Bytes,
    extract::{Path, Request, State},
};
use futures::{Sink, SinkExt as _, StreamExt as _};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

use super::exec::{Run, exit_code_of};
use crate::{
    Api,
    http::{
        request::HandlerResult,
        websocket::{self, Handshake, Messages},
    },
};

const PROTOCOL: &str = "swarm.exec.v1";

/// The client's text message.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Resize {
    height: u16,
    width: u16,
}

/// The server's last message.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Ended {
    exit_code: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

pub(super) async fn start(
    State(api): State<Api>,
    Path(id): Path<String>,
    mut request: Request,
) -> HandlerResult {
    let handshake = Handshake::take(&mut request, Some(PROTOCOL))?;
    let run = Run::claim(api, &id, true)?;
    let response = handshake.response();
    tokio::spawn(exchange_messages(run, handshake));
    Ok(response)
}

async fn exchange_messages(run: Run, handshake: Handshake) {
    let Some(socket) = handshake.socket().await else {
        return run.record_exit(None);
    };
    let (mut sink, messages) = socket.split();
    let session = match run.begin().await {
        Ok(session) => session,
        Err(error) => {
            return finish(sink, Some(exit_code_of(&error)), Some(error.to_string())).await;
        }
    };
    let mut output = websocket::with_pings(run.encode(session.output).map(Message::Binary).map(Ok));
    let interruption = tokio::select! {
        reason = feed(messages, session.input, session.resize) => Some(reason),
        sent = sink.send_all(&mut output) => sent.err().map(|error| error.to_string()),
    };
    // This ends a task's command, if it still runs.
    drop(output);
    if interruption.is_some() {
        finish(sink, None, interruption).await;
        run.record_exit(session.exit.await);
    } else {
        let code = session.exit.await;
        run.record_exit(code);
        finish(sink, code, None).await;
    }
}

/// Passes the client's messages on, and returns why there are no more. The command may end at any
/// time, so what it does not take is dropped.
async fn feed(
    mut messages: Messages,
    input: Option<mpsc::Sender<Bytes>>,
    terminal: Option<mpsc::Sender<[u16; 2]>>,
) -> String {
    while let Some(message) = messages.next().await {
        match (message, &input, &terminal) {
            (Err(error), ..) => return error.to_string(),
            (Ok(Message::Binary(bytes)), Some(input), _) if !bytes.is_empty() => {
                drop(input.send(bytes).await);
            }
            (Ok(Message::Text(text)), _, terminal) => {
                let Ok(Resize { height, width }) = serde_json::from_str(text.as_str()) else {
                    return "a text message must have Height and Width: send input as binary"
                        .into();
                };
                if let Some(terminal) = terminal {
                    terminal.send([height, width]).await.unwrap_or_default();
                }
            }
            (Ok(_), ..) => {}
        }
    }
    "the client has left".into()
}

async fn finish(
    mut sink: impl Sink<Message> + Unpin,
    exit_code: Option<i64>,
    error: Option<String>,
) {
    let last = Message::text(json!(Ended { exit_code, error }).to_string());
    if sink.send(last).await.is_ok() {
        websocket::close(sink).await;
    }
}
