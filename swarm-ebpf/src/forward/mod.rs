//! Sends a packet on, once its destination is known.
//!
//! - `deliver`: to an endpoint of this node, or to the outside;
//! - `host_route`: between the host and a standalone container, untranslated;
//! - `encap`: in VXLAN to another node;
//! - `path_mtu`, `fragment`: packets that do not fit;
//! - `endpoint_cache`, `xdp_cache`: the caches of pairs of endpoints, and of the XDP program;
//! - `packet_key`, `flow_notes`: what a packet is and what was done with it, for the flow caches.

pub mod deliver;
pub mod encap;
pub mod endpoint_cache;
pub mod flow_notes;
pub mod fragment;
pub mod host_route;
pub mod packet_key;
pub mod path_mtu;
#[cfg(target_arch = "bpf")]
pub mod xdp_cache;
