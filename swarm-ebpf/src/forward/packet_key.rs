//! The key of the flow caches, in tc and in XDP.

use swarm_abi::Addr;
use swarm_abi::hdr::{VxlanHdr, udp};

use crate::ip::{self, Family, IpPeek};
use crate::packet::{Bytes, Segment};

/// Everything in a packet's headers by which the slow path finds its way. Of each address only the
/// words count that are in the packet.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct PacketKey {
    /// Both ports as they lie in the packet.
    pub ports_be: u32,
    pub ifindex: u32,
    pub proto: u8,
    pub is_v6: bool,
    pub is_encapsulated: bool,
    /// Source and destination; inside the encapsulation if there is one.
    pub addrs: [Addr; 2],
    /// If there is: the second word of the VXLAN header,
    pub vni_be: u32,
    /// the inner destination MAC address, which the routing mesh gives a meaning,
    pub mac: (u16, u32),
    /// and the node that has sent it.
    pub node: Addr,
}

impl PacketKey {
    /// Reads a TCP or UDP packet with this header.
    #[inline(always)]
    pub fn read<F: Family>(
        &mut self,
        bytes: impl Bytes,
        header: IpPeek,
        ifindex: u32,
    ) -> Option<Segment> {
        let (ports_be, segment) = ip::peek_transport(bytes, F::L4, header.proto)?;
        F::read_addr(bytes, F::SRC_OFFSET, &mut self.addrs[0]).ok()?;
        F::read_addr(bytes, F::DST_OFFSET, &mut self.addrs[1]).ok()?;
        (self.ports_be, self.ifindex) = (ports_be, ifindex);
        (self.proto, self.is_v6) = (header.proto, F::IS_V6);
        Some(segment)
    }

    /// Reads the outer headers of a VXLAN packet, and returns its VNI.
    #[inline(always)]
    pub fn read_outer<U: Family>(&mut self, bytes: impl Bytes) -> Option<u32> {
        let vxlan = U::L4 + udp::LEN;
        let vni = bytes.load::<VxlanHdr>(vxlan).ok()?.vni()?;
        let ([vni_be], [rest]) = (
            bytes.load_words(vxlan + 4)?,
            bytes.load_words(U::ENCAP_LEN + 2)?,
        );
        (self.vni_be, self.mac) = (vni_be, (bytes.load(U::ENCAP_LEN).ok()?, rest));
        U::read_addr(bytes, U::SRC_OFFSET, &mut self.node).ok()?;
        Some(vni)
    }

    /// Whether it is the same as the key of a packet of this family.
    #[inline(always)]
    pub fn is<F: Family>(&self, other: &Self) -> bool {
        self.ports_be == other.ports_be
            && F::is_same(&self.addrs[0], &other.addrs[0])
            && F::is_same(&self.addrs[1], &other.addrs[1])
            && self.ifindex == other.ifindex
            && self.proto == other.proto
            && self.is_v6 == F::IS_V6
            && self.is_encapsulated == other.is_encapsulated
            && (!other.is_encapsulated
                || (self.vni_be == other.vni_be
                    && self.mac == other.mac
                    && ip::is_same_node(&self.node, &other.node)))
    }

    /// A hash whose upper bits are the index of an entry.
    #[inline(always)]
    pub fn hash<F: Family>(&self) -> u32 {
        const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
        let (src, dst) = (F::fold(&self.addrs[0]), F::fold(&self.addrs[1]));
        let word = (src ^ (dst >> 16) ^ (dst << 16) ^ self.ifindex).wrapping_mul(GOLDEN);
        (word ^ (word >> 15))
            .wrapping_add(self.ports_be)
            .wrapping_mul(GOLDEN)
    }
}
