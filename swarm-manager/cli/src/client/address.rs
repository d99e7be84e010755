//! Where an engine is: `unix://PATH`, `ssh://[USER@]HOST[:PORT][/SOCKET]` or `tcp://HOST[:PORT]`.

use std::net::IpAddr;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use url::{Host, Url};

/// Docker's port for an address without one, also with TLS.
const DEFAULT_PORT: u16 = 2375;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    Unix(PathBuf),
    Ssh(Login),
    Tcp { host: String, port: u16 },
}

/// What an `ssh://` address names. ssh's own configuration has what it leaves out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Login {
    pub(super) user: Option<String>,
    pub(super) host: String,
    pub(super) port: Option<u16>,
    /// The engine's socket on that host.
    pub(super) socket: Option<String>,
}

impl Address {
    /// As in Docker, an address without a scheme is one of TCP, and an empty host is `localhost`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text.split_once("://").unwrap_or(("tcp", text)) {
            (_, "") => Err("the address is empty".to_owned()),
            ("unix", path) => Ok(Self::Unix(path.into())),
            ("ssh", _) => login(&url(text)?).map(Self::Ssh),
            ("tcp", rest) if rest.starts_with(':') => tcp(&url(&format!("tcp://localhost{rest}"))?),
            ("tcp", rest) if !rest.starts_with('/') => tcp(&url(&format!("tcp://{rest}"))?),
            _ => Err("it must begin with unix://, ssh:// or tcp://".to_owned()),
        }
    }

    pub(crate) const fn is_tcp(&self) -> bool {
        matches!(self, Self::Tcp { .. })
    }

    /// Judged by the text alone: no name is resolved.
    pub(crate) fn is_another_machine(&self) -> bool {
        match self {
            Self::Unix(_) => false,
            Self::Ssh(Login { host, .. }) | Self::Tcp { host, .. } => {
                host != "localhost" && !host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
            }
        }
    }

    /// The header `Host`, by which a proxy in front of the engine may route.
    pub(super) fn authority(&self) -> String {
        match self {
            Self::Unix(_) | Self::Ssh(_) => "swarm".to_owned(),
            Self::Tcp { host, port } if host.contains(':') => format!("[{host}]:{port}"),
            Self::Tcp { host, port } => format!("{host}:{port}"),
        }
    }
}

fn url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| error.to_string())?;
    if url.password().is_some() {
        return Err("a password is not supported".to_owned());
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err("a query or a fragment is not allowed".to_owned());
    }
    Ok(url)
}

fn tcp(url: &Url) -> Result<Address, String> {
    if !url.username().is_empty() || path(url).is_some() {
        return Err("a tcp:// address has only a host and a port".to_owned());
    }
    Ok(Address::Tcp {
        host: host(url)?,
        port: url.port().unwrap_or(DEFAULT_PORT),
    })
}

fn login(url: &Url) -> Result<Login, String> {
    let user = Some(decoded(url.username())).filter(|user| !user.is_empty());
    Ok(Login {
        user: user.map(|user| plain("user", user)).transpose()?,
        host: host(url)?,
        port: url.port(),
        socket: path(url),
    })
}

fn host(url: &Url) -> Result<String, String> {
    match url.host() {
        Some(Host::Domain(name)) => plain("host", name.to_owned()),
        Some(Host::Ipv4(address)) => Ok(address.to_string()),
        Some(Host::Ipv6(address)) => Ok(address.to_string()),
        None => Err("the host is empty".to_owned()),
    }
}

fn path(url: &Url) -> Option<String> {
    (!matches!(url.path(), "" | "/")).then(|| decoded(url.path()))
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// An address may come from an imported file, and ssh passes user and host to the shell of a
/// `ProxyCommand` (CVE-2023-51385).
fn plain(what: &str, name: String) -> Result<String, String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-+@".contains(letter);
    if name.is_empty() || name.starts_with('-') || !name.chars().all(is_allowed) {
        return Err(format!("invalid {what} {name:?}"));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_dockers_forms_and_defaults() {
        for (text, authority, is_elsewhere) in [
            ("unix:///run/x.sock", "swarm", false),
            ("ssh://deploy@node1:2222/run/x.sock", "swarm", true),
            ("ssh://localhost", "swarm", false),
            ("tcp://node1:2376", "node1:2376", true),
            ("tcp://192.0.2.1/", "192.0.2.1:2375", true),
            ("tcp://[::1]:2376", "[::1]:2376", false),
            ("tcp://:2376", "localhost:2376", false),
            ("127.0.0.1:80", "127.0.0.1:80", false),
        ] {
            let address = Address::parse(text).unwrap();
            let found = (address.authority(), address.is_another_machine());
            assert_eq!(found, (authority.to_owned(), is_elsewhere), "{text}");
        }
    }

    #[test]
    fn a_wrong_address_is_refused_with_the_reason() {
        let scheme = "it must begin with unix://, ssh:// or tcp://";
        for (text, reason) in [
            ("", "the address is empty"),
            ("unix://", "the address is empty"),
            ("/run/x.sock", scheme),
            ("npipe:////./pipe/x", scheme),
            ("tcp://a:65536", "invalid port number"),
            ("tcp://a/b", "a tcp:// address has only a host and a port"),
            ("ssh://u:p@a", "a password is not supported"),
            ("ssh://a?b", "a query or a fragment is not allowed"),
            ("ssh://-oX", "invalid host \"-oX\""),
            ("ssh://a$(b)", "invalid host \"a$(b)\""),
            ("ssh://u%20v@a", "invalid user \"u v\""),
        ] {
            assert_eq!(Address::parse(text), Err(reason.to_owned()), "{text}");
        }
    }
}
