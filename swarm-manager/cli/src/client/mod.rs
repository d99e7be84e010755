//! HTTP to the Engine API over a unix socket: one connection per request, version negotiation,
//! and errors as Docker's client words them.
//!
//! Requests and responses have the types of `swarm-api`. Only `inspect` and templates work on the
//! text that the server sent, because they show every field, also those that our types do not have.

use std::cell::OnceCell;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_api::json;
use swarm_api::logs::UNRESERVED;
use swarm_api::version::{self, ApiVersion};
use tokio::net::UnixStream;

use crate::command::BINARY;
use crate::error::{CliError, Outcome};
use crate::format::append;

/// The API version of a server that sends no `Api-Version` header.
const DEFAULT_SERVER_VERSION: ApiVersion = ApiVersion {
    major: 1,
    minor: 24,
};

/// What is escaped in a path: as in a query, except for the characters of image references.
const PATH: &AsciiSet = &UNRESERVED.remove(b'/').remove(b':').remove(b'@');

/// Query parameters. Those with an empty value are not sent.
pub(crate) type Query<'a> = &'a [(&'a str, &'a str)];

/// The body of a request.
enum Payload {
    None,
    Json(String),
    /// Sent while it is read, so its size does not matter.
    Stream(Box<dyn io::Read + Send>),
}

/// A client of one socket.
#[derive(Debug)]
pub(crate) struct Client {
    host: String,
    socket: PathBuf,
    version: OnceCell<ApiVersion>,
}

impl Client {
    /// A client for `unix:///path`. Nothing is connected yet.
    pub(crate) fn new(host: &str) -> Result<Self, CliError> {
        let path = host.strip_prefix("unix://").filter(|path| !path.is_empty());
        let path = path.ok_or_else(|| CliError::Host {
            host: host.to_owned(),
        })?;
        let socket = Path::new(path).to_owned();
        Ok(Self {
            host: host.to_owned(),
            socket,
            version: OnceCell::new(),
        })
    }

    /// The negotiated version: the lower of ours and the server's.
    pub(crate) async fn version(&self) -> Result<ApiVersion, CliError> {
        if let Some(version) = self.version.get() {
            return Ok(*version);
        }
        let mut response = self
            .exchange(Method::HEAD, "/_ping", Payload::None, &[])
            .await?;
        if !response.status().is_success() {
            response = self
                .exchange(Method::GET, "/_ping", Payload::None, &[])
                .await?;
        }
        let header = response
            .headers()
            .get("Api-Version")
            .and_then(|value| value.to_str().ok());
        let theirs = header
            .and_then(version::parse)
            .unwrap_or(DEFAULT_SERVER_VERSION);
        Ok(*self.version.get_or_init(|| theirs.min(version::DEFAULT)))
    }

