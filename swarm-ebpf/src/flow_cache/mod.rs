//! The per-CPU flow cache of the tc programs: for one direction of a flow, what the slow path has
//! done with its last packet. The next ones get the same translation and the same headers, without
//! the lookups in the agent's maps and in the routing table.
//!
//! | what can change | how a packet notices |
//! |---|---|
//! | the agent's maps, and with them every access check | the generation in the entry's stamp |
//! | routes | the clock in the stamp, after 32 kernel ticks at most |
//! | the flow's conntrack entry | it is looked up for each packet, compared and updated |
//! | length, TTL, offloaded checksum | they are checked for each packet |
//!
//! A packet that fails any of these takes the slow path, which decides what becomes of it. So do
//! SYNs, fragments, ICMP, flows that are translated for a VIP, to the other IP family or encrypted
//! (WireGuard or IPsec), and all packets while tracing is on.
//!
//! - `entry`: the map; `find`, `send`: the fast path; `learn`: makes entries.

mod entry;
mod find;
mod learn;
mod send;

use aya_ebpf::bindings::tcx_action_base::TCX_REDIRECT;
use swarm_abi::verdict::{DropReason, Program};

pub use self::learn::learn;
use crate::observe::counters;
use crate::packet::Packet;

/// Sends and counts a packet of a cached flow, and returns the action for the kernel. `None`: the
/// packet is unchanged, and takes the slow path.
#[inline(always)]
pub fn forward(packet: Packet, program: Program) -> Option<i32> {
    let index = find::find(packet, program)?;
    match send::send(packet, program == Program::TaskIngress, index) {
        Ok(true) => Some(TCX_REDIRECT),
        Ok(false) => None,
        Err(_) => {
            let broken = Err(DropReason::Rewrite);
            Some(counters::finish(packet, program, packet.len(), broken))
        }
    }
}
