//! Our own routes for users.
//!
//! | request | effect |
//! |---|---|
//! | `GET /swarm.v1/users` | a list of [`UserInfo`] |
//! | `POST /swarm.v1/users` | takes a [`UserRequest`], and returns [`UserCreated`] |
//! | `POST /swarm.v1/users/{name}/renew` | takes a [`UserRenewal`] |
//! | `POST /swarm.v1/users/{name}/update` | takes a [`UserUpdate`] |
//! | `DELETE /swarm.v1/users/{name}` | removes a user |

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use swarm_model::types::{UnknownRole, User, UserSpec};

use crate::{HttpError, json::rfc3339};

/// The path of the list.
pub const PATH: &str = "/swarm.v1/users";
/// IANA's port for the Engine API over TLS, `docker-s`.
pub const DEFAULT_PORT: u16 = 2376;
/// The member of `/info` that has the caller's role, if that is below `admin`.
pub const INFO_ROLE: &str = "UserRole";

/// The path at which a user gets a new expiry.
pub fn renewal_path(name: &str) -> String {
    format!("{PATH}/{name}/renew")
}

/// The path at which a user's rights change.
pub fn update_path(name: &str) -> String {
    format!("{PATH}/{name}/update")
}

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UserInfo {
    /// Identifies the user.
    pub name: String,
    /// `discover`, `view`, `release` or `admin`.
    pub role: String,
    /// The services that the role `release` may change.
    pub services: Vec<String>,
    /// Whether it may change them although they have root on their host.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub allow_host_root: bool,
    /// Whether it may read their logs.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub allow_logs: bool,
    /// RFC 3339.
    pub created_at: String,
    /// RFC 3339.
    pub expires_at: String,
    /// SHA-256 of the user's certificate, in hex.
    pub fingerprint: String,
}

impl From<User> for UserInfo {
    fn from(user: User) -> Self {
        Self {
            name: user.spec.name,
            role: user.spec.role.to_string(),
            services: user.spec.services,
            allow_host_root: user.spec.allows_host_root,
            allow_logs: user.spec.allows_logs,
            created_at: rfc3339(user.meta.created_at),
            expires_at: rfc3339(user.expires_at),
            fingerprint: user.fingerprint,
        }
    }
}

/// The body of a creation. An unknown member is refused, because it may have been meant as a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct UserRequest {
    /// Identifies the user.
    pub name: String,
    /// `discover`, `view`, `release` or `admin`.
    pub role: String,
    /// The names of the services that the role `release` may change.
    pub services: Vec<String>,
    /// Whether it may change them although they have root on their host.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub allow_host_root: bool,
    /// Whether it may read their logs.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub allow_logs: bool,
    /// Nanoseconds until the user expires.
    pub lifetime: u64,
    /// `HOST[:PORT]` that the user will connect to. The default is this manager's TLS port.
    pub address: String,
    /// A request for a certificate: PKCS #10, PEM. Only its public key is used.
    pub certificate_request: String,
}

impl UserRequest {
    /// The user, and the URL that it connects to. `own` is the TLS port of this manager.
    pub fn to_core(&self, own: SocketAddr) -> Result<(UserSpec, String), HttpError> {
        let invalid = || HttpError::invalid_value("Address", &self.address);
        let (host, port) = host_and_port(&self.address, own).ok_or_else(invalid)?;
        let url = match host.parse::<IpAddr>() {
            Ok(ip) => format!("tcp://{}", SocketAddr::new(ip, port)),
            Err(_) => format!("tcp://{host}:{port}"),
        };
        let unknown = |error: UnknownRole| HttpError::invalid(error.to_string());
        let spec = UserSpec {
            name: self.name.clone(),
            role: self.role.parse().map_err(unknown)?,
            services: self.services.clone(),
            allows_host_root: self.allow_host_root,
            allows_logs: self.allow_logs,
            lifetime: Duration::from_nanos(self.lifetime),
            host,
        };
        Ok((spec, url))
    }
}

fn host_and_port(address: &str, own: SocketAddr) -> Option<(String, u16)> {
    let address = address.strip_prefix("tcp://").unwrap_or(address);
    let unbracketed = |host: &str| host.trim_matches(['[', ']']).to_ascii_lowercase();
    if address.is_empty() {
        return Some((own.ip().to_string(), own.port()));
    }
    let is_ip = unbracketed(address).parse::<IpAddr>().is_ok();
    match address.rsplit_once(':').filter(|_| !is_ip) {
        Some((host, port)) => Some((unbracketed(host), port.parse().ok().filter(|it| *it > 0)?)),
        None => Some((unbracketed(address), own.port())),
    }
}

/// The body of a renewal. The user keeps its certificate and its rights.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct UserRenewal {
    /// Nanoseconds from now until the user expires.
    pub lifetime: u64,
}

/// The body of an update. The user keeps its certificate and its expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct UserUpdate {
    /// Whether it may change its services although they have root on their host.
    pub allow_host_root: bool,
}

/// The reply to a creation: all of a context but the private key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UserCreated {
    /// Identifies the user.
    pub name: String,
    /// `tcp://HOST:PORT`.
    pub host: String,
    /// The user's certificate, PEM.
    pub certificate: String,
    /// The root that signs the certificate of the TLS port, PEM.
    pub root_certificate: String,
    /// What the operator should know about this user.
    pub warnings: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_completed_with_the_managers_own() {
        let url = |address: &str| {
            let request = UserRequest {
                role: "view".into(),
                address: address.into(),
                ..UserRequest::default()
            };
            let converted = request.to_core("192.0.2.1:4000".parse().unwrap());
            converted
                .ok()
                .map(|(spec, url)| format!("{} {url}", spec.host))
        };
        for (address, expected) in [
            ("", Some("192.0.2.1 tcp://192.0.2.1:4000")),
            (
                "Swarm.example",
                Some("swarm.example tcp://swarm.example:4000"),
            ),
            ("tcp://a:443", Some("a tcp://a:443")),
            ("2001:db8::1", Some("2001:db8::1 tcp://[2001:db8::1]:4000")),
            ("[2001:db8::1]:1", Some("2001:db8::1 tcp://[2001:db8::1]:1")),
            ("a:0", None),
            ("https://a", None),
        ] {
            assert_eq!(url(address).as_deref(), expected, "{address}");
        }
    }
}
