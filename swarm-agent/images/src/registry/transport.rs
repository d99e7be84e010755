//! HTTP exchanges on behalf of one registry, also with its token server and its CDN. Every failure
//! becomes a [`Fault`] that says whether another attempt can help.

use std::error::Error as StdError;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use reqwest::header::{AUTHORIZATION, HeaderName, LOCATION, RETRY_AFTER};
use reqwest::{Client, Proxy, Request, Response, StatusCode, Url, redirect};
use rustls::CertificateError;
use serde_json::Value;
use swarm_executor_base::proxy::Proxies;
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::{PullFailure, root_cause};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::manifest::MAX_BYTES;
use super::retry::{Fault, Retry, retry_after};
use super::settings::{Endpoint, Registries};
use super::tls;

const MAX_REDIRECTS: usize = 10;
/// Registries write parts of the reasons, and managers store them with the task.
const MAX_REASON_CHARS: usize = 500;

/// Docker's message.
pub(super) const NO_TLS: &str = "server gave HTTP response to HTTPS client";

pub(crate) type Body = BoxStream<'static, Result<Bytes, PullFailure>>;

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client,
    /// The registry's name, for messages.
    registry: String,
    /// Where its CA belongs, for messages.
    certs_dir: Option<PathBuf>,
    /// Why a CA there is not used.
    skipped_ca: Option<String>,
    proxies: Proxies,
    stall: Duration,
}

impl Transport {
    pub(super) fn new(
        settings: &Registries,
        endpoint: &Endpoint,
        is_insecure: bool,
    ) -> Result<Self, PullFailure> {
        let unusable = |reason| PullFailure::Registry {
            registry: endpoint.name.clone(),
            reason,
        };
        let names = endpoint.certs_names();
        let directories = settings.certs_dirs.iter();
        let directories = directories.flat_map(|root| names.iter().map(|name| root.join(name)));
        let directories: Vec<PathBuf> = directories.collect();
        let mut skipped_ca = None;
        let tls = blocking(|| tls::config(&directories, is_insecure, &mut skipped_ca));
        let proxies = settings.proxies.clone();
        let client = Client::builder()
            .tls_backend_preconfigured(tls.map_err(unusable)?)
            .proxy(Proxy::custom(move |url| proxies.for_url(url).ok()?))
            .redirect(redirect::Policy::none())
            .connect_timeout(settings.timeouts.connect)
            .user_agent(concat!("swarm-agent/", env!("CARGO_PKG_VERSION")))
            .build();
        Ok(Self {
            client: client.map_err(|error| unusable(root_cause(&error)))?,
            registry: endpoint.name.clone(),
            certs_dir: directories.into_iter().next(),
            skipped_ca,
            proxies: settings.proxies.clone(),
            stall: settings.timeouts.stall,
        })
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Sends a request and follows redirects. Credentials, in a header or in the body, go only to
    /// the server that they were meant for.
    pub(super) async fn send(&self, request: reqwest::RequestBuilder) -> Result<Response, Fault> {
        let first = request.build().map_err(|error| self.broken(&error))?;
        let mut url = first.url().clone();
        for _ in 0..=MAX_REDIRECTS {
            let mut request = Request::new(first.method().clone(), url);
            request.headers_mut().clone_from(first.headers());
            if is_same_server(first.url(), request.url()) {
                let body = first.body().and_then(reqwest::Body::as_bytes);
                *request.body_mut() = body.map(|bytes| bytes.to_vec().into());
            } else {
                request.headers_mut().remove(AUTHORIZATION);
            }
            let response = self.exchange(request).await?;
            let location = header(&response, &LOCATION);
            let Some(location) = location.filter(|_| response.status().is_redirection()) else {
                return Ok(response);
            };
            let next = response.url().join(location);
            url = next.map_err(|error| self.failed(&format!("invalid redirect: {error}")))?;
        }
        let reason = format!("stopped after {MAX_REDIRECTS} redirects");
        Err(self.failed(&reason).into())
    }

    async fn exchange(&self, request: Request) -> Result<Response, PullFailure> {
        let proxy = self.proxies.for_url(request.url());
        proxy.map_err(|reason| self.failed(&reason))?;
        let limit = 2 * self.stall;
        match timeout(limit, self.client.execute(request)).await {
            Ok(response) => response.map_err(|error| self.broken(&error)),
            Err(_) => Err(self.unavailable(&format!("no response within {limit:?}"))),
        }
    }

    /// Sends a request with a body of any length, for as long as the server reads. Follows no
    /// redirect, because the body can be read only once.
    pub(super) async fn upload(
        &self,
        request: reqwest::RequestBuilder,
        body: Body,
    ) -> Result<Response, PullFailure> {
        let (moved, mut progress) = watch::channel(());
        let body = body.inspect(move |_| moved.send_replace(()));
        let request = request.body(reqwest::Body::wrap_stream(body)).build();
        let request = request.map_err(|error| self.broken(&error))?;
        let proxy = self.proxies.for_url(request.url());
        proxy.map_err(|reason| self.failed(&reason))?;
        let stalled = async {
            while let Ok(changed) = timeout(2 * self.stall, progress.changed()).await {
                if changed.is_err() {
                    // All is sent. The registry verifies the blob, and may copy it.
                    sleep(10 * self.stall).await;
                    break;
                }
            }
        };
        tokio::select! {
            response = self.client.execute(request) => response.map_err(|error| self.broken(&error)),
            () = stalled => Err(self.unavailable("an upload has stalled")),
        }
    }

    /// Like [`Transport::success`], where 403 and 404 do not mean that an image is missing.
    pub(super) async fn accepted(&self, response: Response) -> Result<Response, Fault> {
        let status = response.status();
        if !matches!(status.as_u16(), 403 | 404) {
            return self.success(response).await;
        }
        let body = self.read("error", response).await.unwrap_or_default();
        Err(self.failed(&explanation(status, &body)).into())
    }

    /// The body as it arrives. A connection that stalls is an error.
    pub(super) fn body(&self, response: Response) -> Body {
        let transport = self.clone();
        let chunks = tokio_stream::StreamExt::timeout(response.bytes_stream(), self.stall);
        let chunks = chunks.map(move |chunk| match chunk {
            Ok(chunk) => chunk.map_err(|error| transport.unavailable(&root_cause(&error))),
            Err(_) => Err(transport.unavailable(&format!("no data for {:?}", transport.stall))),
        });
        chunks.boxed()
    }

    /// Reads a body into memory. The server decides how much it sends, so there is a limit.
    pub(super) async fn read(&self, what: &'static str, from: Response) -> Result<Vec<u8>, Fault> {
        let mut body = self.body(from);
        let mut bytes = Vec::new();
        while let Some(chunk) = body.try_next().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > MAX_BYTES {
                let reason = format!("longer than {MAX_BYTES} bytes");
                return Err(PullFailure::Malformed { what, reason }.into());
            }
        }
        Ok(bytes)
    }

