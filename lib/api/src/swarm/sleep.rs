//! The state of a service that sleeps while it is idle. Docker has no such field.

use swarm_derive::docker;
use swarm_model::types;

/// The path of our own that wakes a service.
pub fn wake_path(id: &str) -> String {
    format!("/swarm.v1/services/{id}/wake")
}

/// The state of a service with the label `swarm.sleep.after`.
#[docker(omitempty, output_only, types::SleepStatus)]
pub struct SleepStatus {
    /// `awake`, `draining`, `checking`, `asleep`, `waking` or `failed`.
    #[core(phase)]
    pub state: String,
    /// When that state began.
    pub since: String,
    /// When it was last woken.
    pub woken_at: Option<String>,
    /// The cause of the last wake.
    pub woken_by: String,
}
