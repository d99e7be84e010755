//! What the data path needs from the host: kernel features, NIC drivers and offloads, route
//! lookups, room in the neighbour table, and source ports for SNAT.

pub(crate) mod ethtool;
pub(crate) mod feature_probe;
pub(crate) mod fib_lookup;
mod kernel_version;
pub(crate) mod link_state;
pub(crate) mod lro;
pub(crate) mod neighbours;
pub(crate) mod offloads;
pub(crate) mod requirements;
pub(crate) mod snat_ports;
pub(crate) mod xdp;
