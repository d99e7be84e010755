//! What the slow path has done with the current packet, from which `flow_cache` makes an entry.
//!
//! The functions are not inlined, so that the verifier need not follow their branches further.

use swarm_abi::maps::ServiceStatsKey;

use crate::scratch::{self, Slot};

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

/// The notes of one packet.
pub struct Notes {
    pub egress: Egress,
    /// It goes from task to task, or to the backend that another node has named, and no check
    /// depends on more than its addresses and ports.
    pub is_untracked: bool,
    /// With [`Egress::Task`]: the host's end of the veth.
    pub ifindex: u32,
    /// The backend that it was counted for; service 0 if none.
    pub backend: ServiceStatsKey,
}

/// The notes of this CPU.
#[inline(always)]
pub fn get() -> Option<&'static mut Notes> {
    scratch::get(Slot::FlowNotes)
}

impl Notes {
    /// Begins the notes of a packet.
    #[inline(always)]
    pub fn clear(&mut self) {
        self.egress = Egress::Other;
        self.is_untracked = false;
        self.backend.service = 0;
    }
}

/// Notes where the packet has gone. `ifindex`: see [`Notes::ifindex`].
#[inline(never)]
pub fn egress(egress: Egress, ifindex: u32) {
    if let Some(notes) = get() {
        (notes.egress, notes.ifindex) = (egress, ifindex);
    }
}

/// Sets [`Notes::is_untracked`].
#[inline(never)]
pub fn untracked() {
    if let Some(notes) = get() {
        notes.is_untracked = true;
    }
}

/// Sets [`Notes::backend`].
#[inline(never)]
pub fn counted(backend: ServiceStatsKey) {
    if let Some(notes) = get() {
        notes.backend = backend;
    }
}
