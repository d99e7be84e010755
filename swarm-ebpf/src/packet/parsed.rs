//! The properties of a packet that follow from its parsed headers.

use swarm_abi::hdr::{icmp, ipproto, tcp};
use swarm_abi::maps::{FlowKey, INGRESS_FORWARD_VNI, MASQUERADE_VNI};

use super::L3;
use crate::scratch::Parsed;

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
