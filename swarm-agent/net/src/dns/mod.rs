//! The DNS resolver of every task, at 127.0.0.11.
//!
//! ```text
//! task's socket -> server (sockets bound inside the task) -> reply (pure)
//!                                   |                           |
//!                                   +-- unknown name: upstream  +-- names (per task)
//! ```
//!
//! A task's processes query port 53 of that address. The cgroup programs redirect the queries to
//! the port on which the server listens.
//!
//! Queries for the addresses of the swarm's names never leave the host. All other requests are
//! forwarded as raw bytes, less their cookie, so that unknown record types work, too. With egress
//! rules by DNS name, `egress` filters those, and grants the addresses of their replies.

mod client;
mod cookie;
mod egress;
pub mod etc_files;
mod health;
mod names;
mod renewal;
mod reply;
mod server;
mod sockets;
mod upstream;

pub use egress::{EgressPolicy, Found, Granted, found};
pub use names::{NameTable, Names, NetworkNames, SharedNames};
pub use reply::{Decision, Transport, decide, refuse};
pub use server::Resolver;
pub use sockets::{Descriptors, Sockets};
pub use upstream::{Servers, dead_name_servers};

/// Address of the resolver inside a task, as in Docker.
pub const RESOLVER_ADDRESS: std::net::Ipv4Addr = {
    let [a, b, c, d] = swarm_abi::resolver::ADDRESS;
    std::net::Ipv4Addr::new(a, b, c, d)
};
/// Port of DNS servers.
pub const DNS_PORT: u16 = swarm_abi::resolver::QUERY_PORT;
/// Seconds a task may cache a reply, as in Docker.
pub const TTL_SECONDS: u32 = 600;
