//! Reads a socket plugin's address from its file.

use std::{fs, net::Ipv6Addr, path::PathBuf, sync::Arc};

use hyper::Uri;
use rustls::ClientConfig;
use serde::Deserialize;
use serde_json::Value;
use swarm_http::Tls;
use tracing::warn;

use crate::{
    discovery::{Format, PluginFile},
    endpoint::Endpoint,
};

/// A `.json` file, with its keys in lower case.
#[derive(Debug, Deserialize)]
struct Spec {
    addr: String,
    #[serde(rename = "tlsconfig")]
    tls: Option<TlsFiles>,
}

/// Paths of PEM files. An empty one stands for none.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TlsFiles {
    #[serde(rename = "cafile")]
    ca: String,
    #[serde(rename = "certfile")]
    certificate: String,
    #[serde(rename = "keyfile")]
    key: String,
    #[serde(rename = "insecureskipverify")]
    skip_verify: bool,
}

/// Where a file says that its plugin listens.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Address {
    Unix(PathBuf),
    Tcp {
        host: String,
        port: u16,
        is_tls: bool,
    },
}

/// The error is the reason why the file is unusable.
pub(crate) fn endpoint(file: &PluginFile) -> Result<Endpoint, String> {
    let text = || fs::read_to_string(&file.path).map_err(|error| error.to_string());
    let (address, files) = match file.format {
        Format::Socket => (Address::Unix(file.path.clone()), None),
        Format::Spec => (parse(text()?.trim())?, None),
        Format::Json => parse_json(&text()?)?,
    };
    if files.is_some() && !matches!(address, Address::Tcp { is_tls: true, .. }) {
        let file = file.path.display();
        warn!(%file, "ignoring TLSConfig, as dockerd does: only https:// uses TLS");
    }
    Ok(match address {
        Address::Unix(path) => Endpoint::Unix(path),
        Address::Tcp { host, port, is_tls } => {
            let tls = is_tls.then(|| tls_config(files.as_ref())).transpose()?;
            let tls = tls.map(Arc::new);
            Endpoint::Tcp { host, port, tls }
        }
    })
}

pub(crate) fn parse_json(text: &str) -> Result<(Address, Option<TlsFiles>), String> {
    let spec = serde_json::from_str(text).map(lower_keys);
    let spec = spec.and_then(Spec::deserialize);
    let Spec { addr, tls } = spec.map_err(|error| error.to_string())?;
    Ok((parse(&addr)?, tls))
}

/// Go reads keys in any case. It also takes `null` for a missing member.
fn lower_keys(value: Value) -> Value {
    let Value::Object(members) = value else {
        return value;
    };
    let given = members.into_iter().filter(|(_, value)| !value.is_null());
    given
        .map(|(key, value)| (key.to_lowercase(), lower_keys(value)))
        .collect()
}

/// The path of a TCP address is ignored, as in Docker.
pub(crate) fn parse(address: &str) -> Result<Address, String> {
    let invalid = || {
        format!("{address:?} is not unix:///PATH, or tcp://, http:// or https:// with HOST:PORT")
    };
    if let Some(path) = address.strip_prefix("unix://") {
        let socket = path.starts_with('/').then(|| Address::Unix(path.into()));
        return socket.ok_or_else(invalid);
    }
    let url: Uri = address.parse().map_err(|_| invalid())?;
    let (usual_port, is_tls) = match url.scheme_str() {
        Some("tcp" | "http") => (80, false),
        Some("https") => (443, true),
        Some(_) | None => return Err(invalid()),
    };
    let host = url.host().filter(|it| is_host(it)).ok_or_else(invalid)?;
    let port = url.port_u16().unwrap_or(usual_port);
    // `Uri` skips a port that is no number, a user, and what follows the bracket of an IPv6 address.
    let authority = url.authority().ok_or_else(invalid)?.as_str();
    if authority != host && authority != format!("{host}:{port}") {
        return Err(invalid());
    }
    let host = host.to_owned();
    Ok(Address::Tcp { host, port, is_tls })
}

fn is_host(text: &str) -> bool {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    let bracketed = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    bracketed.is_some_and(|it| it.parse::<Ipv6Addr>().is_ok())
        || (!text.is_empty() && text.chars().all(is_of_name))
}

/// As in Docker, a `TLSConfig` without a CA accepts any server.
fn tls_config(given: Option<&TlsFiles>) -> Result<ClientConfig, String> {
    let read = |path: &str| {
        let content = (!path.is_empty()).then(|| fs::read(path)).transpose();
        content.map_err(|error| format!("{path}: {error}"))
    };
    let none = TlsFiles::default();
    let files = given.unwrap_or(&none);
    let (ca, certificate, key) = (
        read(&files.ca)?,
        read(&files.certificate)?,
        read(&files.key)?,
    );
    let tls = Tls {
        ca: ca.as_deref(),
        certificate: certificate.as_deref(),
        key: key.as_deref(),
        skip_verify: files.skip_verify || (given.is_some() && ca.is_none()),
    };
    tls.config()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_dockers() {
        let tcp = |host: &str, port, is_tls| Address::Tcp {
            host: host.to_owned(),
            port,
            is_tls,
        };
        for (text, address) in [
            ("unix:///run/a b", Address::Unix("/run/a b".into())),
            ("tcp://127.0.0.1:8080", tcp("127.0.0.1", 8080, false)),
            ("tcp://[::1]:8080", tcp("[::1]", 8080, false)),
            ("http://localhost/plugin", tcp("localhost", 80, false)),
            ("https://localhost", tcp("localhost", 443, true)),
        ] {
            assert_eq!(parse(text), Ok(address));
        }
        for wrong in [
            "",
            "/run/a.sock",
            "unix://a.sock",
            "localhost:80",
            "ftp://localhost",
            "tcp://:80",
            "tcp://localhost:70000",
            "tcp://[]:80",
            "tcp://[::1]x:80",
            "tcp://user@localhost:80",
        ] {
            assert!(parse(wrong).unwrap_err().contains("is not unix"), "{wrong}");
        }
    }
}
