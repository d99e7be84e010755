//! Requests to the engine, and the error that a response stands for.

use std::error::Error as _;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Method, Request, Response};
use serde::Serialize;
use serde_json::Value;
use swarm_http::{Body, whole};

use super::Query;
use super::stream::Chunks;
use crate::error::CliError;

/// The body of a request.
pub(super) enum Payload {
    None,
    Json(String),
    /// Sent while it is read, so its size does not matter.
    Stream(Chunks),
}

impl Payload {
    /// The unit type stands for no body.
    pub(super) fn json(path: &str, body: &impl Serialize) -> Result<Self, CliError> {
        let body = serde_json::to_string(body)
            .map_err(|error| CliError::json(&format!("POST {path}"), error))?;
        let body = Some(body).filter(|body| body != "null");
        Ok(body.map_or(Self::None, Self::Json))
    }
}

/// The error of a connection. If the request's own body has failed, it is the body's error.
pub(super) fn broken(route: &str) -> impl FnOnce(hyper::Error) -> CliError {
    move |error| {
        if let Some(of_body) = error.source().filter(|_| error.is_user()) {
            return CliError::refused(of_body.to_string());
        }
        CliError::Transport {
            route: route.to_owned(),
            source: swarm_http::cause(&error).into(),
        }
    }
}

pub(super) fn request(
    authority: &str,
    method: Method,
    target: &str,
    body: Payload,
    headers: Query<'_>,
) -> Result<Request<Body>, hyper::http::Error> {
    let mut request = Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, authority)
        .header(
            USER_AGENT,
            concat!("swarm-manager/", env!("CARGO_PKG_VERSION"), " (linux)"),
        );
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    match body {
        Payload::None => request.body(whole(String::new())),
        Payload::Json(text) => request
            .header(CONTENT_TYPE, "application/json")
            .body(whole(text)),
        Payload::Stream(chunks) => request
            .header(CONTENT_TYPE, "application/octet-stream")
            .body(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync()),
    }
}

pub(super) async fn collect(response: Response<Incoming>, route: &str) -> Result<Bytes, CliError> {
    let whole = response.into_body().collect().await;
    Ok(whole.map_err(broken(route))?.to_bytes())
}

/// The error of a response: its `message`, its plain text, or at least its status.
pub(super) fn refusal(status: hyper::StatusCode, target: &str, body: &str) -> CliError {
    let json: Option<Value> = serde_json::from_str(body).ok();
    let message = json.as_ref().and_then(|value| value["message"].as_str());
    let message = match (message, body.trim()) {
        (Some(message), _) => message.trim().to_owned(),
        (None, "") => format!(
            "request returned {status} for API route and version {target}, \
             check if the server supports the requested API version"
        ),
        (None, text) => text.to_owned(),
    };
    CliError::Daemon {
        status: status.as_u16(),
        message,
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode as S;

    use super::*;

    #[tokio::test]
    async fn a_refusal_arrives_although_the_upload_is_not_read() {
        use std::io::{Read as _, Write as _};
        let (ours, mut theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        std::thread::spawn(move || {
            theirs.read_exact(&mut [0]).unwrap();
            let response = b"HTTP/1.1 501 Not Implemented\r\ncontent-length: 3\r\n\r\nwhy";
            theirs.write_all(response).unwrap();
        });
        ours.set_nonblocking(true).unwrap();
        let ours = tokio::net::UnixStream::from_std(ours).unwrap();
        let endless = Payload::Stream(Chunks::read(std::io::repeat(0)));
        let request = request("swarm", Method::POST, "/build", endless, &[]).unwrap();
        let response = swarm_http::send(Box::new(ours), request).await;
        assert_eq!(collect(response.unwrap(), "").await.unwrap(), "why");
    }

    #[test]
    fn errors_are_the_servers_message() {
        let text = |status, body| refusal(status, "/v1.51/x", body).to_string();
        assert_eq!(
            text(S::NOT_FOUND, r#"{"message":"service web not found"}"#),
            "Error response from daemon: service web not found"
        );
        assert_eq!(
            text(S::BAD_REQUEST, "too old\n"),
            "Error response from daemon: too old"
        );
        assert!(text(S::BAD_GATEWAY, "").contains("502 Bad Gateway for API route"));
    }
}
