//! The 5-tuple of a packet, its hash, and the two directions of a translated flow.
//!
//! The hash selects the backend and the outer source port. All nodes must compute the same value,
//! so the hash has no seed and reads bytes in a fixed order.

use crate::addr::Addr;
use crate::hdr::ipproto;
use crate::maps::{
    FLOW_DSR, FLOW_FORWARD, FLOW_REPLY, FlowKey, FlowValue, INGRESS_FORWARD_VNI, QuotaKey,
};

/// First outer source port; the hash adds 14 bits (RFC 7348 asks for 49152-65535).
const OUTER_PORT_BASE: u16 = 49_152;

/// A packet's addresses and ports. ICMP echo has its identifier in both ports; protocols without
/// ports have 0.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FiveTuple {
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
}

impl FiveTuple {
    /// Hash over everything.
    #[inline(always)]
    pub const fn hash(&self) -> u32 {
        hash_words(
            [low(self.src), high(self.src), low(self.dst), high(self.dst)],
            self.ports_word(),
        )
    }

    /// Hash for published ports: without the destination address, because every node must choose
    /// the same backend for a client whichever node the client's packet reaches.
    #[inline(always)]
    pub const fn hash_published(&self) -> u32 {
        hash_words([low(self.src), high(self.src), 0, 0], self.ports_word())
    }

    /// Hash for services whose flows stay together by client: over the source address alone.
    #[inline(always)]
    pub const fn hash_client(&self) -> u32 {
        hash_words([low(self.src), high(self.src), 0, 0], 0)
    }

    /// The tuple of the reply.
    #[inline(always)]
    pub const fn reversed(&self) -> Self {
        Self {
            src: self.dst,
            dst: self.src,
            sport_be: self.dport_be,
            dport_be: self.sport_be,
            proto: self.proto,
        }
    }

    /// The key of a packet in the initiator's direction.
    #[inline(always)]
    pub const fn forward_key(&self, vni: u32) -> FlowKey {
        self.key(vni, FLOW_FORWARD)
    }

    /// The key of a reply.
    #[inline(always)]
    pub const fn reply_key(&self, vni: u32) -> FlowKey {
        self.key(vni, FLOW_REPLY)
    }

    /// The key of a packet going in this direction.
    #[inline(always)]
    pub const fn key(&self, vni: u32, direction: u8) -> FlowKey {
        FlowKey {
            vni,
            src: self.src,
            dst: self.dst,
            sport_be: self.sport_be,
            dport_be: self.dport_be,
            proto: self.proto,
            direction,
            pad: 0,
        }
    }

    /// Writes the same into `key`, field by field: a program's stack has no room for a copy.
    #[inline(always)]
    pub const fn write_key(&self, key: &mut FlowKey, vni: u32, direction: u8) {
        key.vni = vni;
        key.src = self.src;
        key.dst = self.dst;
        key.sport_be = self.sport_be;
        key.dport_be = self.dport_be;
        key.proto = self.proto;
        key.direction = direction;
        key.pad = 0;
    }

    /// The same for the reversed tuple.
    #[inline(always)]
    pub const fn write_reversed_key(&self, key: &mut FlowKey, vni: u32, direction: u8) {
        key.vni = vni;
        key.src = self.dst;
        key.dst = self.src;
        key.sport_be = self.dport_be;
        key.dport_be = self.sport_be;
        key.proto = self.proto;
        key.direction = direction;
        key.pad = 0;
    }

    #[inline(always)]
    const fn ports_word(&self) -> u64 {
        (u16::from_be(self.sport_be) as u64) << 32
            | (u16::from_be(self.dport_be) as u64) << 16
            | self.proto as u64
    }
}

/// The port, in network byte order, from which a backend sees a client of a VIP. Linux gives
/// clients the ports 32768 to 60999 (`ip_local_port_range`), and may give one port to a connection
/// with a VIP and to one with the backend behind it. To the backend the two would look the same. So
/// this range is exchanged with the one before it: no two ports become one.
#[inline(always)]
pub const fn vip_client_port(port_be: u16) -> u16 {
    const FIRST: u16 = 32_768;
    const LAST: u16 = 60_999;
    const PORTS: u16 = LAST - FIRST + 1;
    let port = u16::from_be(port_be);
    let apart = if port > LAST || port < FIRST - PORTS {
        port
    } else if port >= FIRST {
        port - PORTS
    } else {
        port + PORTS
    };
    apart.to_be()
}