    /// The response if it is a success, else what its status and its body say.
    pub(super) async fn success(&self, response: Response) -> Result<Response, Fault> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let pause = header(&response, &RETRY_AFTER);
        let pause = pause.and_then(|value| retry_after(value, jiff::Timestamp::now()));
        let body = self.read("error", response).await.unwrap_or_default();
        let reason = explanation(status, &body);
        Err(match (status.as_u16(), pause) {
            (404, _) => PullFailure::NotFound.into(),
            (403, _) => {
                let (registry, reason) = (self.registry.clone(), Some(printable(&reason)));
                PullFailure::Unauthorized { registry, reason }.into()
            }
            (401, _) => self.denied().into(),
            _ if !is_transient(status) => self.failed(&reason).into(),
            (_, None) => self.unavailable(&reason).into(),
            (_, Some(pause)) => Fault {
                failure: self.unavailable(&format!("{reason} (retry after {}s)", pause.as_secs())),
                retry: Retry::After(pause),
            },
        })
    }

    pub(super) fn denied(&self) -> PullFailure {
        let registry = self.registry.clone();
        PullFailure::Unauthorized {
            registry,
            reason: None,
        }
    }

    /// A failure that would happen again.
    pub(super) fn failed(&self, reason: &str) -> PullFailure {
        let (registry, reason) = (self.registry.clone(), printable(reason));
        PullFailure::Registry { registry, reason }
    }

    /// A failure that may be transient.
    pub(super) fn unavailable(&self, reason: &str) -> PullFailure {
        let (registry, reason) = (self.registry.clone(), printable(reason));
        PullFailure::Unavailable { registry, reason }
    }

    pub(super) fn unreachable(&self, reason: &str) -> PullFailure {
        let (registry, reason) = (self.registry.clone(), printable(reason));
        PullFailure::Unreachable { registry, reason }
    }

    /// A request that got no response.
    fn broken(&self, error: &reqwest::Error) -> PullFailure {
        if let Some(tls) = causes(error).find_map(|cause| cause.downcast_ref::<rustls::Error>()) {
            return self.failed(&self.explain_tls(tls));
        }
        let was_interrupted = causes(error)
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|cause| {
                use ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
                matches!(cause.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
            });
        let reason = root_cause(error);
        if error.is_builder() {
            self.failed(&reason)
        } else if error.is_connect() && !was_interrupted {
            self.unreachable(&reason)
        } else {
            self.unavailable(&reason)
        }
    }

    fn explain_tls(&self, error: &rustls::Error) -> String {
        let directory = self.certs_dir.clone().unwrap_or_else(|| "certs.d".into());
        let (directory, registry) = (directory.display(), &self.registry);
        if let rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer
            | CertificateError::BadSignature
            | CertificateError::Other(_),
        ) = error
        {
            let advice = format!("put the CA's certificate into {directory}/ca.crt on this node");
            let advice = self.skipped_ca.as_ref().unwrap_or(&advice);
            format!("x509: certificate signed by unknown authority; {advice}")
        } else if matches!(error, rustls::Error::InvalidMessage(_)) {
            format!("{NO_TLS}; to allow that, start the agent with --insecure-registry {registry}")
        } else if matches!(error, rustls::Error::AlertReceived(_)) {
            format!("TLS: {error}; if it wants a client certificate, that belongs in {directory}")
        } else {
            format!("TLS: {error}")
        }
    }
}

