//! Per-packet address translation: what each kind of flow does with its packets.
//!
//! - `vip`: load balancing for VIPs;
//! - `mesh`: the routing mesh for published ports;
//! - `masquerade`: SNAT to the outside;
//! - `host_access`: from a task to its own node;
//! - `related_dispatch`: ICMP errors and later fragments of any of these.

mod host_access;
pub mod masquerade;
pub mod mesh;
pub mod related_dispatch;
pub mod vip;
