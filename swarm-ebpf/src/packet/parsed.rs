//! The headers of a packet as `Family::parse` returns them, independent of the IP family.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{icmp, ipproto, tcp};
use swarm_common::maps::{FlowKey, INGRESS_FORWARD_VNI, MASQUERADE_VNI};
use swarm_common::verdict::DropReason;

use crate::scratch;

/// An IP packet's properties.
pub struct Parsed {
    pub tuple: FiveTuple,
    /// Total length of the IP packet, native byte order. 0 in a GSO packet beyond 64 KiB.
    pub ip_len: u16,
    /// Identification: the same in all fragments of a packet.
    pub id_be: u16,
    pub ttl: u8,
    /// TCP flags; 0 for other protocols.
    pub tcp_flags: u8,
    /// A datagram, or a TCP segment that ends a write of its sender.
    pub is_request: bool,
    /// TCP sequence number.
    pub seq: u32,
    /// TCP acknowledgement number.
    pub acked: u32,
    /// ICMP type, in the numbering of ICMP for IPv4; 255 for other protocols.
    pub icmp_kind: u8,
    /// One of several fragments.
    pub fragment: bool,
    /// A fragment that is not the first, and has no transport header.
    pub is_later_fragment: bool,
    /// "Don't fragment" is set.
    pub dont_fragment: bool,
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

    /// A key that is the same for all fragments of the packet. `vni`: where it comes from; all that
    /// comes from outside counts as one network.
    #[inline(always)]
    pub fn fragment_key(&self, vni: u32) -> FlowKey {
        let is_from_outside = vni == MASQUERADE_VNI;
        FlowKey {
            vni: if is_from_outside {
                INGRESS_FORWARD_VNI
            } else {
                vni
            },
            src: self.tuple.src,
            dst: self.tuple.dst,
            sport_be: self.id_be,
            dport_be: 0,
            proto: self.tuple.proto,
            direction: 0,
            pad: 0,
        }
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

#[btf_map(name = "parsed")]
static PARSED: PerCpuArray<Parsed, 1> = PerCpuArray::new();

impl Parsed {
    /// Moves the struct from the stack to a map. Programs need the stack for the handling that
    /// follows.
    #[inline(always)]
    pub fn keep(self) -> Result<&'static mut Self, DropReason> {
        let element = scratch::get(&PARSED).ok_or(DropReason::Truncated)?;
        *element = self;
        Ok(element)
    }
}

/// What a TCP header says about the state of its connection; zero for other protocols.
#[derive(Clone, Copy)]
pub struct Segment {
    pub flags: u8,
    /// See [`Parsed::is_request`].
    pub is_request: bool,
    pub seq: u32,
    pub acked: u32,
}
