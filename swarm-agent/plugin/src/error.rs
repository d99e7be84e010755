//! Why a plugin cannot be used. The variants tell whether the plugin may have acted on a request.

use std::{path::PathBuf, time::Duration};

use crate::Kind;

/// A failed lookup or call. `name` is the plugin's, and `method` is such as `VolumeDriver.Mount`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No managed plugin and no file has the name.
    #[error("plugin \"{name}\" not found")]
    NotFound { name: String },
    /// The managed plugin is installed, but not enabled.
    #[error("plugin {name} found but disabled")]
    Disabled { name: String },
    /// The plugin provides something else.
    #[error("plugin {name} is not a {kind} plugin")]
    WrongKind { name: String, kind: Kind },
    /// The file with the plugin's address is unusable.
    #[error("plugin {name}: cannot use {}: {reason}", path.display())]
    InvalidSpec {
        name: String,
        path: PathBuf,
        reason: String,
    },
    /// The request was not sent.
    #[error("plugin {name}: {method}: cannot connect to {reason}")]
    Unreachable {
        name: String,
        method: &'static str,
        reason: String,
    },
    /// The connection ended before the reply did. The outcome is unknown.
    #[error("plugin {name}: {method}: the connection broke: {reason}")]
    Broken {
        name: String,
        method: &'static str,
        reason: String,
    },
    /// The outcome is unknown.
    #[error("plugin {name}: {method}: no reply within {timeout:?}")]
    TimedOut {
        name: String,
        method: &'static str,
        timeout: Duration,
    },
    /// The reply violates the protocol. The outcome is unknown.
    #[error("plugin {name}: {method}: invalid reply: {reason}")]
    InvalidReply {
        name: String,
        method: &'static str,
        reason: String,
    },
    /// The plugin's own error. The HTTP status 404 means that it lacks the method.
    #[error("plugin {name}: {method}: {message}")]
    Failed {
        name: String,
        method: &'static str,
        status: u16,
        message: String,
    },
}

impl Error {
    /// Whether the plugin is not there now, and so has got no request.
    pub const fn is_absent(&self) -> bool {
        matches!(
            self,
            Self::NotFound { .. } | Self::Disabled { .. } | Self::Unreachable { .. }
        )
    }
}
