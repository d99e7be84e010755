//! Connection tracking (conntrack) for translated and forwarded flows.
//!
//! A flow is one record in the flow table (`swarm_abi::conntrack::table`), in one of two conditions:
//!
//! - An *established* flow was confirmed by both sides, and is never evicted. A program ends that
//!   when the flow closes; the agent removes flows that have been idle for a day.
//! - An *unconfirmed* flow is any other: a connection before its third packet, a single request
//!   with its reply, or a closed connection whose last packets may be retransmitted. A new flow
//!   evicts a closed one, or else the least recently used, so a flood displaces only new flows.
//!
//! A translated connection is either established or refused, and the latter only in a full table.
//!
//! - `table`, `record`: ways and records; `ct_scratch`: a packet's view of its flow;
//! - `lookup`, `track`, `create`, `establish`: the life of a flow; `quota`: one client's count;
//! - `snat_ports`, `snat_preferred`, `port_search`, `collision`: its source port;
//! - `rewrite`, `related`, `fragments`: the translation of packets.

mod collision;
mod create;
mod ct_scratch;
mod establish;
pub mod fragments;
mod lookup;
mod port_search;
mod quota;
mod record;
pub mod related;
pub mod rewrite;
pub mod snat_ports;
pub mod snat_preferred;
pub mod table;
pub mod track;

pub use swarm_abi::conntrack::table::Kind;

pub use self::collision::{forget, has_host_socket, remove};
pub use self::create::{create, create_forwarded, set_ingress_node};
pub use self::ct_scratch::{Scratch, found};
#[cfg(target_arch = "bpf")]
pub use self::lookup::locate_returned;
pub use self::lookup::{
    find, find_opening, find_unconfirmed_of_reply, has_waited_for_reply, locate, lookup_forward,
    lookup_reply, lookup_returned, track_found,
};
