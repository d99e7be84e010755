//! The leader's calls to plugins. A manager has no privileges and cannot open a plugin's socket, so
//! the agent of its host makes them.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

/// How long a plugin may take for its activation and one call together.
pub const PLUGIN_TIMEOUT: Duration = Duration::from_secs(15);
/// The largest reply. It has room for the largest secret in base64.
pub const MAX_PLUGIN_REPLY_BYTES: usize = 1 << 20;

/// A request to a plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginCall {
    /// The plugin's name.
    pub plugin: String,
    pub method: PluginMethod,
    /// The request in JSON.
    pub body: String,
}

/// The methods that an agent calls for a manager. None of them mounts anything, or changes an
/// interface or a container of the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PluginMethod {
    GetSecret,
    #[default]
    NetworkCapabilities,
    AllocateNetwork,
    FreeNetwork,
    IpamCapabilities,
    GetDefaultAddressSpaces,
    RequestPool,
    ReleasePool,
    RequestAddress,
    ReleaseAddress,
}

impl PluginMethod {
    /// The name in Docker's protocols.
    pub const fn name(self) -> &'static str {
        match self {
            Self::GetSecret => "SecretProvider.GetSecret",
            Self::NetworkCapabilities => "NetworkDriver.GetCapabilities",
            Self::AllocateNetwork => "NetworkDriver.AllocateNetwork",
            Self::FreeNetwork => "NetworkDriver.FreeNetwork",
            Self::IpamCapabilities => "IpamDriver.GetCapabilities",
            Self::GetDefaultAddressSpaces => "IpamDriver.GetDefaultAddressSpaces",
            Self::RequestPool => "IpamDriver.RequestPool",
            Self::ReleasePool => "IpamDriver.ReleasePool",
            Self::RequestAddress => "IpamDriver.RequestAddress",
            Self::ReleaseAddress => "IpamDriver.ReleaseAddress",
        }
    }
}

/// Why a call to a plugin has no result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct PluginFailure {
    pub fault: PluginFault,
    /// The text for users, which names the plugin.
    pub message: String,
}

/// What a failed call has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PluginFault {
    /// The plugin has not got the request: it is missing, disabled or unreachable, or the manager's
    /// agent is.
    NotSent,
    /// The plugin lacks the method.
    NoMethod,
    /// The plugin has replied with an error of its own.
    Refused,
    /// The plugin timed out, died or sent an invalid reply. It may have acted on the request.
    #[default]
    Unknown,
}

impl PluginFailure {
    /// A failure that the plugin has not reported itself.
    pub fn new(fault: PluginFault, plugin: &str, method: PluginMethod, reason: &str) -> Self {
        let message = alloc::format!("plugin {plugin}: {}: {reason}", method.name());
        Self { fault, message }
    }
}
