//! The agent's decisions about its tasks: the state machine, readiness and graceful
//! stops, and when to report the host's bound ports.

mod accept_queue;
mod endpoint;
mod host_ports;
mod host_shutdown;
mod readiness;
mod socket_drain;
mod strays;
mod task_step;

pub use accept_queue::AcceptQueues;
pub use endpoint::{
    has_resolver, needs_gateway, needs_local_address, task_endpoint, uses_host_network,
};
pub use host_ports::HostPortReporter;
pub use host_shutdown::{ShutdownStep, shutdown_step};
pub use readiness::{OpenPorts, Readiness, ReadinessCheck};
pub use socket_drain::{Pending, SocketDrain, Unfinished};
pub use strays::{Stray, stray};
pub use task_step::{Action, ContainerState, Outcome, adopt, conclude, task_step};
