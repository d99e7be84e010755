//! HTTP to the Engine API over a unix socket, ssh or TCP: version negotiation, and errors as
//! Docker's client words them.
//!
//! Requests and responses have the types of `swarm-api`. Only `inspect` and templates work on the
//! text that the server sent, because they show every field, also those that our types do not have.

mod address;
mod http;
mod json;
mod ssh;
pub(crate) mod stream;
mod transport;

use std::cell::OnceCell;
use std::io;

use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{HeaderMap, Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_api::logs::UNRESERVED;
use swarm_api::version::{self, ApiVersion};
use swarm_http::Socket;

pub(crate) use self::address::Address;
pub(crate) use self::json::{decode, filters};
pub(crate) use self::stream::each_line;
pub(crate) use swarm_http::Tls;

use self::http::{Payload, collect, refusal};
use self::json::lost;
use self::stream::Chunks;
use self::transport::Transport;
use crate::BINARY;
use crate::error::CliError;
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

/// A connection that has left HTTP: bytes go both ways, and each direction ends by itself.
pub(crate) type Connection = TokioIo<Upgraded>;

/// A client of one engine.
#[derive(Debug)]
pub(crate) struct Client {
    transport: Transport,
    version: OnceCell<ApiVersion>,
}

impl Client {
    /// Nothing is connected yet.
    pub(crate) fn new(host: &str) -> Result<Self, CliError> {
        Self::with_tls(host, None)
    }

    pub(crate) fn with_tls(host: &str, tls: Option<Tls<'_>>) -> Result<Self, CliError> {
        Ok(Self {
            transport: Transport::new(host, tls)?,
            version: OnceCell::new(),
        })
    }

    /// The engine's address as it was given.
    pub(crate) fn host(&self) -> &str {
        &self.transport.host
    }

    pub(crate) const fn address(&self) -> &Address {
        &self.transport.address
    }

    /// Whether the engine is behind a unix socket. Any other address may be a tunnel.
    pub(crate) const fn is_local(&self) -> bool {
        self.transport.is_unix()
    }

    /// A new connection, on which nothing has been sent.
    pub(crate) async fn dial(&self) -> Result<Socket, CliError> {
        self.transport.dial().await
    }

    /// The negotiated version: the lower of ours and the server's.
    pub(crate) async fn version(&self) -> Result<ApiVersion, CliError> {
        if let Some(version) = self.version.get() {
            return Ok(*version);
        }
        let mut response = self
            .transport
            .exchange(Method::HEAD, "/_ping", Payload::None, &[])
            .await?;
        if !response.status().is_success() {
            response = self
                .transport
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

    /// The same with a body.
    pub(crate) async fn post_for_stream(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Response<Incoming>, CliError> {
        let body = Payload::json(path, body)?;
        self.request(Method::POST, path, &[], body, &[]).await
    }

    /// The same with a query and further headers.
    pub(crate) async fn post_stream_with(
        &self,
        path: &str,
        query: Query<'_>,
        body: &impl Serialize,
        headers: Query<'_>,
    ) -> Result<Response<Incoming>, CliError> {
        let body = Payload::json(path, body)?;
        self.request(Method::POST, path, query, body, headers).await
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
        let body = Payload::json(path, body)?;
        self.call(Method::POST, path, query, body, headers).await
    }

    /// POST after which the connection carries the streams of a process.
    pub(crate) async fn hijack(
        &self,
        path: &str,
        query: Query<'_>,
        body: &impl Serialize,
    ) -> Result<Connection, CliError> {
        let body = Payload::json(path, body)?;
        let headers = [("Connection", "Upgrade"), ("Upgrade", "tcp")];
        let response = self.request(Method::POST, path, query, body, &headers);
        let upgraded = hyper::upgrade::on(response.await?).await;
        let upgraded = upgraded.map_err(http::broken(&format!("POST {path}")))?;
        Ok(TokioIo::new(upgraded))
    }

    /// HEAD.
    pub(crate) async fn head(&self, path: &str, query: Query<'_>) -> Result<HeaderMap, CliError> {
        let response = self.request(Method::HEAD, path, query, Payload::None, &[]);
        Ok(response.await?.into_parts().0.headers)
    }

    /// A request whose body and response are streams.
    pub(crate) async fn upload_stream(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        body: Chunks,
        headers: Query<'_>,
    ) -> Result<Response<Incoming>, CliError> {
        self.request(method, path, query, Payload::Stream(body), headers)
            .await
    }

    /// POST of a file of any size.
    pub(crate) async fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
        file: Box<dyn io::Read + Send>,
        headers: Query<'_>,
    ) -> Result<T, CliError> {
        let body = Payload::Stream(Chunks::read(file));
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
            .transport
            .exchange(method.clone(), &target, body, headers)
            .await?;
        let status = response.status();
        // 304: the container is already started or stopped.
        let fine = [StatusCode::SWITCHING_PROTOCOLS, StatusCode::NOT_MODIFIED];
        if status.is_success() || fine.contains(&status) {
            return Ok(response);
        }
        let bytes = collect(response, &format!("{method} {path}")).await?;
        Err(refusal(status, &target, &String::from_utf8_lossy(&bytes)))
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
