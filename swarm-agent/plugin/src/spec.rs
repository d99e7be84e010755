//! Reads a socket plugin's address from its file.

use std::{fs, sync::Arc};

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
struct TlsFiles {
    #[serde(rename = "cafile")]
    ca: String,
    #[serde(rename = "certfile")]
    certificate: String,
    #[serde(rename = "keyfile")]
    key: String,
    #[serde(rename = "insecureskipverify")]
    skip_verify: bool,
}

/// The error is the reason why the file is unusable.
pub(crate) fn endpoint(file: &PluginFile) -> Result<Endpoint, String> {
    let text = || fs::read_to_string(&file.path).map_err(|error| error.to_string());
    match file.format {
        Format::Socket => Ok(Endpoint::Unix(file.path.clone())),
        Format::Spec => parse(text()?.trim(), None),
        Format::Json => {
            let spec = serde_json::from_str(&text()?).map(lower_keys);
            let spec = spec.and_then(Spec::deserialize);
            let Spec { addr, tls } = spec.map_err(|error| error.to_string())?;
            if tls.is_some() && !addr.starts_with("https://") {
                let file = file.path.display();
                warn!(%file, "ignoring TLSConfig, as dockerd does: only https:// uses TLS");
            }
            parse(&addr, tls.as_ref())
        }
    }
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
fn parse(address: &str, files: Option<&TlsFiles>) -> Result<Endpoint, String> {
    let invalid = || {
        format!("{address:?} is not unix:///PATH, or tcp://, http:// or https:// with HOST:PORT")
    };
    if let Some(path) = address.strip_prefix("unix://") {
        let socket = path.starts_with('/').then(|| Endpoint::Unix(path.into()));
        return socket.ok_or_else(invalid);
    }
    let url: Uri = address.parse().map_err(|_| invalid())?;
    let (port, tls) = match url.scheme_str() {
        Some("tcp" | "http") => (80, None),
        Some("https") => (443, Some(Arc::new(tls_config(files)?))),
        Some(_) | None => return Err(invalid()),
    };
    let host = url.host().filter(|it| !it.is_empty()).ok_or_else(invalid)?;
    // `Uri` takes a port that is no number for a missing one.
    let has_port = url.authority().is_some_and(|it| it.as_str() != host);
    let port = url.port_u16().or_else(|| (!has_port).then_some(port));
    Ok(Endpoint::Tcp {
        host: host.to_owned(),
        port: port.ok_or_else(invalid)?,
        tls,
    })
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
        let shown = |address| parse(address, None).map(|it| it.to_string());
        for (address, endpoint) in [
            ("unix:///run/a b.sock", "/run/a b.sock"),
            ("tcp://127.0.0.1:8080", "127.0.0.1:8080"),
            ("tcp://[::1]:8080", "[::1]:8080"),
            ("http://localhost/plugin", "localhost:80"),
            ("https://localhost", "localhost:443"),
        ] {
            assert_eq!(shown(address).as_deref(), Ok(endpoint));
        }
        for wrong in [
            "",
            "/run/a.sock",
            "unix://a.sock",
            "localhost:80",
            "ftp://localhost",
            "tcp://:80",
            "tcp://localhost:70000",
        ] {
            assert!(shown(wrong).unwrap_err().contains("is not unix"), "{wrong}");
        }
    }
}
