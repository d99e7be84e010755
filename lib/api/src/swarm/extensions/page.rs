//! Our own routes for the web page.
//!
//! | request | effect |
//! |---|---|
//! | `POST /swarm.v1/ui/links` | turns the page on; takes a [`PageLinkRequest`], and returns a [`PageLink`] |
//! | `DELETE /swarm.v1/ui` | turns it off |
//! | `POST /swarm.v1/ui/session` | takes a [`PageLogin`], and returns a [`PageSession`] with its key |
//! | `GET /swarm.v1/ui/session` | the [`PageSession`] of the request |
//! | `DELETE /swarm.v1/ui/session` | ends it |
//!
//! Only the page's own port has the last three.

use serde::{Deserialize, Serialize};

/// The path of the page as a whole.
pub const PATH: &str = "/swarm.v1/ui";
/// The path of its links.
pub const LINKS_PATH: &str = "/swarm.v1/ui/links";
/// The path of a browser's session.
pub const SESSION_PATH: &str = "/swarm.v1/ui/session";
/// Where the page is served by default. The port follows Docker's 2375 to 2377.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:2378";

/// Asks for a link. An unknown member is refused, because it may have been meant as a limit. A user
/// below `admin` gets one for itself, while the page is on.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct PageLinkRequest {
    /// The user whose name and role the session has. It excludes the next three.
    pub user: String,
    /// The session's name in the audit log, after `ui:`. The default is the caller's.
    pub name: String,
    /// `discover`, `view`, `release` or `admin`. The default is `view`.
    pub role: String,
    /// The services that the role `release` may change.
    pub services: Vec<String>,
    /// `IP:PORT` to listen on. The default is where the page is on, or else [`DEFAULT_LISTEN`].
    pub listen: String,
    /// `HOST[:PORT]` that the browser connects to. The default follows from `listen`.
    pub address: String,
    /// The certificate chain for TLS, PEM.
    pub certificate: String,
    /// Its private key, PEM.
    #[debug(skip)]
    pub key: String,
    /// Whether the page stays on, with its address and its sessions, after restarts of the agent.
    pub persist: bool,
}

/// A link that logs one browser in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PageLink {
    /// The URL, with the token in its fragment.
    pub link: String,
    /// The session's name in the audit log.
    pub name: String,
    /// The session's role.
    pub role: String,
    /// `IP:PORT` that the agent listens on.
    pub listen: String,
    /// SHA-256 of the certificate in hex, if the agent has signed it itself.
    pub fingerprint: String,
}

/// The body of a login.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PageLogin {
    /// From the fragment of a link.
    pub token: String,
}

/// Who a browser is logged in as.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PageSession {
    /// What every request needs beside the cookie. Only the reply to the login has it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// A user's name, or `ui:NAME`.
    pub name: String,
    /// `discover`, `view`, `release` or `admin`.
    pub role: String,
    /// The identifiers of the services that the role `release` may change.
    pub services: Vec<String>,
    /// Whether the role `release` may read their logs.
    pub allows_logs: bool,
    /// RFC 3339.
    pub expires_at: String,
}
