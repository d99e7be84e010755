//! Entries of the maps for the traffic matrix.
//!
//! A *party* is a service, a standalone container, a node or the outside. An *edge* is the traffic
//! from the party that opens connections to one port of another. The numbers of parties are local to
//! a node.

use crate::hdr::ipproto;

/// An address that no party has.
pub const PARTY_UNKNOWN: u32 = 0;
/// What is neither a container nor a node.
pub const PARTY_OUTSIDE: u32 = 1;
/// The destination of multicast and broadcast.
pub const PARTY_MULTICAST: u32 = 2;
/// The lowest number of a service or a standalone container. All are below [`PARTY_NODE`].
pub const FIRST_PARTY: u32 = 16;
/// The bit that the number of every node has.
pub const PARTY_NODE: u32 = 1 << 31;

/// Whether a party is a node.
#[inline(always)]
pub const fn is_node_party(party: u32) -> bool {
    party & PARTY_NODE != 0
}

/// Whether a party is a service or a standalone container.
#[inline(always)]
pub const fn is_container_party(party: u32) -> bool {
    party >= FIRST_PARTY && !is_node_party(party)
}

/// [`EdgeKey::proto`] of the other ports: every protocol but TCP, UDP and ICMP.
pub const OTHER_PROTOCOLS: u8 = 255;

/// `edges` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EdgeKey {
    /// The client's party.
    pub source: u32,
    /// The server's party.
    pub destination: u32,
    /// The port as the server sees it, network byte order; 0 for a protocol without ports.
    pub port_be: u16,
    /// IP protocol; that of ICMP for IPv4 stands for both.
    pub proto: u8,
    /// 1 for the sum of the ports that exceed the [`EdgeLimits`].
    pub is_other_ports: u8,
}

impl EdgeKey {
    /// The edge that counts for this one if it exceeds the limits.
    #[inline(always)]
    #[must_use]
    pub const fn other_ports(self) -> Self {
        let proto = match self.proto {
            ipproto::TCP | ipproto::UDP | ipproto::ICMP => self.proto,
            _ => OTHER_PROTOCOLS,
        };
        Self {
            port_be: 0,
            proto,
            is_other_ports: 1,
            ..self
        }
    }

    /// The quotas that it counts against, in the order of [`EdgeLimits`].
    #[inline(always)]
    pub const fn quotas(&self) -> [EdgeQuotaKey; 3] {
        const ALL: u32 = EdgeQuotaKey::ALL;
        [
            EdgeQuotaKey::new(self.source, self.destination),
            EdgeQuotaKey::new(self.source, ALL),
            EdgeQuotaKey::new(ALL, ALL),
        ]
    }
}

/// The upper bounds of the buckets for round-trip times, in microseconds.
pub const RTT_BOUNDS_US: [u32; 15] = [
    25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000,
];
/// One bucket for each bound, and one for longer times.
pub const RTT_BUCKETS: usize = RTT_BOUNDS_US.len() + 1;

/// The index of the first bucket whose bound is not below a time.
#[inline(always)]
pub fn rtt_bucket(rtt_us: u32) -> usize {
    // Without branches, each of which the verifier would follow.
    let exceeds = |bound: &u32| u64::from(*bound).wrapping_sub(rtt_us.into()) >> 63;
    (RTT_BOUNDS_US.iter().map(exceeds).sum::<u64>() & 0xf) as usize
}

const _: () = assert!(RTT_BUCKETS == 0xf + 1);

/// `edges` value, per CPU.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EdgeCounts {
    /// TCP connections that the server has accepted, and new flows of other protocols.
    pub connections: u64,
    /// Payload from the client.
    pub sent_bytes: u64,
    /// Payload from the server.
    pub received_bytes: u64,
    /// TCP resets of either side, and ICMP errors that end a flow.
    pub resets: u64,
    /// TCP segments that a socket of this node has retransmitted.
    pub retransmissions: u64,
    /// Sum of the samples in `rtt`, in microseconds.
    pub rtt_sum_us: u64,
    /// Samples of the round-trip time, by [`rtt_bucket`]. They wrap around.
    pub rtt: [u32; RTT_BUCKETS],
}

