//! A blocking HTTP client for the thread that delivers lines.

use std::io;
use std::time::Duration;

use reqwest::{Client, Method, Proxy, RequestBuilder, StatusCode, redirect};
use rustls::ClientConfig;
use swarm_executor_base::proxy::Proxies;
use swarm_executor_base::root_cause;
use tokio::runtime::{self, Runtime};

use super::protocol::Failure;
use crate::stream::CONNECT_TIMEOUT;

/// The rest of a longer body is not read.
const MAX_REPLY_BYTES: usize = 64 * 1024;
const MAX_REDIRECTS: usize = 10;

pub(super) struct Http {
    client: Client,
    proxies: Proxies,
    runtime: Runtime,
}

pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) body: String,
}

impl Http {
    /// `timeout` is for a whole request.
    pub(super) fn new(tls: ClientConfig, proxies: Proxies, timeout: Duration) -> io::Result<Self> {
        let chosen = proxies.clone();
        let client = Client::builder()
            .tls_backend_preconfigured(tls)
            .proxy(Proxy::custom(move |url| chosen.for_url(url).ok()?))
            .redirect(redirect::Policy::custom(redirection))
            // A middlebox may forget a connection that is idle for longer.
            .pool_idle_timeout(Duration::from_secs(30))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(timeout)
            .user_agent(concat!("swarm-agent/", env!("CARGO_PKG_VERSION")))
            .build();
        Ok(Self {
            client: client.map_err(|error| io::Error::other(root_cause(&error)))?,
            proxies,
            runtime: runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
        })
    }

    pub(super) fn request(&self, method: Method, url: &str) -> RequestBuilder {
        self.client.request(method, url)
    }

    pub(super) fn send(&self, request: RequestBuilder) -> Result<Reply, Failure> {
        let failed = |error: reqwest::Error| Failure::Temporary(root_cause(&error.without_url()));
        let request = request.build().map_err(failed)?;
        let proxy = self.proxies.for_url(request.url());
        proxy.map_err(Failure::Temporary)?;
        let exchange = async {
            // The runtime does not run between requests, and has yet to see a connection close.
            tokio::time::sleep(Duration::from_millis(1)).await;
            let mut response = self.client.execute(request).await?;
            let mut body = Vec::new();
            while body.len() < MAX_REPLY_BYTES
                && let Some(chunk) = response.chunk().await?
            {
                body.extend_from_slice(&chunk);
            }
            Ok(Reply {
                status: response.status(),
                body: String::from_utf8_lossy(&body).into_owned(),
            })
        };
        self.runtime.block_on(exchange).map_err(failed)
    }
}

/// Follows a redirect that keeps the body. Credentials go only to the server that was named.
fn redirection(attempt: redirect::Attempt<'_>) -> redirect::Action {
    let (earlier, origin) = (attempt.previous(), attempt.url().origin());
    let keeps_body = matches!(attempt.status().as_u16(), 307 | 308);
    if keeps_body && earlier.len() < MAX_REDIRECTS && earlier.iter().all(|it| it.origin() == origin)
    {
        attempt.follow()
    } else {
        attempt.stop()
    }
}

/// The beginning of a server's text, for a message. A server may repeat what it was sent.
pub(super) fn excerpt(text: &str, secret: Option<&str>) -> String {
    let line = text.lines().next().unwrap_or_default();
    let line = secret.map_or_else(|| line.to_owned(), |secret| line.replace(secret, "*****"));
    let printable = line.chars().filter(|letter| !letter.is_control());
    printable.take(300).collect()
}