/// The client whose quota an established flow counts against. `key` is that of the forward
/// direction, `state` that of the flow. The source of a datagram can be spoofed, and so can that of
/// a connection whose replies are not seen (DSR), so all such outside clients count as one.
#[inline(always)]
pub const fn quota_key(kind: u32, key: &FlowKey, state: u8) -> QuotaKey {
    let is_proven = key.proto == ipproto::TCP && state & FLOW_DSR == 0;
    let is_spoofable = key.vni == INGRESS_FORWARD_VNI && !is_proven;
    // A choice between two addresses would become a call of `memset`, for which programs have no
    // stack left.
    let mask = if is_spoofable { 0 } else { u32::MAX };
    let [a, b, c, d] = key.src.words_be;
    // An IPv6 host outside has a whole /64.
    let is_prefix = key.vni == INGRESS_FORWARD_VNI && !key.src.is_v4();
    let host_mask = if is_prefix { 0 } else { mask };
    QuotaKey {
        kind,
        vni: key.vni,
        addr: Addr {
            words_be: [a & mask, b & mask, c & host_mask, d & host_mask],
        },
    }
}

impl FlowKey {
    /// The 5-tuple of a packet with this key.
    #[inline(always)]
    pub const fn tuple(&self) -> FiveTuple {
        FiveTuple {
            src: self.src,
            dst: self.dst,
            sport_be: self.sport_be,
            dport_be: self.dport_be,
            proto: self.proto,
        }
    }
}

/// One direction of a translated flow: the addresses and ports of its packets before and after the
/// translation.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct FlowEntry {
    /// Before the translation.
    pub key: FlowKey,
    /// After the translation.
    pub value: FlowValue,
}

impl FlowEntry {
    /// Whether its packets are translated from one IP family to the other.
    #[inline(always)]
    pub const fn changes_family(&self) -> bool {
        self.key.dst.is_v4() != self.value.dst.is_v4()
    }

    /// The opposite direction. Its packets are replies to the translated ones, and are translated
    /// into replies to the original ones.
    #[inline(always)]
    pub fn reversed(&self) -> Self {
        let mut other = Self::default();
        self.reverse_into(&mut other);
        other
    }

    /// Writes the key of the opposite direction, field by field, because a program's stack has no
    /// room for a copy.
    #[inline(always)]
    pub const fn write_reversed_key(&self, key: &mut FlowKey) {
        key.vni = self.value.vni;
        key.src = self.value.dst;
        key.dst = self.value.src;
        (key.sport_be, key.dport_be) = (self.value.dport_be, self.value.sport_be);
        (key.proto, key.direction, key.pad) = (self.key.proto, self.key.direction ^ FLOW_REPLY, 0);
    }

    /// Writes all of the opposite direction in the same way.
    #[inline(always)]
    pub const fn reverse_into(&self, other: &mut Self) {
        self.write_reversed_key(&mut other.key);
        other.value.vni = self.key.vni;
        other.value.src = self.key.dst;
        other.value.dst = self.key.src;
        other.value.sport_be = self.key.dport_be;
        other.value.dport_be = self.key.sport_be;
        other.value.node = self.value.node;
        other.value.acked = 0;
        other.value.seen_s = self.value.seen_s;
        other.value.mac = self.value.mac;
        other.value.state = self.value.state;
        other.value.pad = 0;
    }
}

/// The outer source port for a flow's hash, network byte order. Different ports let the receiver
/// distribute flows over its queues.
#[inline(always)]
pub const fn outer_sport_be(hash: u32) -> u16 {
    crate::reserved_port::unreserved(OUTER_PORT_BASE | (hash >> 18) as u16).to_be()
}

#[inline(always)]
const fn low(addr: Addr) -> u64 {
    let [a, b, ..] = addr.words_be;
    (u32::from_le(b) as u64) << 32 | u32::from_le(a) as u64
}

#[inline(always)]
const fn high(addr: Addr) -> u64 {
    let [.., c, d] = addr.words_be;
    (u32::from_le(d) as u64) << 32 | u32::from_le(c) as u64
}

#[inline(always)]
const fn hash_words(addresses: [u64; 4], ports: u64) -> u32 {
    let [a, b, c, d] = addresses;
    let mut hash = mix(ports);
    hash = mix(hash ^ a);
    hash = mix(hash ^ b);
    hash = mix(hash ^ c);
    hash = mix(hash ^ d);
    (hash >> 32) as u32
}

/// One round of splitmix64's finaliser.
#[inline(always)]
pub(crate) const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb)
}

