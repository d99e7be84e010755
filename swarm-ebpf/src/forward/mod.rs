//! Sends a packet on, once its destination is known.
//!
//! - `deliver`: to an endpoint of this node, or to the outside;
//! - `host_route`: between the host and a standalone container, untranslated;
//! - `encap`: in VXLAN to another node;
//! - `path_mtu`, `fragment`: packets that do not fit;
//! - `flow_notes`: how a packet has arrived and what was done with it, for the flow cache.

pub mod deliver;
pub mod encap;

pub mod flow_notes;
pub mod fragment;
pub mod host_route;

pub mod path_mtu;
