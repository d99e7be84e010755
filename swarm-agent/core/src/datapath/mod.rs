//! Computes the desired content of a node's kernel maps, and the names that its tasks can resolve,
//! from the node's assignments and its interfaces.

mod balancing;
mod bypassed;
mod desired;
mod diff;
mod edges;
mod ejections;
mod endpoint;
mod endpoint_plan;
mod facts;
mod grant;
mod maglev;
mod maintenance;
mod names;
mod numbers;
pub(crate) mod party;
mod plan;
mod policy;
mod socket_lb;
pub mod standalone;
mod standalone_plan;
mod view;

pub use bypassed::{HostRules, RoutingRule, RuleInput};
pub use desired::DesiredMaps;
pub use diff::{MapDelta, diff};
pub use edges::{EdgeReader, EdgeReading, IdleEdges, LastUses, edge_quotas};
pub use ejections::ejected_tasks;
pub use endpoint::{
    EndpointSpec, InterfaceSpec, NetworkMode, container_mtu, host_interface, link_local,
};
pub use facts::{Held, HostNetwork, LocalFacts, LocalInterface, Nic, Owner, StandaloneSettings};
pub use grant::{GATEWAY_PREFIX, Grant, PluginLink, StaticRoute};
pub use maglev::maglev;
pub use maintenance::{MaintenanceJob, MaintenanceSchedule};
pub use names::{NameChanges, NetworkNames, TaskNames, names, standalone_names};
pub use plan::{Planner, plan};
pub use policy::{
    Answers, DomainRules, Expired, Grants, Lookup, MAX_ANSWERS, OpenServers, Policies,
    RefusedLookups, Renewals, Resolved, target_address,
};
pub use socket_lb::{SocketPhase, delays_drain, has_lost_backend};