#[cfg(test)]
mod tests {
    extern crate std;
    use super::*;
    use std::vec;

    fn tuple(client: u8, sport: u16) -> FiveTuple {
        FiveTuple {
            src: Addr::v4([10, 0, 1, client]),
            dst: Addr::v4([10, 0, 1, 250]),
            sport_be: sport.to_be(),
            dport_be: 80_u16.to_be(),
            proto: 6,
        }
    }

    #[test]
    fn hash_is_pinned() {
        // Nodes of different versions must agree: a change here breaks flows during an upgrade.
        assert_eq!(tuple(1, 40_000).hash(), PINNED);
    }
    const PINNED: u32 = 1_770_230_179;

    #[test]
    fn hash_spreads_ports_evenly() {
        let mut buckets = vec![0_u32; 16];
        for sport in 32_768..49_152 {
            buckets[(tuple(1, sport).hash() >> 28) as usize] += 1;
        }
        for count in buckets {
            assert!((900..1150).contains(&count), "{count} of 1024");
        }
    }

    #[test]
    fn published_hash_ignores_the_node_only() {
        let one = tuple(1, 40_000);
        let other_node = FiveTuple {
            dst: Addr::v4([192, 0, 2, 9]),
            ..one
        };
        assert_eq!(one.hash_published(), other_node.hash_published());
        assert_ne!(one.hash_published(), tuple(1, 40_001).hash_published());
        assert_ne!(one.hash_published(), tuple(2, 40_000).hash_published());
    }

    #[test]
    fn client_hash_ignores_all_but_the_client() {
        let one = tuple(1, 40_000);
        let other = FiveTuple {
            dst: Addr::v4([192, 0, 2, 9]),
            dport_be: 443_u16.to_be(),
            proto: 17,
            ..tuple(1, 40_001)
        };
        assert_eq!(one.hash_client(), other.hash_client());
        let clients: std::collections::BTreeSet<u32> = (0..=255)
            .map(|client| tuple(client, 40_000).hash_client() >> 24)
            .collect();
        assert!(clients.len() > 128, "{} of 256", clients.len());
    }

    #[test]
    fn reply_key_is_the_key_of_the_reversed_tuple() {
        let one = tuple(1, 40_000);
        assert_eq!(one.reversed().reversed(), one);
        assert_ne!(one.forward_key(1), one.reply_key(1));
        assert_eq!(one.reply_key(5).vni, 5);
    }

    #[test]
    fn the_reply_to_a_translated_packet_leads_back_to_its_sender() {
        let vip = tuple(1, 40_000);
        let there = FlowEntry {
            key: vip.forward_key(4097),
            value: FlowValue {
                vni: 4098,
                src: vip.src,
                dst: Addr::v4([10, 0, 1, 7]),
                sport_be: 61_000_u16.to_be(),
                dport_be: vip.dport_be,
                ..FlowValue::default()
            },
        };
        let back = there.reversed();
        let backend = FiveTuple {
            src: there.value.dst,
            dst: vip.src,
            sport_be: vip.dport_be,
            dport_be: there.value.sport_be,
            proto: 6,
        };
        assert_eq!(back.key, backend.reply_key(4098));
        assert_eq!((back.value.src, back.value.dst), (vip.dst, vip.src));
        assert_eq!(back.value.dport_be, vip.sport_be);
        assert_eq!(back.reversed(), there);
        let mut record = crate::maps::Flow::default();
        record.begin(crate::conntrack::table::Kind::Vip, &there.key);
        record.translate(&there.value);
        assert_eq!((record.forward(), record.reply()), (there, Some(back)));
        assert!(record.has_key(&there.key) && record.has_reply_key(&back.key));
        assert!(!record.has_key(&back.key) && !record.has_reply_key(&there.key));
    }

    #[test]
    fn a_client_of_a_vip_never_shares_a_port_that_linux_gives() {
        for port in 0..=u16::MAX {
            let apart = vip_client_port(port.to_be());
            assert_eq!(vip_client_port(apart), port.to_be(), "{port}");
            let is_given = |port_be| (32_768..=60_999).contains(&u16::from_be(port_be));
            assert!(!(is_given(port.to_be()) && is_given(apart)), "{port}");
        }
    }

    #[test]
    fn outer_port_is_in_the_dynamic_range_and_not_reserved_by_azure() {
        for hash in (0..=u32::MAX).step_by(1 << 17) {
            let port = u16::from_be(outer_sport_be(hash));
            assert!(port >= OUTER_PORT_BASE && port != 65_330, "{port}");
        }
    }
}
