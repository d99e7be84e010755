//! The entries of the flow cache.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_abi::Addr;
use swarm_abi::endpoint_cache::Stamp;
use swarm_abi::maps::{FlowKey, FlowValue, ServiceStatsKey};
use swarm_abi::verdict::Verdict;

use crate::forward::encap::Headers;
use crate::forward::flow_notes::Egress;
use crate::forward::packet_key::PacketKey;
use crate::ip::{self, Family};
use crate::maps;
use crate::observe::ends::Tally;
use crate::route::Route;
use crate::scratch::{self, Slot};

/// Entries on each CPU (a power of two).
const CAPACITY: usize = 1024;

/// The index of the entry for a key.
#[inline(always)]
pub fn index<F: Family>(key: &PacketKey) -> u32 {
    key.hash::<F>() >> (32 - CAPACITY.ilog2())
}

/// Which conntrack table has a flow, and for which direction the entry is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tracking {
    None,
    PortForward,
    PortReply,
    /// A client's packets that the ingress node forwards, and the replies that return through it.
    /// Both have the same entry.
    Forwarded,
    Returned,
    NatForward,
    NatReply,
}

/// What a conntrack entry does with its packets.
pub struct Translation {
    vni: u32,
    pub addrs: [Addr; 2],
    pub ports_be: u32,
    backend_be: u32,
    node: Addr,
}

impl Translation {
    #[inline(always)]
    pub fn set(&mut self, value: &FlowValue) {
        (self.vni, self.ports_be, self.backend_be) =
            (value.vni, ports_be(value), value.backend_be());
        self.addrs[0] = value.src;
        self.addrs[1] = value.dst;
        self.node = value.node;
    }

    /// Whether a conntrack entry of this family still does the same.
    #[inline(always)]
    pub fn is_of<F: Family>(&self, value: &FlowValue) -> bool {
        self.vni == value.vni
            && F::is_same(&self.addrs[0], &value.src)
            && F::is_same(&self.addrs[1], &value.dst)
            && self.ports_be == ports_be(value)
            && self.backend_be == value.backend_be()
            && ip::is_same_node(&self.node, &value.node)
    }

    /// The same for the entry of a forwarded flow, as it is in its map.
    #[inline(always)]
    pub fn is_of_forwarded<F: Family>(&self, value: &FlowValue) -> bool {
        value.is_forwarded()
            && F::is_same(&self.addrs[0], &value.src)
            && self.ports_be == ports_be(value)
            && self.backend_be == value.backend_be()
    }
}

#[inline(always)]
fn ports_be(value: &FlowValue) -> u32 {
    let ([a, b], [c, d]) = (value.sport_be.to_ne_bytes(), value.dport_be.to_ne_bytes());
    u32::from_ne_bytes([a, b, c, d])
}

/// One direction of a flow. What packets from task to task need comes first.
#[repr(C)]
pub struct Entry {
    pub stamp: Stamp,
    pub key: PacketKey,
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
    pub node: Addr,
    /// With [`Egress::Task`]: the host's end of the veth.
    pub ifindex: u32,
    /// With [`Tracking::None`]: [`Self::vip_use`] when the entry was made.
    pub known_vip_use: u32,
    /// The backend that the packets are counted for; service 0 if none.
    pub backend: ServiceStatsKey,
    /// The edge of the traffic matrix that they are counted for.
    pub tally: Tally,
    /// The beginning of the last packet as it left: its Ethernet header, and with
    /// [`Egress::Node`] the outer headers.
    pub headers: Headers,
    /// The key of the conntrack entry.
    pub flow: FlowKey,
    pub translation: Translation,
    /// What the translation adds to checksums: for the addresses, and for the ports.
    pub csum_diffs: [u16; 2],
    /// With [`Egress::Outside`].
    pub route: Route,
}

impl Entry {
    /// A number that changes when a flow may have been made for the packets of an entry without one:
    /// their receiver has begun to use a VIP, or a socket of either end was moved.
    #[inline(always)]
    pub fn vip_use(&self, egress: Egress) -> u32 {
        let of = |is_local, ifindex| if is_local { maps::vip_use(ifindex) } else { 0 };
        of(!self.key.is_encapsulated, self.key.ifindex)
            .wrapping_add(of(egress == Egress::Task, self.ifindex))
    }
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
    pub key: PacketKey,
    /// Whether it may get an entry. If not, the other fields are those of an earlier packet.
    pub may_be_learned: bool,
    pub is_request: bool,
    pub ip_len: u16,
    pub tcp_flags: u8,
    /// Length of the IP header and the transport header.
    pub headers_len: u8,
}

#[inline(always)]
pub fn arrived() -> Option<&'static mut Arrived> {
    scratch::get(Slot::Arrived)
}
