//! Entries of the flow table, and of the per-client quotas.

use crate::addr::Addr;
#[cfg(doc)]
use crate::maps::{INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, MASQUERADE_VNI};

/// `flows` value: the record of a flow. [`crate::conntrack::table`] says how it is found.
///
/// The first cache line is all that a forwarded packet needs.
#[repr(C, align(8))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Flow {
    /// [`FlowKey::vni`] of the initiator's packets. The next five fields are theirs too.
    pub vni: u32,
    /// Source address.
    pub src: Addr,
    /// Destination address.
    pub dst: Addr,
    /// Source port, network byte order.
    pub sport_be: u16,
    /// Destination port, network byte order.
    pub dport_be: u16,
    /// IP protocol; 0 in an unused record.
    pub proto: u8,
    /// See [`FlowValue::state`].
    pub state: u8,
    /// The number of its [`Kind`](crate::conntrack::table::Kind).
    pub kind: u8,
    /// [`Self::TRANSLATED`], [`Self::ESTABLISHED`], [`Self::CHALLENGED`].
    pub flags: u8,
    /// TCP: the initiator's last acknowledgement. With [`FLOW_DSR`]: its last sequence number.
    pub acked: u32,
    /// TCP: the last acknowledgement in a reply; before the first one, the number of the SYN. Other
    /// protocols: the time of the request that got the first reply, on the clock of `seen_s`.
    pub reply_acked: u32,
    /// When a packet last matched, seconds of the monotonic clock.
    pub seen_s: u32,
    /// See [`FlowValue::mac`]: the backend's IPv4 address, network byte order, or 0.
    pub backend_be: u32,
    /// Changes whenever the slot gets another flow or translation, so that caches notice.
    pub serial: u16,
    /// A forwarded flow's source port between nodes, network byte order.
    pub outer_sport_be: u16,
    /// What the initiator's packets become.
    pub to: Translation,
    /// The position of its reply key's way: eight times the set, plus that in the set.
    pub reply_way: u32,
    /// Of a forwarded flow: see [`Self::checked`]. Of others: since when it has waited for a first
    /// reply, on the clock of `seen_s`.
    pub stamp: u32,
}

impl Flow {
    /// [`Self::flags`]: it has a translation and a reply key.
    pub const TRANSLATED: u8 = 1;
    /// [`Self::flags`]: no new flow can evict it.
    pub const ESTABLISHED: u8 = 2;
    /// [`Self::flags`]: a RST has closed it that may be spoofed. The receiver's challenge ACK
    /// establishes it again.
    pub const CHALLENGED: u8 = 4;
}

/// [`Flow::to`]. The fields are those of [`FlowValue`].
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Translation {
    /// The network afterwards.
    pub vni: u32,
    /// New source address.
    pub src: Addr,
    /// New destination address.
    pub dst: Addr,
    /// New source port, network byte order.
    pub sport_be: u16,
    /// New destination port, network byte order.
    pub dport_be: u16,
    /// The ingress node, on the backend node.
    pub node: Addr,
}

/// The 5-tuple of a packet as the program meets it, before translation.
///
/// A flow has one for each direction ([`crate::flow::FlowEntry::reversed`]). ICMP echo stores the
/// identifier in both ports. Up to release 0.4.0 this and [`FlowValue`] were the entries of six hash
/// maps, and upgrades read them.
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

/// What a packet with a [`FlowKey`] becomes.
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
    /// Published port: the underlay address of the ingress node, on the backend node. [`Addr::NONE`]
    /// if replies go straight to the client.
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
    /// `FLOW_CONTINUED`, `FLOW_SYN_DATA`, `FLOW_RESUMED`.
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
/// [`FlowValue::state`]: the initiator has sent a packet after a reply, or the backend node has
/// answered a probe for its connection.
pub const FLOW_CONTINUED: u8 = 32;
/// [`FlowValue::state`]: its SYN had data (TCP Fast Open), which the backend may have read.
pub const FLOW_SYN_DATA: u8 = 64;
/// [`FlowValue::state`]: its first reply was from the middle of a connection, which began without
/// this flow.
pub const FLOW_RESUMED: u8 = 128;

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
    /// The number of a [`Kind`](crate::conntrack::table::Kind), or [`Self::HALF_OPEN`].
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
