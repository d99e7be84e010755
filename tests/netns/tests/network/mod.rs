//! The data path with real traffic: overlay, published ports, egress, and the hosts' own networks.

pub(crate) mod bans;
mod closed_ports;
pub(crate) mod egress;
pub(crate) mod encryption;
pub(crate) mod failover;
mod flow_table;
mod gateways;
pub(crate) mod host;
mod ingress_address;
pub(crate) mod ipv6;
pub(crate) mod isolation;
pub(crate) mod many_connections;
mod moved_connections;
pub(crate) mod multicast;
pub(crate) mod offloads;
pub(crate) mod overlay;
mod plugins;
pub(crate) mod policy;
pub(crate) mod public_nodes;
pub(crate) mod published_ports;
pub(crate) mod routing_mesh;
pub(crate) mod socket_lb;
pub(crate) mod underlay;