/// The error and its causes. `io::Error::source` skips the error that it wraps.
fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>().map(io::Error::get_ref) {
            Some(Some(wrapped)) => Some(wrapped),
            Some(None) | None => error.source(),
        }
    })
}

pub(super) fn header<'a>(response: &'a Response, name: &HeaderName) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

pub(super) fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..)
}

/// Whether `to` has the scheme, host and port of `from`, or is its upgrade to HTTPS.
pub(super) fn is_same_server(from: &Url, to: &Url) -> bool {
    let is_upgrade = to.scheme() == "https" && from.port() == to.port();
    from.origin() == to.origin() || (is_upgrade && from.host() == to.host())
}

/// The status, with the message of a body in the format of the distribution specification.
fn explanation(status: StatusCode, body: &[u8]) -> String {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    let (error, details) = (&document["errors"][0], document["details"].as_str());
    match (
        error["code"].as_str(),
        error["message"].as_str().or(details),
    ) {
        (Some(code), Some(message)) => format!("{status}: {}: {message}", code.to_lowercase()),
        (None, Some(message)) => format!("{status}: {message}"),
        (_, None) => status.to_string(),
    }
}

fn printable(text: &str) -> String {
    let characters = text.chars().filter(|character| !character.is_control());
    characters.take(MAX_REASON_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_short_whatever_the_registry_writes() {
        let message = format!("slow\n\u{1b}down{}", "!".repeat(1 << 20));
        let body = serde_json::json!({"errors": [{"code": "TOOMANYREQUESTS", "message": message}]});
        let status = StatusCode::TOO_MANY_REQUESTS;
        let text = printable(&explanation(status, body.to_string().as_bytes()));
        assert!(text.starts_with("429 Too Many Requests: toomanyrequests: slowdown!"));
        assert_eq!(text.len(), MAX_REASON_CHARS);
        assert_eq!(explanation(status, b"<html>"), "429 Too Many Requests");
    }

    #[test]
    fn credentials_follow_a_redirect_only_to_the_same_server() {
        for (from, to, expected) in [
            ("https://r/a", "https://r:443/b", true),
            ("http://r/a", "https://r/a", true),
            ("https://r/a", "http://r/a", false),
            ("https://r/a", "https://r:8443/a", false),
            ("https://r/a", "https://cdn.r/a", false),
        ] {
            let found = is_same_server(&from.parse().unwrap(), &to.parse().unwrap());
            assert_eq!(found, expected, "{from} {to}");
        }
    }
}
