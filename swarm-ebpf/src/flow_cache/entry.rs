//! The entries of the flow cache, and their keys.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_common::endpoint_cache::Stamp;
use swarm_common::maps::{FlowKey, FlowValue, ServiceStatsKey};
use swarm_common::verdict::Verdict;

use crate::forward::flow_notes::Egress;
use crate::ip::{Family, Ip, RawAddr, RawNode, Underlay};
use crate::route::Route;
use crate::scratch;

/// Entries on each CPU (a power of two).
const CAPACITY: usize = 1024;

/// Everything in a packet's headers by which the slow path finds its way.
#[derive(Clone, Copy)]
pub struct Key {
    /// Source and destination; inside the encapsulation if there is one.
    pub addrs_be: [RawAddr; 2],
    /// Both ports as they lie in the packet.
    pub ports_be: u32,
    pub ifindex: u32,
    /// The node that has encapsulated the packet.
    pub node_be: RawNode,
    /// The second word of the VXLAN header.
    pub vni_be: u32,
    /// The inner destination MAC address, which the routing mesh gives a meaning: the first two
    /// bytes, and the rest.
    pub mac: (u16, u32),
    pub proto: u8,
    pub is_encapsulated: bool,
}

impl Key {
    #[inline(always)]
    pub fn is(&self, other: &Self) -> bool {
        self.ports_be == other.ports_be
            && self.addrs_be[0] == other.addrs_be[0]
            && self.addrs_be[1] == other.addrs_be[1]
            && self.ifindex == other.ifindex
            && self.node_be == other.node_be
            && self.vni_be == other.vni_be
            && self.mac == other.mac
            && self.proto == other.proto
            && self.is_encapsulated == other.is_encapsulated
    }

    #[inline(always)]
    pub fn index(&self) -> u32 {
        const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
        let (src, dst) = (Ip::fold(self.addrs_be[0]), Ip::fold(self.addrs_be[1]));
        let word = (src ^ (dst >> 16) ^ (dst << 16) ^ self.ifindex).wrapping_mul(GOLDEN);
        let word = (word ^ (word >> 15)).wrapping_add(self.ports_be);
        word.wrapping_mul(GOLDEN) >> (32 - CAPACITY.ilog2())
    }
}

/// Which conntrack table has a flow, and for which direction the entry is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tracking {
    None,
    PortForward,
    PortReply,
    NatForward,
    NatReply,
}

/// What a conntrack entry does with its packets.
pub struct Translation {
    vni: u32,
    pub addrs_be: [RawAddr; 2],
    pub ports_be: u32,
    node_be: RawNode,
    backend_be: u32,
}

impl Translation {
    #[inline(always)]
    pub fn of(value: &FlowValue) -> Self {
        let ([a, b], [c, d]) = (value.sport_be.to_ne_bytes(), value.dport_be.to_ne_bytes());
        let [_, _, backend @ ..] = value.mac;
        Self {
            vni: value.vni,
            addrs_be: [Ip::narrow(value.src), Ip::narrow(value.dst)],
            ports_be: u32::from_ne_bytes([a, b, c, d]),
            node_be: Underlay::narrow(value.node),
            backend_be: u32::from_ne_bytes(backend),
        }
    }

    /// Whether a conntrack entry still does the same.
    #[inline(always)]
    pub fn is_of(&self, value: &FlowValue) -> bool {
        let now = Self::of(value);
        self.vni == now.vni
            && self.addrs_be[0] == now.addrs_be[0]
            && self.addrs_be[1] == now.addrs_be[1]
            && self.ports_be == now.ports_be
            && self.node_be == now.node_be
            && self.backend_be == now.backend_be
    }
}

/// One direction of a flow. What packets from task to task need comes first.
#[repr(C)]
pub struct Entry {
    pub stamp: Stamp,
    pub key: Key,
    pub verdict: Verdict,
    pub egress: Egress,
    pub tracking: Tracking,
    /// Whether a FIN or RST has passed. Another flow may then take the entry.
    pub is_closing: bool,
    /// Whether the packets get the addresses and ports of `translation`.
    pub is_translated: bool,
    /// By how much their TTL is decremented.
    pub hops: u8,
    /// Whether the client sends to an address that can move between nodes.
    pub may_have_moved: bool,
    /// With [`Egress::Node`]: whether the inner EtherType is that of the packet.
    pub is_ethernet: bool,
    /// With [`Egress::Node`]: the node.
    pub node_be: RawNode,
    /// With [`Egress::Task`]: the host's end of the veth.
    pub ifindex: u32,
    /// The backend that the packets are counted for; service 0 if none.
    pub backend: ServiceStatsKey,
    /// The beginning of the last packet as it left: its Ethernet header, and with
    /// [`Egress::Node`] the outer headers.
    pub headers: [u32; 16],
    /// The key of the conntrack entry.
    pub flow: FlowKey,
    pub translation: Translation,
    /// What the translation adds to checksums: for the addresses, and for the ports.
    pub csum_diffs: [u16; 2],
    /// With [`Egress::Outside`].
    pub route: Route,
}

#[btf_map(name = "flow_cache")]
static FLOW_CACHE: PerCpuArray<Entry, CAPACITY> = PerCpuArray::new();

/// An entry of this CPU.
#[inline(always)]
pub fn at(index: u32) -> Option<&'static mut Entry> {
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    FLOW_CACHE
        .get_ptr_mut(index)
        .map(|entry| unsafe { &mut *entry })
}

/// The current packet, as it has arrived.
pub struct Arrived {
    /// From before the slow path's lookups.
    pub stamp: Stamp,
    pub key: Key,
    /// Whether it may get an entry. If not, the other fields are those of an earlier packet.
    pub may_be_learned: bool,
    pub is_request: bool,
    pub ip_len: u16,
}

#[btf_map(name = "flow_arrived")]
static ARRIVED: PerCpuArray<Arrived, 1> = PerCpuArray::new();

#[inline(always)]
pub fn arrived() -> Option<&'static mut Arrived> {
    scratch::get(&ARRIVED)
}
