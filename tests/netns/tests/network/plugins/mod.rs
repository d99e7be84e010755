//! Networks of the swarm with network and IPAM plugins.

mod global;
mod ipam;
