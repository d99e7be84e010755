//! Connection tracking (conntrack) for translated flows.
//!
//! A flow has two entries, one for each direction. Each entry is the reverse of the other
//! (`FlowEntry::reversed`). A flow that only passes the ingress node has one (`forwarded`). Each kind of flow has two maps:
//!
//! - The *established* map contains flows that both sides have confirmed. It never evicts an entry.
//!   A program removes a flow when it closes; the agent removes flows that have been idle for a
//!   day.
//! - The *unconfirmed* map contains all other flows: connections before their third packet, single
//!   requests with their replies, and closed connections whose last packets may be retransmitted.
//!   It evicts the least recently used entry, so a flood of new flows can only displace other new
//!   flows, never an established connection.
//!
//! When the established map is full, further flows remain in the unconfirmed map.
//!
//! - `table`, `ct_scratch`: the maps of each kind of flow, and the memory in which entries are
//!   built;
//! - `lookup`, `create`, `confirm`, `unconfirmed`: the life of an entry;
//! - `snat_ports`, `snat_preferred`, `collision`: its source port;
//! - `tcp_seq`, `quota`: protection against spoofed segments and greedy clients;
//! - `rewrite`, `related`, `fragments`: the translation of packets.

mod collision;
mod confirm;
mod create;
mod ct_scratch;
pub mod forwarded;
pub mod fragments;
mod lookup;
mod quota;
pub mod related;
pub mod rewrite;
pub mod snat_ports;
pub mod snat_preferred;
mod table;
mod tcp_seq;
pub mod unconfirmed;

pub use self::collision::has_host_socket;
pub use self::create::{create, set_ingress_node};
pub use self::ct_scratch::{Scratch, scratch};
pub use self::lookup::{
    find, find_opening, find_unconfirmed_of_reply, is_replied, lookup_forward, lookup_reply,
};
pub use self::table::{Kind, Nat, Port, Vip};

use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;

const NANOSECONDS: u64 = 1_000_000_000;

/// Seconds of the monotonic clock.
#[inline(always)]
pub fn now_s() -> u32 {
    // SAFETY: no arguments.
    (unsafe { bpf_ktime_get_coarse_ns() } / NANOSECONDS) as u32
}
