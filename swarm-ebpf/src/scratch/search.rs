//! The state of the search for a backend that takes a new flow (`lb`).

use swarm_abi::maps::EjectionKey;

use super::Side;

/// What has happened to a SYN before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Nothing.
    New,
    /// It has a backend already, which is asked first.
    Chosen,
    /// It is a retransmission, and its backend has not replied.
    Unanswered,
}

/// What the backend's node is asked, see [`swarm_abi::mac::HandoffStep`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    Nothing,
    Offer,
    Check,
}

/// A search. A packet's is in its context, and a socket program has its own on the stack.
#[repr(C)]
pub struct Search {
    pub origin: Origin,
    pub ask: Ask,
    /// How many backends the SYN has left.
    pub hops: u8,
    /// Whether the backend gets the SYN without being asked, because no other would take it.
    pub is_last: bool,
    /// The backend that has not replied to this SYN, or 0.
    pub left_be: u32,
    pub key: EjectionKey,
    pub backend_count: u32,
    pub hash: u32,
    pub side: Side,
    /// The clock, in nanoseconds.
    pub now_ns: u64,
    /// The network and the IPv4 address of the backend that is asked next.
    pub vni: u32,
    pub backend_be: u32,
    /// Its [`Rank`](swarm_abi::ejection::Rank).
    pub rank: u32,
    /// Whether a retransmission stays with its backend until that is ejected. Affinity should
    /// outlive a lost packet. With DSR the backend's reply may have been lost instead, and the
    /// client would acknowledge its next one to another backend.
    pub is_sticky: bool,
    /// Whether the task gets the SYN in another IP family if it listens only there.
    pub may_translate: bool,
    /// See [`swarm_abi::maps::HAS_FALLBACK`].
    pub has_fallback: bool,
    /// Whether `ejections` may have marks for the key.
    pub has_marks: bool,
}
