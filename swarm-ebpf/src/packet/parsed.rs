//! Parses packets up to the transport header.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{IcmpHdr, Ipv4Hdr, TcpHdr, UdpHdr, eth, icmp, ipv4, tcp};
use swarm_common::lb;
use swarm_common::maps::{FlowKey, INGRESS_FORWARD_VNI, MASQUERADE_VNI};
use swarm_common::verdict::DropReason;

use crate::packet::{Bytes, Packet};

/// Offset of the IPv4 header.
pub const L3: usize = eth::LEN;
/// Offset of the transport header (options are refused).
pub const L4: usize = eth::LEN + ipv4::LEN;

/// Offset of the packet that an ICMP error quotes.
pub const QUOTED: usize = L4 + icmp::LEN;

/// End of the longest header that programs read.
pub const HEADERS: usize = L4 + size_of::<TcpHdr>();

/// An IPv4 packet's properties.
pub struct Parsed {
    pub tuple: FiveTuple,
    /// Total length of the IP packet, native byte order. 0 in a segmentation-offloaded packet beyond 64 KiB.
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
    /// ICMP type; 255 for other protocols.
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

    /// Whether the packet lacks the ports of its flow (see `followers`).
    #[inline(always)]
    pub fn is_follower(&self) -> bool {
        self.is_later_fragment || self.is_error()
    }

    /// A key that is the same for all fragments of the packet. `vni`: where it comes from; all that comes from outside is one place.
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

    /// Whether the packet contains ports, or the identifier of an echo, by which its flow can be looked up.
    #[inline(always)]
    pub fn has_ends(&self) -> bool {
        let has_ports = self.tuple.proto == ipv4::TCP || self.tuple.proto == ipv4::UDP;
        (has_ports && !self.is_later_fragment) || self.is_echo()
    }

    /// Whether the packet cannot begin anything: it belongs to a TCP connection that exists, or reports an error.
    #[inline(always)]
    pub fn is_answer(&self) -> bool {
        let is_tcp = self.tuple.proto == ipv4::TCP && !self.is_later_fragment;
        (is_tcp && !lb::opens(self.tcp_flags)) || self.is_error()
    }

    #[inline(always)]
    pub fn is_echo(&self) -> bool {
        self.icmp_kind == icmp::ECHO_REQUEST || self.icmp_kind == icmp::ECHO_REPLY
    }
}

#[btf_map(name = "parsed")]
static PARSED: PerCpuArray<Parsed, 1> = PerCpuArray::new();

impl Parsed {
    /// Moves the struct from the stack to a map. Programs need the stack for the handling that follows.
    #[inline(always)]
    pub fn keep(self) -> Result<&'static mut Self, DropReason> {
        let place = PARSED.get_ptr_mut(0).ok_or(DropReason::Truncated)?;
        // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here, and each keeps one packet.
        let place = unsafe { &mut *place };
        *place = self;
        Ok(place)
    }
}

/// Parses the packet behind the Ethernet header.
#[inline(always)]
pub fn ipv4(packet: impl Bytes) -> Result<Parsed, DropReason> {
    let ip: Ipv4Hdr = packet.load(L3)?;
    if ip.version_ihl != 0x45 {
        return Err(if ip.version_ihl >> 4 == 4 && ip.version_ihl & 15 > 5 {
            DropReason::IpOptions
        } else {
            DropReason::Truncated
        });
    }
    let mut parsed = Parsed {
        tuple: FiveTuple {
            src: Addr::v4(ip.src),
            dst: Addr::v4(ip.dst),
            sport_be: 0,
            dport_be: 0,
            proto: ip.proto,
        },
        ip_len: u16::from_be(ip.len_be),
        id_be: ip.id_be,
        ttl: ip.ttl,
        tcp_flags: 0,
        is_request: ip.proto != ipv4::TCP,
        seq: 0,
        acked: 0,
        icmp_kind: 255,
        fragment: ip.fragment_be & ipv4::FRAGMENT_BE != 0,
        is_later_fragment: ip.fragment_be & ipv4::OFFSET_BE != 0,
        dont_fragment: ip.fragment_be & ipv4::DF_BE != 0,
    };
    if !parsed.is_later_fragment {
        transport(packet, &mut parsed)?;
    }
    Ok(parsed)
}

/// The two ends of the packet that an ICMP error quotes; `None` for every other packet.
#[inline(always)]
pub fn quoted(packet: Packet, parsed: &Parsed) -> Option<FiveTuple> {
    if !parsed.is_error() {
        return None;
    }
    packet.make_linear(QUOTED + ipv4::LEN + icmp::LEN);
    let ip: Ipv4Hdr = packet.load(QUOTED).ok()?;
    if ip.version_ihl != 0x45 || ip.fragment_be & ipv4::OFFSET_BE != 0 {
        return None;
    }
    let mut tuple = FiveTuple {
        src: Addr::v4(ip.src),
        dst: Addr::v4(ip.dst),
        sport_be: 0,
        dport_be: 0,
        proto: ip.proto,
    };
    if ip.proto == ipv4::ICMP {
        let header: IcmpHdr = packet.load(QUOTED + ipv4::LEN).ok()?;
        tuple.sport_be = header.id_be;
        tuple.dport_be = header.id_be;
    } else {
        // TCP and UDP begin with their ports; eight bytes at least are quoted (RFC 792).
        let header: UdpHdr = packet.load(QUOTED + ipv4::LEN).ok()?;
        tuple.sport_be = header.sport_be;
        tuple.dport_be = header.dport_be;
    }
    Some(tuple)
}

#[inline(always)]
fn transport(packet: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
    if parsed.tuple.proto == ipv4::TCP {
        let header: TcpHdr = packet.load(L4)?;
        parsed.tuple.sport_be = header.sport_be;
        parsed.tuple.dport_be = header.dport_be;
        parsed.tcp_flags = header.flags & (tcp::FIN | tcp::SYN | tcp::RST | tcp::ACK);
        parsed.is_request = header.flags & tcp::PSH != 0;
        parsed.seq = u32::from_be_bytes(header.seq);
        parsed.acked = u32::from_be_bytes(header.ack);
    } else if parsed.tuple.proto == ipv4::UDP {
        let header: UdpHdr = packet.load(L4)?;
        parsed.tuple.sport_be = header.sport_be;
        parsed.tuple.dport_be = header.dport_be;
    } else if parsed.tuple.proto == ipv4::ICMP {
        let header: IcmpHdr = packet.load(L4)?;
        parsed.icmp_kind = header.kind;
        if parsed.is_echo() {
            parsed.tuple.sport_be = header.id_be;
            parsed.tuple.dport_be = header.id_be;
        }
    }
    Ok(())
}
