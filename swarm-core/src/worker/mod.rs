//! The agent's decisions about its tasks: the state machine, health checks, readiness and graceful
//! stops, and when to report the host's bound ports.

mod health;
mod host_ports;
mod host_shutdown;
mod readiness;
mod socket_drain;
mod task_step;

pub use health::{
    Health, HealthPlan, HealthStatus, MAX_PROBE_OUTPUT, Probe, probe_output, timeout_output,
};
pub use host_ports::HostPortReporter;
pub use host_shutdown::{ShutdownStep, shutdown_step};
pub use readiness::{OpenPorts, Readiness, ReadinessCheck};
pub use socket_drain::{Pending, SocketDrain, Unfinished};
pub use task_step::{Action, ContainerState, Outcome, adopt, conclude, task_step};
