//! The headers of a packet as `Family::parse` returns them, independent of the IP family.

use core::ops::Deref;

use swarm_abi::flow::FiveTuple;
use swarm_abi::hdr::{icmp, ipproto, tcp};
use swarm_abi::maps::{FlowKey, INGRESS_FORWARD_VNI, MASQUERADE_VNI};

use super::L3;
use crate::scratch::{Context, Slot};

/// An IP packet's properties.
#[repr(C)]
pub struct Parsed {
    pub tuple: FiveTuple,
    /// Total length of the IP packet, native byte order. 0 in a GSO packet beyond 64 KiB.
    pub ip_len: u16,
    pub ttl: u8,
    /// TCP flags; 0 for other protocols.
    pub tcp_flags: u8,
    /// A datagram, or a TCP segment that ends a write of its sender.
    pub is_request: bool,
    /// Identification: the same in all fragments of a packet.
    pub id_be: u32,
    /// TCP sequence number.
    pub seq: u32,
    /// TCP acknowledgement number.
    pub acked: u32,
    /// ICMP type, in the numbering of ICMP for IPv4; 255 for other protocols.
    pub icmp_kind: u8,
    /// If it is an ICMP error: it reports an unreachable destination, not a packet that is too long.
    pub is_unreachable: bool,
    /// Length of the transport header; 0 if the packet has none that the programs know.
    pub header_len: u8,
    /// One of several fragments.
    pub fragment: bool,
    /// A fragment that is not the first, and has no transport header.
    pub is_later_fragment: bool,
    /// No router may fragment it, as holds for all of IPv6.
    pub dont_fragment: bool,
    pub is_v6: bool,
    /// Offset of the transport header.
    pub l4: u8,
    /// The source of the frame in which it is sent on. That names the sender if it is a router.
    pub src_mac: [u8; 6],
    /// Who has sent it, to the policy of its receiver. A reply in a tracked flow counts as a node's
    /// packet.
    pub peer: u32,
    /// For a client outside: the policy of the published port, or 0 for that of the task.
    pub port_policy: u32,
}

impl Parsed {
    /// An ICMP error, which quotes the packet it is about.
    #[inline(always)]
    pub fn is_error(&self) -> bool {
        !self.fragment && icmp::is_error(self.icmp_kind)
    }

    /// Whether the packet lacks the ports of its flow (see `conntrack::related`).
    #[inline(always)]
    pub fn is_related(&self) -> bool {
        self.is_later_fragment || self.is_error()
    }

    /// Whether anything follows its transport header.
    #[inline(always)]
    pub fn has_payload(&self) -> bool {
        usize::from(self.ip_len) + L3 > self.l4() + usize::from(self.header_len)
    }

    /// Both ports as they lie in the packet.
    #[inline(always)]
    pub fn ports_be(&self) -> u32 {
        let ([a, b], [c, d]) = (
            self.tuple.sport_be.to_ne_bytes(),
            self.tuple.dport_be.to_ne_bytes(),
        );
        u32::from_ne_bytes([a, b, c, d])
    }

    /// Whether it is a TCP segment or a UDP datagram that is no fragment.
    #[inline(always)]
    pub fn is_whole_tcp_or_udp(&self) -> bool {
        matches!(self.tuple.proto, ipproto::TCP | ipproto::UDP) && !self.fragment
    }

    /// Offset of the transport header.
    #[inline(always)]
    pub fn l4(&self) -> usize {
        self.l4.into()
    }

    /// Writes a key that is the same for all fragments of the packet. `vni`: where it comes from;
    /// all that comes from outside counts as one network.
    #[inline(always)]
    pub fn write_fragment_key(&self, key: &mut FlowKey, vni: u32) {
        let is_from_outside = vni == MASQUERADE_VNI;
        self.tuple.write_key(
            key,
            if is_from_outside {
                INGRESS_FORWARD_VNI
            } else {
                vni
            },
            0,
        );
        (key.sport_be, key.dport_be) = (self.id_be as u16, (self.id_be >> 16) as u16);
    }

    /// Whether the packet belongs to a flow that is known by its addresses alone.
    #[inline(always)]
    pub fn is_portless(&self) -> bool {
        ipproto::is_portless(self.tuple.proto) && !self.is_later_fragment
    }

    /// Whether the packet contains ports, or the identifier of an echo, by which its flow can be
    /// looked up.
    #[inline(always)]
    pub fn has_ports(&self) -> bool {
        let has_ports = self.tuple.proto == ipproto::TCP || self.tuple.proto == ipproto::UDP;
        (has_ports && !self.is_later_fragment) || self.is_echo()
    }

    /// Whether the packet cannot begin anything: it belongs to a TCP connection that exists, or
    /// reports an error.
    #[inline(always)]
    pub fn is_reply(&self) -> bool {
        let is_tcp = self.tuple.proto == ipproto::TCP && !self.is_later_fragment;
        (is_tcp && !tcp::is_syn(self.tcp_flags)) || self.is_error()
    }

    #[inline(always)]
    pub fn is_echo(&self) -> bool {
        self.icmp_kind == icmp::ECHO_REQUEST || self.icmp_kind == icmp::ECHO_REPLY
    }
}

impl Context {
    /// The packet's headers, to change them.
    #[inline(always)]
    pub fn parsed(self) -> &'static mut Parsed {
        self.get(Slot::Parsed)
    }

    /// The place for any other headers.
    #[inline(always)]
    pub fn other(self) -> &'static mut Parsed {
        self.get(Slot::OtherParsed)
    }
}

impl Deref for Context {
    type Target = Parsed;

    #[inline(always)]
    fn deref(&self) -> &Parsed {
        self.parsed()
    }
}
