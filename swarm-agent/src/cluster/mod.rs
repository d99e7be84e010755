//! What runs only while this host is a node of a swarm: membership, certificates, the session with
//! the managers, WireGuard tunnels, and on managers the manager's process.

pub(crate) mod address_change;
pub(crate) mod agent_calls;
pub(crate) mod attachments;
pub(crate) mod certificates;
pub(crate) mod cleanup;
pub(crate) mod context;
mod leader_stream;
pub(crate) mod log_publisher;
mod log_sources;
pub(crate) mod manager_process;
pub(crate) mod membership;
pub(crate) mod node;
pub(crate) mod node_key;
pub(crate) mod old_release;
pub(crate) mod wireguard;
