//! The steps by which an agent brings a task to its desired state, the health of its container, whether it serves, and when the agent tells of its host's
//! ports.

mod endpoint;
mod health;
mod held_ports;
mod listening;
mod shutdown;
mod stopping;
mod strays;
mod task_step;

pub use endpoint::{has_resolver, needs_local_address, task_endpoint, uses_host_network};
pub use health::{
    Health, HealthPlan, HealthStatus, MAX_PROBE_OUTPUT, Probe, probe_output, timeout_output,
};
pub use held_ports::HeldPortReports;
pub use listening::{Listening, Look, OpenPorts};
pub use shutdown::{ShutdownStep, shutdown_step};
pub use stopping::{Patience, Pending, Unfinished};
pub use strays::{Stray, stray};
pub use task_step::{Action, ContainerState, Outcome, adopt, conclude, task_step};
