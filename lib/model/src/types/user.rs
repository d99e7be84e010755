//! The users of the Engine API's TLS port, and the root that signs their certificates.

use alloc::{string::String, vec::Vec};
use core::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use super::Meta;
use crate::time::Timestamp;

/// A person or a program with a client certificate. The certificate only identifies it: what it
/// may do, and until when, is stored here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    /// Version and times.
    pub meta: Meta,
    /// What the operator asked for.
    pub spec: UserSpec,
    /// From then on the user is refused.
    pub expires_at: Timestamp,
    /// SHA-256 of the certificate's DER, as 64 hex digits. It tells this user from an earlier one
    /// of the same name.
    pub fingerprint: String,
    /// The latest expiry that the certificate is good for. `None` for a user of 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewable_until: Option<Timestamp>,
    /// How often it has sent other content for a secret, since its creation or renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wrong_secrets: Option<u32>,
}

/// What `user create` asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserSpec {
    /// Identifies the user. It is also the common name of the certificate.
    pub name: String,
    /// What the user may do.
    pub role: UserRole,
    /// The names of the services that the role [`UserRole::Release`] may change.
    pub services: Vec<String>,
    /// Whether it may change them although they have root on their host.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub allows_host_root: bool,
    /// Whether it may read their logs.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub allows_logs: bool,
    /// The time from the creation to the expiry, before any renewal.
    pub lifetime: Duration,
    /// The DNS name or IP address that the user connects to. Every manager's certificate has it.
    pub host: String,
}

/// What a client of the Engine API may do. Each role includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UserRole {
    /// Finds services, tasks and containers, as a proxy or a monitor does. It gets no token,
    /// secret, environment, command or file, and changes nothing.
    #[default]
    Discover,
    /// Also reads the reports about traffic.
    View,
    /// Also changes the image and the replicas of named services.
    Release,
    /// Everything, which is as good as being root.
    Admin,
}

impl UserRole {
    /// From the least rights to the most.
    pub const ALL: [Self; 4] = [Self::Discover, Self::View, Self::Release, Self::Admin];

    /// The name in commands, the API and the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Discover => "discover",
            Self::View => "view",
            Self::Release => "release",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for UserRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text names no role.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid role {0:?}: the roles are discover, view, release and admin")]
pub struct UnknownRole(String);

impl FromStr for UserRole {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        let found = Self::ALL.into_iter().find(|role| role.name() == text);
        found.ok_or_else(|| UnknownRole(text.into()))
    }
}

/// The root of users' certificates and of the TLS port's. It is not the nodes' root, because every
/// worker has a certificate of that one, and because its rotation would end all contexts.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserRoot {
    /// Certificate, PEM.
    #[debug(skip)]
    pub cert_pem: String,
    /// Key, PEM (PKCS #8). It never leaves the managers.
    #[debug(skip)]
    pub key_pem: String,
}
