//! How the current packet has arrived and what the slow path has done with it, from which
//! `flow_cache` makes an entry.

use swarm_abi::Addr;
use swarm_abi::maps::ServiceStatsKey;

use crate::scratch::{Context, Slot};

/// Where a packet has gone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Egress {
    /// Nowhere that the flow cache can send it to.
    Other,
    /// Into a task of this node.
    Task,
    /// Encapsulated, to another node.
    Node,
    /// By the route that was found last.
    Outside,
}

/// The fields of a VXLAN packet's outer headers by which the slow path finds its way.
#[derive(Clone, Copy)]
pub struct Outer {
    pub vni: u32,
    /// The first two words of the inner Ethernet header. The routing mesh gives the destination a
    /// meaning.
    pub macs: [u32; 2],
    /// The node that has sent it.
    pub node: Addr,
}

/// The notes of one packet.
#[repr(C)]
pub struct Notes {
    /// Whether it may get the cache entry at `index`.
    pub may_be_learned: bool,
    /// Whether it has arrived with the headers in `outer`.
    pub is_encapsulated: bool,
    pub egress: Egress,
    /// It goes from task to task, or to the backend that another node has named, and no check
    /// depends on more than its addresses and ports.
    pub is_untracked: bool,
    /// The backend that it was counted for; service 0 if none.
    pub backend: ServiceStatsKey,
    pub index: u32,
    /// With [`Egress::Task`]: the host's end of the veth.
    pub ifindex: u32,
    pub outer: Outer,
}

/// The notes of the current packet.
#[inline(always)]
pub fn get(cx: Context) -> &'static mut Notes {
    cx.get(Slot::FlowNotes)
}

/// Begins them.
#[inline(always)]
pub fn clear(cx: Context) {
    let notes = get(cx);
    (notes.may_be_learned, notes.is_encapsulated) = (false, false);
    (notes.egress, notes.is_untracked, notes.backend.service) = (Egress::Other, false, 0);
}

/// Notes where the packet has gone. `ifindex`: see [`Notes::ifindex`].
#[inline(always)]
pub fn egress(cx: Context, egress: Egress, ifindex: u32) {
    (get(cx).egress, get(cx).ifindex) = (egress, ifindex);
}
