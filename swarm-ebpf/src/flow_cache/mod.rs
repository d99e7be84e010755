//! The per-CPU flow cache of the tc programs: for one direction of a flow, what the slow path has
//! done with its last packet. The next ones get the same translation and the same headers, without
//! the lookups in the agent's maps, in the traffic matrix and in the routing table.
//!
//! | what can change | how a packet notices |
//! |---|---|
//! | the agent's maps, and with them every access check | the entry's table stamp, which lasts 4.3 s at most |
//! | routes | its stamp, which lasts 134 ms at most; a TCP segment then looks the route up again |
//! | the flow's record | the entry has its slot and serial number, and each packet updates it |
//! | length, TTL | they are checked for each packet |
//!
//! A packet that fails any of these takes the slow path, which decides what becomes of it. So do
//! SYNs, fragments, ICMP, datagrams that are translated for a VIP, flows that change their IP family
//! or need IPsec, and all packets while tracing is on. Packets that the ingress node forwards need no
//! cache (`nat::mesh::relay`).
//!
//! - `entry`: the map; `send`: the fast path; `learn`: makes entries; `renew`: prolongs them.

mod entry;
mod learn;
mod renew;
mod send;

pub use self::learn::finish;
pub use self::send::forward;