    /// GET of an object or a list.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
    ) -> Result<T, CliError> {
        self.get_with(path, query, &[]).await
    }

    /// GET with further headers.
    pub(crate) async fn get_with<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
        headers: Query<'_>,
    ) -> Result<T, CliError> {
        let text = self
            .call(Method::GET, path, query, Payload::None, headers)
            .await?;
        decode(&format!("GET {path}"), &text)
    }

    /// GET, as the text the server sent.
    pub(crate) async fn get_text(&self, path: &str, query: Query<'_>) -> Result<String, CliError> {
        self.call(Method::GET, path, query, Payload::None, &[])
            .await
    }

    /// GET of an object whose `Spec` will be changed and sent back as a whole. A field of the
    /// specification that our types do not have would be lost on the way, so it is refused.
    pub(crate) async fn get_to_change<T: DeserializeOwned + Serialize>(
        &self,
        path: &str,
        query: Query<'_>,
    ) -> Result<T, CliError> {
        let route = format!("GET {path}");
        let text = self.get_text(path, query).await?;
        let object: T = decode(&route, &text)?;
        let sent: Value = decode(&route, &text)?;
        let kept = serde_json::to_value(&object).map_err(|error| CliError::json(&route, error))?;
        match lost(&sent["Spec"], &kept["Spec"]) {
            None => Ok(object),
            Some(field) => Err(CliError::refused(format!(
                "this version of {BINARY} does not know the field Spec{field} and would lose it: \
                 use the version of the swarm's managers"
            ))),
        }
    }

    /// GET of a stream.
    pub(crate) async fn stream(
        &self,
        path: &str,
        query: Query<'_>,
    ) -> Result<Response<Incoming>, CliError> {
        self.request(Method::GET, path, query, Payload::None, &[])
            .await
    }

    /// POST whose response is a stream.
    pub(crate) async fn post_stream(
        &self,
        path: &str,
        query: Query<'_>,
        headers: Query<'_>,
    ) -> Result<Response<Incoming>, CliError> {
        self.request(Method::POST, path, query, Payload::None, headers)
            .await
    }

    /// POST of a request whose response says nothing more than that it worked.
    pub(crate) async fn send(
        &self,
        path: &str,
        query: Query<'_>,
        body: &impl Serialize,
    ) -> Result<(), CliError> {
        self.post_text(path, query, body, &[]).await.map(drop)
    }

    /// POST.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
        body: &impl Serialize,
    ) -> Result<T, CliError> {
        self.post_with(path, query, body, &[]).await
    }

    /// POST with further headers.
    pub(crate) async fn post_with<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
        body: &impl Serialize,
        headers: Query<'_>,
    ) -> Result<T, CliError> {
        let text = self.post_text(path, query, body, headers).await?;
        decode(&format!("POST {path}"), &text)
    }

    /// POST, with the response as the text the server sent. The unit type stands for no body.
    async fn post_text(
        &self,
        path: &str,
        query: Query<'_>,
        body: &impl Serialize,
        headers: Query<'_>,
    ) -> Result<String, CliError> {
        let body = serde_json::to_string(body)
            .map_err(|error| CliError::json(&format!("POST {path}"), error))?;
        let body = Some(body).filter(|body| body != "null");
        let body = body.map_or(Payload::None, Payload::Json);
        self.call(Method::POST, path, query, body, headers).await
    }

    /// POST of a file of any size.
    pub(crate) async fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
        file: Box<dyn io::Read + Send>,
        headers: Query<'_>,
    ) -> Result<T, CliError> {
        let body = Payload::Stream(file);
        let text = self.call(Method::POST, path, query, body, headers).await?;
        decode(&format!("POST {path}"), &text)
    }

    /// DELETE.
    pub(crate) async fn delete(&self, path: &str, query: Query<'_>) -> Result<(), CliError> {
        self.call(Method::DELETE, path, query, Payload::None, &[])
            .await
            .map(drop)
    }

    /// DELETE whose response says what was removed.
    pub(crate) async fn delete_for<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
    ) -> Result<T, CliError> {
        let text = self
            .call(Method::DELETE, path, query, Payload::None, &[])
            .await?;
        decode(&format!("DELETE {path}"), &text)
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        body: Payload,
        headers: Query<'_>,
    ) -> Result<String, CliError> {
        let response = self
            .request(method.clone(), path, query, body, headers)
            .await?;
        let bytes = collect(response, &format!("{method} {path}")).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        body: Payload,
        headers: Query<'_>,
    ) -> Result<Response<Incoming>, CliError> {
        check_reference(path)?;
        let version = self.version().await?;
        let mut target = format!("/v{version}{}", utf8_percent_encode(path, PATH));
        let given = query.iter().filter(|(_, value)| !value.is_empty());
        for (at, (key, value)) in given.enumerate() {
            let mark = if at == 0 { '?' } else { '&' };
            append(
                &mut target,
                format_args!("{mark}{key}={}", utf8_percent_encode(value, UNRESERVED)),
            );
        }
        let response = self
            .exchange(method.clone(), &target, body, headers)
            .await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let bytes = collect(response, &format!("{method} {path}")).await?;
        Err(refusal(status, &target, &String::from_utf8_lossy(&bytes)))
    }

    /// One request on a connection of its own.
    async fn exchange(
        &self,
        method: Method,
        target: &str,
        body: Payload,
        headers: Query<'_>,
    ) -> Result<Response<Incoming>, CliError> {
        let route = format!("{method} {target}");
        let broken = |source: Box<dyn std::error::Error + Send + Sync>| CliError::Transport {
            route: route.clone(),
            source,
        };
        let stream = self.connect().await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|e| broken(e.into()))?;
        // The connection ends with the request; its error, if any, reaches the request too.
        drop(tokio::spawn(connection));
        let request = request(method, target, body, headers).map_err(|e| broken(e.into()))?;
        sender
            .send_request(request)
            .await
            .map_err(|e| broken(e.into()))
    }

    async fn connect(&self) -> Result<UnixStream, CliError> {
        UnixStream::connect(&self.socket).await.map_err(|error| {
            let host = self.host.clone();
            if error.kind() == io::ErrorKind::PermissionDenied {
                CliError::Forbidden { host }
            } else {
                CliError::Unreachable { host }
            }
        })
    }
}

