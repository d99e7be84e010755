//! What a node reports about a service that may sleep. The leader stores only the ports.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::id::ServiceId;

/// The use of a service on one node since that node's last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// The service.
    pub service: ServiceId,
    /// The [`crate::types::SleepStatus::serial`] that the node's kernel had when the node looked.
    pub serial: u64,
    /// Whether there was traffic or an open connection, or the node cannot tell.
    pub is_active: bool,
    /// A client that waits for the service to wake.
    pub client: Option<String>,
    /// The TCP ports on which the node's tasks listen, in the last round before a sleep.
    pub ports: Vec<u16>,
}
