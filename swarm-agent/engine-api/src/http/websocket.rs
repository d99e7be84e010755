//! WebSockets (RFC 6455): the handshake, and the reply of any `GET` as messages. A browser has only
//! six HTTP connections for an origin, but WebSockets do not count against them.

use std::time::Duration;

use axum::{
    body::Bytes,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use futures::{
    Sink, SinkExt as _, Stream, StreamExt as _, TryStreamExt as _,
    future::ready,
    stream::{self, SplitStream},
};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde_json::json;
use swarm_api::HttpError;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        handshake::derive_accept_key,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};

use crate::http::hijack;

const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// nginx and many load balancers close a tunnel after a minute of silence.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const STREAM_PROTOCOL: &str = "swarm.stream.v1";

pub(crate) type Socket = WebSocketStream<TokioIo<Upgraded>>;
/// What the client sends.
pub(crate) type Messages = SplitStream<Socket>;

/// The subprotocols that a client offers.
pub(crate) fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).into_iter();
    let lists = lists.filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

/// A client's request for a WebSocket.
pub(crate) struct Handshake {
    upgrade: OnUpgrade,
    accept: String,
    protocol: Option<&'static str>,
}

impl Handshake {
    /// Takes the upgrade from a request. `protocol` is selected if the client offers it.
    pub(crate) fn take(
        request: &mut Request,
        protocol: Option<&'static str>,
    ) -> Result<Self, HttpError> {
        let upgrade = hijack::requested(request);
        let headers = request.headers();
        let (upgrade, key) = upgrade
            .zip(headers.get(header::SEC_WEBSOCKET_KEY))
            .ok_or_else(|| HttpError::invalid("not a WebSocket handshake"))?;
        Ok(Self {
            upgrade,
            accept: derive_accept_key(key.as_bytes()),
            protocol: protocol.filter(|own| protocols(headers).any(|offered| offered == *own)),
        })
    }

    /// The reply after which the connection is a WebSocket.
    pub(crate) fn response(&self) -> Response {
        let headers = [
            (header::CONNECTION, "Upgrade"),
            (header::UPGRADE, "websocket"),
            (header::SEC_WEBSOCKET_ACCEPT, self.accept.as_str()),
        ];
        let mut response = (StatusCode::SWITCHING_PROTOCOLS, headers).into_response();
        if let Some(protocol) = self.protocol.map(HeaderValue::from_static) {
            let headers = response.headers_mut();
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        response
    }

    /// Waits until that reply is sent. `None` if the client has left.
    pub(crate) async fn socket(self) -> Option<Socket> {
        let connection = TokioIo::new(self.upgrade.await.ok()?);
        let config = WebSocketConfig::default()
            .max_message_size(Some(MAX_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_MESSAGE_BYTES));
        Some(WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await)
    }
}

/// Adds pings to the pauses between messages.
pub(crate) fn with_pings<E>(
    messages: impl Stream<Item = Result<Message, E>> + Unpin,
) -> impl Stream<Item = Result<Message, E>> + Unpin {
    Box::pin(stream::unfold(messages, |mut messages| async move {
        let next = tokio::time::timeout(PING_INTERVAL, messages.next()).await;
        let next = next.unwrap_or(Some(Ok(Message::Ping(Bytes::new()))))?;
        Some((next, messages))
    }))
}

/// Ends a WebSocket with the code 1000. The client may have left.
pub(crate) async fn close(mut sink: impl Sink<Message> + Unpin) {
    let frame = CloseFrame {
        code: CloseCode::Normal,
        reason: "".into(),
    };
    drop(sink.send(Message::Close(Some(frame))).await);
}

/// The middleware for clients that offer [`STREAM_PROTOCOL`]. The route gets an ordinary request,
/// so its permission holds, and nothing that the client sends afterwards reaches it.
pub(crate) async fn stream_reply(mut request: Request, next: Next) -> Response {
    let is_wanted = request.method() == Method::GET
        && protocols(request.headers()).any(|offered| offered == STREAM_PROTOCOL);
    let handshake = is_wanted.then(|| Handshake::take(&mut request, Some(STREAM_PROTOCOL)));
    let Some(Ok(handshake)) = handshake else {
        return next.run(request).await;
    };
    request.headers_mut().remove(header::UPGRADE);
    let reply = next.run(request).await;
    let response = handshake.response();
    tokio::spawn(send_reply(handshake, reply));
    response
}

/// Sends the status as a text message, because a browser hides that of a handshake, and then the
/// body as binary ones.
async fn send_reply(handshake: Handshake, reply: Response) {
    let Some(socket) = handshake.socket().await else {
        return;
    };
    let (parts, body) = reply.into_parts();
    let kind = parts.headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let head = json!({"Status": parts.status.as_u16(), "ContentType": kind});
    let head = stream::iter([Ok(Message::text(head.to_string()))]);
    let mut reply = with_pings(head.chain(body.into_data_stream().map_ok(Message::Binary)));
    let (mut sink, messages) = socket.split();
    let sending = async {
        // After a failure the client gets no close frame, which tells it that something is missing.
        while let Some(message) = reply.next().await {
            sink.send(message.ok()?).await.ok()?;
        }
        Some(())
    };
    let sent = tokio::select! {
        sent = sending => sent,
        _count = messages.take_while(|message| ready(message.is_ok())).count() => None,
    };
    if sent.is_some() {
        close(sink).await;
    }
}
