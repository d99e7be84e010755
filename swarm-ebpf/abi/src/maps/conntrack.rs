//! Entries of the conntrack maps, and of the per-client quotas.

use crate::addr::Addr;
#[cfg(doc)]
use crate::maps::{INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, MASQUERADE_VNI};

/// Key of a flow: the 5-tuple of a packet as the program meets it, before translation.
///
/// A flow has two entries, one per direction, and each is the reverse of the other
/// ([`crate::flow::FlowEntry::reversed`]), except a [forwarded](crate::conntrack::forwarded) one.
/// ICMP echo stores the identifier in both ports.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct FlowKey {
    /// Network the packet is in, or a reserved number: [`INGRESS_FORWARD_VNI`] for a client's
    /// packet to a published port, [`INGRESS_RETURN_VNI`] for its reply from another node,
    /// [`MASQUERADE_VNI`] for the outside half of a masqueraded flow.
    pub vni: u32,
    /// Source address.
    pub src: Addr,
    /// Destination address.
    pub dst: Addr,
    /// Source port, network byte order.
    pub sport_be: u16,
    /// Destination port, network byte order.
    pub dport_be: u16,
    /// IP protocol.
    pub proto: u8,
    /// [`FLOW_FORWARD`] or [`FLOW_REPLY`].
    pub direction: u8,
    /// Zero.
    pub pad: u16,
}

/// [`FlowKey::direction`]: as the flow's initiator sends.
pub const FLOW_FORWARD: u8 = 0;
/// [`FlowKey::direction`]: as the other side replies.
pub const FLOW_REPLY: u8 = 1;

/// Value of a flow: what a packet that matches the key becomes.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct FlowValue {
    /// Network the packet is in afterwards, or a reserved number as in the key.
    pub vni: u32,
    /// New source address.
    pub src: Addr,
    /// New destination address.
    pub dst: Addr,
    /// New source port, network byte order.
    pub sport_be: u16,
    /// New destination port, network byte order.
    pub dport_be: u16,
    /// Published port, underlay address of the other node: of the ingress node on the backend node,
    /// and the reverse. [`Addr::NONE`]: they are the same.
    pub node: Addr,
    /// TCP: the last acknowledgement in a packet of this direction. It is the sequence number with
    /// which the other direction continues. With `FLOW_DSR`: the last sequence number of this
    /// direction.
    pub acked: u32,
    /// When a packet last matched, seconds of the monotonic clock.
    pub seen_s: u32,
    /// Published port: MAC address of the backend, if it is on another node or the client is a task
    /// of this one.
    pub mac: [u8; 6],
    /// `FLOW_REPLIED`, `FLOW_FIN_FORWARD`, `FLOW_FIN_REPLY`, `FLOW_RST`, `FLOW_DSR`,
    /// `FLOW_CONTINUED`.
    pub state: u8,
    /// Zero.
    pub pad: u8,
}

/// [`FlowValue::state`]: the initiator has sent FIN.
pub const FLOW_FIN_FORWARD: u8 = 1;
/// [`FlowValue::state`]: the other side has sent FIN.
pub const FLOW_FIN_REPLY: u8 = 2;
/// [`FlowValue::state`]: either side has sent RST.
pub const FLOW_RST: u8 = 4;
/// [`FlowValue::state`]: the other side has replied.
pub const FLOW_REPLIED: u8 = 8;
/// [`FlowValue::state`]: the replies do not pass this node.
pub const FLOW_DSR: u8 = 16;
/// [`FlowValue::state`] of a forwarded flow: the client has sent a packet after a reply, or the
/// backend node has answered a probe for its connection.
pub const FLOW_CONTINUED: u8 = 32;

/// `host_flows` key: what a socket of the node itself is really connected to.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct HostFlowKey {
    /// Socket cookie.
    pub cookie: u64,
    /// Address of the backend.
    pub addr: Addr,
    /// Port of the backend, network byte order.
    pub port_be: u16,
    /// IP protocol.
    pub proto: u8,
    /// Zero.
    pub pad: [u8; 5],
}

/// `host_flows` value: the destination that the process has passed.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct HostFlowValue {
    /// Address the process connected to.
    pub addr: Addr,
    /// Port the process connected to, network byte order.
    pub port_be: u16,
    /// Zero.
    pub pad: u16,
}

/// `shares` key: a client of flows.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct QuotaKey {
    /// Index of the map of established flows in [`names::ESTABLISHED`](super::names::ESTABLISHED),
    /// or [`Self::HALF_OPEN`].
    pub kind: u32,
    /// [`FlowKey::vni`].
    pub vni: u32,
    /// The client's address. [`Addr::NONE`]: all off-path senders who send datagrams.
    pub addr: Addr,
}

impl QuotaKey {
    /// [`Self::kind`] of connections to the outside that are not established yet.
    pub const HALF_OPEN: u32 = 3;

    /// How many flows this client may have, if `one` is the quota of a single one.
    #[inline(always)]
    pub const fn limit(&self, one: u32) -> u32 {
        const MANY: u32 = 4;
        if self.addr.is_none() {
            one.saturating_mul(MANY)
        } else {
            one
        }
    }
}

/// `shares` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct QuotaUsage {
    /// Flows of this kind that the client has.
    pub flows: u32,
}
