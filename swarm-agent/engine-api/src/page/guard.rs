//! Keeps other sites away from the page. `Host` tells of DNS rebinding, `Origin` of a request that
//! another site has started, and the headers of replies restrict what a browser does with them.

use std::{collections::BTreeSet, net::IpAddr};

use axum::http::{HeaderMap, HeaderValue, Method, header, uri::Authority};
use parking_lot::{Mutex, MutexGuard};
use swarm_api::HttpError;

/// The page's Content Security Policy. Inline styles are for xterm, which makes `<style>` elements.
pub(super) const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; \
    style-src 'self' 'unsafe-inline'; img-src 'self' data:; font-src 'self'; connect-src 'self'; \
    worker-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types worker";

/// Of every reply that has no value of its own. With this policy a container's file or log runs no
/// script, even if a browser took it for HTML. HSTS would bind the host's other ports too.
const HEADERS: [(&str, &str); 7] = [
    ("cache-control", "no-store"),
    (
        "content-security-policy",
        "default-src 'none'; frame-ancestors 'none'; sandbox",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

pub(super) fn add_headers(headers: &mut HeaderMap) {
    for (name, value) in HEADERS {
        let entry = headers.entry(name);
        entry.or_insert_with(|| HeaderValue::from_static(value));
    }
}

/// The host of `HOST[:PORT]` in lower case, and the port.
pub(super) fn split_authority(text: &str) -> Option<(String, Option<u16>)> {
    let authority: Authority = text.parse().ok()?;
    let (host, port) = (authority.host(), authority.port_u16());
    let whole = port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    (whole == text && !host.is_empty() && port != Some(0))
        .then(|| (host.to_ascii_lowercase(), port))
}

pub(super) fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|it| it.is_loopback())
}

#[derive(Debug)]
pub(super) struct Guard {
    scheme: &'static str,
    /// Those that links have led to.
    hosts: Mutex<BTreeSet<String>>,
}

impl Guard {
    pub(super) fn new(has_tls: bool) -> Self {
        Self {
            scheme: if has_tls { "https" } else { "http" },
            hosts: Mutex::default(),
        }
    }

    pub(super) fn hosts(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.hosts.lock()
    }

    pub(super) fn admit(&self, host: &str) {
        self.hosts().insert(host.to_owned());
    }

    pub(super) fn admits(&self, host: &str) -> bool {
        is_loopback(host) || self.hosts().contains(host)
    }

    /// Returns the port that the browser has connected to, which after `ssh -L` can be any.
    pub(super) fn check(&self, method: &Method, headers: &HeaderMap) -> Result<u16, HttpError> {
        let text = |name| Some(headers.get(name)?.to_str().unwrap_or_default());
        let authority = text(header::HOST).unwrap_or_default();
        let known = split_authority(authority).filter(|(host, _)| self.admits(host));
        let Some((_, port)) = known else {
            let text = "the page is not served under this name: make a link with \"ui --address\"";
            return Err(HttpError::new(403, text));
        };
        let own = format!("{}://{authority}", self.scheme);
        // Browsers name the origin of every write and every WebSocket.
        let only_reads = method.is_safe() && !headers.contains_key(header::UPGRADE);
        if text(header::ORIGIN).map_or(only_reads, |origin| origin.eq_ignore_ascii_case(&own)) {
            Ok(port.unwrap_or_default())
        } else {
            let text = "the request does not come from the page: its Origin is missing or another";
            Err(HttpError::new(403, text))
        }
    }
}
