//! Per-packet address translation: what each kind of flow does with its packets.
//!
//! - `vip`: load balancing for VIPs;
//! - `mesh`: the routing mesh for published ports;
//! - `masquerade`: SNAT to the outside; `unknown_connection`: its segments without a flow;
//! - `host_access`: from a task to its own node;
//! - `handoff`, `moved`: SYNs that a backend does not take, and their flows to the next one;
//! - `wake`: the first packet for a service that sleeps;
//! - `related_dispatch`: ICMP errors and later fragments of any of these.

pub mod handoff;
mod host_access;
pub mod masquerade;
pub mod mesh;
pub mod moved;
pub mod related_dispatch;
mod unknown_connection;
pub mod vip;
mod wake;