/// Refuses an empty name of an object, in the words of Docker's client: `/nodes/` is the path of
/// the list.
fn check_reference(path: &str) -> Result<(), CliError> {
    let mut parts = path.trim_start_matches('/').split('/');
    let kind = match parts.next() {
        Some("nodes") => "node",
        Some("services") => "service",
        Some("tasks") => "task",
        Some("networks") => "network",
        Some("secrets") => "secret",
        Some("configs") => "config",
        Some("containers") => "container",
        Some(_) | None => return Ok(()),
    };
    match parts.next() {
        Some(reference) if reference.trim().is_empty() => Err(CliError::refused(format!(
            "invalid {kind} name or ID: value is empty"
        ))),
        Some(_) | None => Ok(()),
    }
}

fn request(
    method: Method,
    target: &str,
    body: Payload,
    headers: Query<'_>,
) -> Result<Request<UnsyncBoxBody<Bytes, io::Error>>, hyper::http::Error> {
    let mut request = Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, HeaderValue::from_static("swarm"))
        .header(
            USER_AGENT,
            concat!("swarm-manager/", env!("CARGO_PKG_VERSION"), " (linux)"),
        );
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let whole = |text: String| {
        let body = Full::new(Bytes::from(text));
        body.map_err(io::Error::other).boxed_unsync()
    };
    match body {
        Payload::None => request.body(whole(String::new())),
        Payload::Json(text) => request
            .header(CONTENT_TYPE, "application/json")
            .body(whole(text)),
        Payload::Stream(mut file) => {
            let frames = std::iter::from_fn(move || next_frame(&mut file).transpose());
            request
                .header(CONTENT_TYPE, "application/octet-stream")
                .body(StreamBody::new(stream::iter(frames)).boxed_unsync())
        }
    }
}

fn next_frame(file: &mut impl io::Read) -> io::Result<Option<Frame<Bytes>>> {
    let mut chunk = vec![0; 64 * 1024];
    let length = file.read(&mut chunk)?;
    chunk.truncate(length);
    Ok((length > 0).then(|| Frame::data(chunk.into())))
}

async fn collect(response: Response<Incoming>, route: &str) -> Result<Bytes, CliError> {
    let broken = |source: hyper::Error| CliError::Transport {
        route: route.to_owned(),
        source: source.into(),
    };
    Ok(response
        .into_body()
        .collect()
        .await
        .map_err(broken)?
        .to_bytes())
}

/// Reads a stream of JSON values, one on each line.
pub(crate) async fn each_line<T: DeserializeOwned>(
    response: Response<Incoming>,
    mut take: impl FnMut(T) -> Outcome,
) -> Outcome {
    let mut body = response.into_body();
    let mut pending = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|source| CliError::Transport {
            route: "reading the response".to_owned(),
            source: source.into(),
        })?;
        pending.extend_from_slice(&frame.into_data().unwrap_or_default());
        while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = pending.drain(..=end).collect();
            take(decode("the response", &String::from_utf8_lossy(&line))?)?;
        }
    }
    Ok(())
}