impl EdgeCounts {
    /// Nothing was counted.
    pub const ZERO: Self = Self {
        connections: 0,
        sent_bytes: 0,
        received_bytes: 0,
        resets: 0,
        retransmissions: 0,
        rtt_sum_us: 0,
        rtt: [0; RTT_BUCKETS],
    };

    /// The sum of two counts.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        self.combine(other, u64::wrapping_add, u32::wrapping_add)
    }

    /// What was counted after an earlier reading of the same entry.
    #[must_use]
    pub fn since(self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub, u32::wrapping_sub)
    }

    fn combine(self, other: &Self, wide: fn(u64, u64) -> u64, narrow: fn(u32, u32) -> u32) -> Self {
        Self {
            connections: wide(self.connections, other.connections),
            sent_bytes: wide(self.sent_bytes, other.sent_bytes),
            received_bytes: wide(self.received_bytes, other.received_bytes),
            resets: wide(self.resets, other.resets),
            retransmissions: wide(self.retransmissions, other.retransmissions),
            rtt_sum_us: wide(self.rtt_sum_us, other.rtt_sum_us),
            rtt: core::array::from_fn(|at| narrow(self.rtt[at], other.rtt[at])),
        }
    }
}

/// `edge_drops` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EdgeDropKey {
    /// A key of `edges`.
    pub edge: EdgeKey,
    /// [`crate::verdict::DropReason`] as number.
    pub reason: u32,
}

/// `edge_drops` value, per CPU.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EdgeDrops {
    /// Packets of either direction.
    pub packets: u64,
}

/// `edge_quotas` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EdgeQuotaKey {
    /// A party, or [`Self::ALL`].
    pub source: u32,
    /// The same.
    pub destination: u32,
}

impl EdgeQuotaKey {
    /// In place of a party: every party. None has this number.
    pub const ALL: u32 = FIRST_PARTY - 1;

    #[inline(always)]
    const fn new(source: u32, destination: u32) -> Self {
        Self {
            source,
            destination,
        }
    }
}

/// `edge_quotas` value. The programs add to it, and the agent corrects it when it removes edges.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EdgeQuota {
    /// Entries of `edges`.
    pub edges: u32,
}

/// No further edge of a kind is made once its pair of parties, its source or the node has so many of
/// any kind. So a port scan leaves room for the ports that reply, also those of the scanner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EdgeLimits(pub [u32; 3]);

impl EdgeLimits {
    /// For a port from which no reply but a reset has come.
    pub const UNANSWERED: Self = Self([64, 1_024, 8_192]);
    /// For [`EdgeKey::other_ports`].
    pub const OTHER_PORTS: Self = Self([u32::MAX, 2_048, 12_288]);
    /// For a port that has replied.
    pub const ANSWERED: Self = Self([512, 4_096, u32::MAX]);
}

/// `edge_flows` value: a flow of a protocol other than TCP, or the fragments of a packet. The key
/// is a hash of both ends.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EdgeFlow {
    /// The hash of the client's end.
    pub client: u32,
    /// When its last packet was seen, seconds of the monotonic clock.
    pub seen_s: u32,
    /// The ports of the first packet or the first fragment, network byte order.
    pub sport_be: u16,
    /// See [`Self::sport_be`].
    pub dport_be: u16,
    /// The party that has received the first packet. [`Self::client`] may be a guess by the ports.
    pub responder: u32,
}

/// `retransmits` value, which a socket gets with its first retransmission.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Retransmits {
    /// How many of the socket's retransmissions are counted.
    pub counted: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_the_first_bucket_whose_bound_it_does_not_exceed() {
        for (index, bound) in RTT_BOUNDS_US.into_iter().enumerate() {
            assert_eq!([bound, bound + 1].map(rtt_bucket), [index, index + 1]);
        }
        assert_eq!([0, u32::MAX].map(rtt_bucket), [0, RTT_BUCKETS - 1]);
    }

    #[test]
    fn the_difference_of_two_readings_is_right_when_a_bucket_wraps_around() {
        let counts = |connections, samples| EdgeCounts {
            connections,
            rtt: [samples; RTT_BUCKETS],
            ..EdgeCounts::ZERO
        };
        let (earlier, added) = (counts(7, u32::MAX - 1), counts(2, 5));
        assert_eq!(earlier.plus(&added).since(&earlier), added);
    }
}
