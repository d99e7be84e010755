//! A packet's view of its flow (`conntrack`).

use swarm_abi::conntrack::port_reuse::Rank;
use swarm_abi::conntrack::table::Way;
use swarm_abi::flow::FlowEntry;

/// Keys and translations under construction, and the results of the last lookup.
#[repr(C)]
pub struct Scratch {
    /// The place of the flow in `this`. Every lookup writes it, and so does the flow's creation.
    pub found: Found,
    /// Whether the packet opens a new connection with the 5-tuple of one that was closing. Every
    /// lookup writes this and the next three.
    pub is_reopened: bool,
    /// Whether the packet could go to another backend without harm: it is a datagram, or a SYN that
    /// its backend has not accepted.
    pub may_move: bool,
    /// Whether the packet is a retransmitted SYN to which no reply was seen.
    pub is_unanswered: bool,
    /// Whether it is a SYN that may begin a connection although its flow is not closed.
    pub may_be_new: bool,
    /// The direction of the current packet. Every lookup writes its key, and a successful one or
    /// [`Self::begin`] its value.
    pub this: FlowEntry,
    /// Any other direction or flow. Any function of `conntrack` may overwrite it.
    pub other: FlowEntry,
    /// The place of the flow with the key in `other`.
    pub rival: Found,

    /// The pool of the new flow's SNAT port. Valid only while the flow is created.
    pub pool: Pool,
    /// The best source port that the search has found, its rank, and the flow that has it. They are
    /// valid as long as the pool.
    pub best_port_be: u16,
    pub best_rank: Rank,
    pub best_rival: Found,
    /// The two sets of the key for which a slot was claimed last.
    pub claimed_sets: [u32; 2],
}

/// The place of a flow, as it was when the flow was looked up or created.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Found {
    /// [`Way::FREE`] if there is no flow.
    pub way: Way,
    pub slot: u32,
    /// [`swarm_abi::maps::Flow::serial`].
    pub serial: u16,
}

/// A pool of the ports that translated flows with the node's address get.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// For tasks that complete their connections.
    Normal,
    /// For tasks with more than `half_open_limit` connections that are not established. A server
    /// keeps such a connection for up to a minute, and accepts the next one from its port late. So
    /// these tasks only delay each other.
    HalfOpen,
}
