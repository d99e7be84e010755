//! Computes the desired content of a node's kernel maps, and the names that its tasks can resolve,
//! from the node's assignments and its interfaces.

mod balancing;
mod diff;
mod endpoint;
mod maglev;
mod maintenance;
mod names;
mod numbers;
mod plan;
mod published;
mod socket_lb;
pub mod standalone;
mod standalone_plan;

pub use diff::{MapDelta, diff};
pub use endpoint::{
    EndpointSpec, InterfaceSpec, NetworkMode, StandaloneSettings, container_mtu, host_interface,
};
pub use maglev::maglev;
pub use maintenance::{MaintenanceJob, MaintenanceSchedule};
pub use names::{NetworkNames, TaskNames, names, standalone_names};
pub use numbers::numbers;
pub use plan::{DesiredMaps, HostNetwork, LocalFacts, LocalInterface, Nic, Owner, plan};
pub use socket_lb::{SocketPhase, delays_drain, has_lost_backend};
