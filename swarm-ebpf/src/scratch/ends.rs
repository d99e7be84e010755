//! The two ends of a packet, for the traffic matrix (`observe::ends`).

use swarm_abi::flow::FiveTuple;
use swarm_abi::maps::EdgeKey;
use swarm_abi::verdict::DropReason;

/// The edge that the packets of one direction of a flow count for.
#[derive(Clone, Copy)]
pub struct Tally {
    pub edge: EdgeKey,
    /// They come from the server.
    pub is_reply: bool,
    /// This node counts them. If not, the other fields mean nothing.
    pub is_counted: bool,
    /// Their socket's round-trip time is sampled.
    pub is_timed: bool,
}

/// The notes of one packet.
pub struct Ends {
    /// If not, the other fields are those of an earlier packet.
    pub is_noted: bool,
    /// The packet as it has arrived, without any encapsulation. For an ICMP error of a task, the
    /// protocol and the ports are those of a reply to the quoted packet.
    pub tuple: FiveTuple,
    /// The party of the sender. `PARTY_OUTSIDE`: only its address is known.
    pub source: u32,
    /// The same for the receiver.
    pub destination: u32,
    /// The host's end of the receiver's veth; 0 unless it is on this node.
    pub receiver: u32,
    /// The network of a packet from another node.
    pub vni: u32,
    /// Bytes after the transport header.
    pub payload: u32,
    /// Why the programs have replied to it themselves.
    pub rejected: Option<DropReason>,
    /// Whether a policy has admitted it as a reply, so that its sender has not begun the flow.
    pub is_policy_reply: bool,
    /// Written by `matrix`, for the flow cache.
    pub tally: Tally,
}
