//! The state of a service that sleeps while it is idle.
//!
//! ```text
//!   Awake ─► Draining ─► Checking ─► Asleep ─► Waking ─► Awake
//!     ▲─────────┴───────────┘                    └─► Failed ─► Awake
//! ```

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Service;
use crate::time::Timestamp;

/// How long clients wait for a service that wakes. Then they get a reset.
pub const WAKE_TIMEOUT: Duration = Duration::from_mins(1);

/// Where a service with [`crate::labels::sleep::AFTER`] stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SleepPhase {
    /// The service runs like any other.
    #[default]
    Awake,
    /// The service seems idle. Nodes stop sending it new connections.
    Draining,
    /// No node sends it new connections. They look for open ones once more.
    Checking,
    /// Its tasks are stopped.
    Asleep,
    /// Its tasks start, and none runs yet.
    Waking,
    /// No task has come to run within [`WAKE_TIMEOUT`].
    Failed,
}

impl SleepPhase {
    /// Whether it gets no new connections, and the first one wakes it.
    pub const fn is_closed(self) -> bool {
        matches!(self, Self::Draining | Self::Checking | Self::Asleep)
    }

    /// Whether a SYN that finds no backend is dropped, so that its client sends it again.
    pub const fn holds_clients(self) -> bool {
        self.is_closed() || matches!(self, Self::Waking)
    }
}

/// The leader's record of a service that may sleep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SleepStatus {
    /// The phase.
    pub phase: SleepPhase,
    /// Counts the changes. Nodes repeat it in their reports.
    pub serial: u64,
    /// The idle time of its label.
    pub after: Duration,
    /// When the phase began.
    pub since: Timestamp,
    /// When it was last woken. Earlier tasks do not count for the restart policy.
    pub woken_at: Option<Timestamp>,
    /// Who has last woken the service: a service, a client's address, or a request.
    pub woken_by: String,
    /// The TCP ports on which its tasks listened before the sleep, until [`WAKE_TIMEOUT`] after the
    /// wake. A new task that has yet to open one does not refuse its clients.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held_ports: Vec<u16>,
}

impl SleepStatus {
    /// The time between two reports of a node about a service that is awake.
    pub fn report_interval(&self) -> Duration {
        (self.after / 10).clamp(Duration::from_secs(1), Duration::from_secs(30))
    }
}

impl Service {
    /// Its phase, if it may sleep.
    pub fn sleep_phase(&self) -> Option<SleepPhase> {
        self.sleep.as_ref().map(|it| it.phase)
    }

    /// Whether it wants no tasks, because it is idle.
    pub fn is_asleep(&self) -> bool {
        self.sleep_phase() == Some(SleepPhase::Asleep)
    }

    /// When it was last woken; 0 if never.
    pub fn woken_at(&self) -> Timestamp {
        (self.sleep.as_ref().and_then(|it| it.woken_at)).unwrap_or_default()
    }
}