/// Reads a response, as a type of `swarm-api` or as the [`Value`] that the server sent.
pub(crate) fn decode<T: DeserializeOwned>(route: &str, text: &str) -> Result<T, CliError> {
    json::parse_response(text.as_bytes()).map_err(|refusal| CliError::json(route, refusal))
}

/// The path of the first member of `sent` that `kept` does not have, unless its value is the same
/// as none: `null`, `false`, zero, or an empty text or list.
fn lost(sent: &Value, kept: &Value) -> Option<String> {
    match (sent, kept) {
        (Value::Object(sent), Value::Object(kept)) => sent.iter().find_map(|(name, value)| {
            let inner = match kept.get(name) {
                Some(kept) => lost(value, kept),
                None => (value.is_object() || !json::is_empty(value)).then(String::new),
            };
            inner.map(|inner| format!(".{name}{inner}"))
        }),
        (Value::Array(sent), Value::Array(kept)) => sent
            .iter()
            .zip(kept)
            .find_map(|(sent, kept)| lost(sent, kept)),
        _ => None,
    }
}

/// The error of a response: its `message`, its plain text, or at least its status.
fn refusal(status: hyper::StatusCode, target: &str, body: &str) -> CliError {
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

/// The `filters` parameter: `{"name":{"web":true}}`.
pub(crate) fn filters<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut map = std::collections::BTreeMap::<&str, std::collections::BTreeMap<&str, bool>>::new();
    for (name, value) in pairs {
        map.entry(name).or_default().insert(value, true);
    }
    serde_json::to_string(&map).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode as S;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_unix_sockets_are_hosts() {
        assert!(Client::new("unix:///run/x.sock").is_ok());
        for host in ["tcp://1.2.3.4:2375", "/run/x.sock", "unix://", ""] {
            let error = Client::new(host).unwrap_err().to_string();
            assert!(error.contains(&format!("`{host}`")), "{error}");
        }
    }

    #[test]
    fn paths_and_queries_are_escaped() {
        let path = utf8_percent_encode("/services/a b?c:1", PATH).to_string();
        assert_eq!(path, "/services/a%20b%3Fc:1");
        let value = utf8_percent_encode("{\"a\":1}é", UNRESERVED).to_string();
        assert_eq!(value, "%7B%22a%22%3A1%7D%C3%A9");
        assert_eq!(
            filters([("name", "web"), ("id", "x"), ("name", "db")]),
            r#"{"id":{"x":true},"name":{"db":true,"web":true}}"#
        );
    }

    #[test]
    fn an_empty_name_is_refused_before_it_becomes_the_path_of_a_list() {
        let refusal = |path| check_reference(path).map_err(|error| error.to_string());
        for (path, kind) in [
            ("/nodes/", "node"),
            ("/nodes/ ", "node"),
            ("/services//logs", "service"),
            ("/networks/", "network"),
            ("/containers//json", "container"),
        ] {
            let text = format!("invalid {kind} name or ID: value is empty");
            assert_eq!(refusal(path), Err(text), "{path}");
        }
        for path in [
            "/nodes",
            "/nodes/x/update",
            "/swarm",
            "/containers/json",
            "/",
        ] {
            assert_eq!(refusal(path), Ok(()), "{path}");
        }
    }

    #[test]
    fn a_member_that_would_be_lost_is_found() {
        let kept = json!({"A": {"B": 1}, "L": [{"X": 1}, {"X": 2}]});
        let find = |sent: Value| lost(&sent, &kept);
        assert_eq!(
            find(json!({"A": {"B": 1}, "New": null, "Off": false, "Few": []})),
            None
        );
        assert_eq!(
            find(json!({"A": {"B": 1, "C": "x"}})).as_deref(),
            Some(".A.C")
        );
        assert_eq!(
            find(json!({"L": [{"X": 1}, {"Y": 2}]})).as_deref(),
            Some(".L.Y")
        );
        // An object may mean something by being there, as the modes of a service do.
        assert_eq!(find(json!({"A": {"Mode": {}}})).as_deref(), Some(".A.Mode"));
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
