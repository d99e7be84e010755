//! The health check of a container, as a user or an image gives it.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

/// How the health of a container is checked. A value that is zero or empty is taken from the image,
/// and if the image has none, Docker's default applies (see [`crate::health_check::HealthPlan`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Healthcheck {
    /// The probe: `CMD` with a command and its arguments, `CMD-SHELL` with a line for the
    /// container's shell, or `NONE` to switch the image's check off.
    pub test: Vec<String>,
    /// Pause between two probes, and before the first one.
    pub interval: Duration,
    /// How long a probe may take.
    pub timeout: Duration,
    /// How many probes in a row must fail before the container is unhealthy. Not negative.
    pub retries: i64,
    /// How long after the container's start failed probes do not count, until the first one has
    /// succeeded.
    pub start_period: Duration,
    /// Pause between probes during the start period.
    pub start_interval: Duration,
}
