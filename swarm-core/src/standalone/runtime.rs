//! The settings of a standalone container's process that no task has.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// What `docker run` can set beyond a service's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuntimeOptions {
    /// Whether stdin is closed when the first attached client closes it.
    pub stdin_once: bool,
    /// Height and width of its terminal at the start.
    pub console_size: Option<[u16; 2]>,
    /// Its NIS domain name.
    pub domain_name: String,
    /// Its PID namespace.
    pub pid: Namespace,
    /// Its IPC namespace.
    pub ipc: Namespace,
}

/// Which namespace of a kind a container uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Namespace {
    /// One of its own.
    #[default]
    Private,
    /// The host's.
    Host,
    /// Another container's. The agent replaces a name with the identifier when it creates this one.
    Container(String),
}
