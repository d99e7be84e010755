//! The agent's changes to Linux networking outside eBPF: namespaces, virtual Ethernet pairs,
//! addresses, routes, sysctls, and the DNS resolver of every task.
//!
//! This crate makes no decisions, such as which task gets which address. It never forks, never
//! calls a shell tool, and never enters a namespace on a tokio worker thread.
//!
//! "The host" means the network namespace of the calling thread. An agent that was started inside a
//! namespace therefore works like one on its own host.

pub mod decap;
pub mod dns;
mod error;
pub mod host_pair;
mod ifname;
pub mod multicast;
pub mod neighbours;
pub mod netlink;
pub mod netns;
pub mod probe_bursts;
pub mod probe_namespace;
mod probe_pings;
pub mod sandbox;
pub mod sysctl;
pub mod vxlan;

pub use error::NetError;
pub use netlink::Netlink;
pub use netlink::link::Mac;
pub use netlink::monitor::NetlinkMonitor;
pub use netns::{Netns, NetnsDir};
pub use sandbox::{AppliedSandbox, Attachment, Sandboxes, TaskSandbox};
