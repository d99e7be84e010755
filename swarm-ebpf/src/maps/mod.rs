//! The BPF maps. `swarm_common::maps` explains their entries and who writes them.

pub(crate) mod lookup;

use aya_ebpf::bindings::BPF_F_NO_PREALLOC;
use aya_ebpf::btf_maps::lpm_trie::{Key, LpmTrie};
use aya_ebpf::btf_maps::{Array, HashMap, LruHashMap, PerCpuArray, PerCpuHashMap, RingBuf};
use aya_ebpf::macros::btf_map;
use core::ptr;
use swarm_common::Addr;
use swarm_common::allowed::{AllowedClient, AllowedValue, CLIENT_BITS, TASK_SUBNETS};
use swarm_common::maps::{
    BackendKey, BackendValue, Counter, DropCount, ENDPOINT_HOST, EndpointKey, EndpointValue, Event,
    FlowKey, FlowValue, Frame, HostFlowKey, HostFlowValue, INGRESS_VNI, InterfaceKey,
    InterfaceValue, LocalAddressKey, LocalAddressValue, MaglevKey, MaglevTable, Meta, NIC_SECURE,
    NicKey, NicValue, PeerKey, PeerValue, PublishedKey, PublishedValue, ServiceKey, ServiceStats,
    ServiceStatsKey, ServiceValue, Share, ShareKey, ShortcutKey, ShortcutValue, SiteKey, SiteValue,
    SourceKey, SourceValue, Step, Traced, Turnover, VipClient, capacity, vip_client,
};
use swarm_common::paths::{self, PathIn, PathOut};
use swarm_common::verdict;

use crate::maps::lookup;

/// Flags of maps that allocate memory for an entry when it is written. Their capacity is for large clusters.
const SPARSE: usize = BPF_F_NO_PREALLOC as usize;

#[btf_map(name = "endpoints")]
pub static ENDPOINTS: HashMap<EndpointKey, EndpointValue, { capacity::ENDPOINTS }, SPARSE> =
    HashMap::new();

#[btf_map(name = "interfaces")]
pub static INTERFACES: HashMap<InterfaceKey, InterfaceValue, { capacity::INTERFACES }, SPARSE> =
    HashMap::new();

#[btf_map(name = "sources")]
pub static SOURCES: HashMap<SourceKey, SourceValue, { capacity::SOURCES }, SPARSE> = HashMap::new();

#[btf_map(name = "services")]
pub static SERVICES: HashMap<ServiceKey, ServiceValue, { capacity::SERVICES }, SPARSE> =
    HashMap::new();

#[btf_map(name = "shortcuts")]
pub static SHORTCUTS: HashMap<ShortcutKey, ShortcutValue, { capacity::SHORTCUTS }, SPARSE> =
    HashMap::new();

#[btf_map(name = "backends")]
pub static BACKENDS: HashMap<BackendKey, BackendValue, { capacity::BACKENDS }, SPARSE> =
    HashMap::new();

#[btf_map(name = "maglev")]
pub static MAGLEV: HashMap<MaglevKey, MaglevTable, { capacity::MAGLEV }, SPARSE> = HashMap::new();

#[btf_map(name = "published")]
pub static PUBLISHED: HashMap<PublishedKey, PublishedValue, { capacity::PUBLISHED }, SPARSE> =
    HashMap::new();

#[btf_map(name = "sites")]
pub static SITES: HashMap<SiteKey, SiteValue, { capacity::SITES }, SPARSE> = HashMap::new();

#[btf_map(name = "allowed")]
pub static ALLOWED: LpmTrie<AllowedClient, AllowedValue, { capacity::ALLOWED }> = LpmTrie::new();

#[btf_map(name = "peers")]
pub static PEERS: HashMap<PeerKey, PeerValue, { capacity::PEERS }, SPARSE> = HashMap::new();

#[btf_map(name = "local_addresses")]
pub static LOCAL_ADDRESSES: HashMap<
    LocalAddressKey,
    LocalAddressValue,
    { capacity::LOCAL_ADDRESSES },
    SPARSE,
> = HashMap::new();

#[btf_map(name = "nics")]
pub static NICS: HashMap<NicKey, NicValue, { capacity::NICS }, SPARSE> = HashMap::new();

#[btf_map(name = "meta")]
pub static META: Array<Meta, 1> = Array::new();

/// A map of flows that both sides have confirmed.
pub type Established = HashMap<FlowKey, FlowValue, { capacity::FLOWS }, SPARSE>;
/// A map of flows that are not confirmed yet, or closed.
pub type Opening = LruHashMap<FlowKey, FlowValue, { capacity::OPENING }>;

/// Writes an entry of an LRU map and reads it at once. The kernel prefers to evict entries that nothing has read since it last looked at them. While a
/// flood reads all others, the newest entry is the only such one, and it would be gone before the answer that needs it.
#[inline(always)]
pub fn remember<K: Copy + Ord + 'static, V: Copy + 'static, const N: usize>(
    map: &LruHashMap<K, V, N>,
    key: &K,
    value: &V,
    flags: u64,
) -> Result<(), i32> {
    map.insert(key, value, flags)?;
    let _read = map.get_ptr(key);
    Ok(())
}

#[btf_map(name = "vip_flows")]
pub static VIP_FLOWS: Established = Established::new();

#[btf_map(name = "vip_opening")]
pub static VIP_OPENING: Opening = Opening::new();

#[btf_map(name = "port_flows")]
pub static PORT_FLOWS: Established = Established::new();

#[btf_map(name = "port_opening")]
pub static PORT_OPENING: Opening = Opening::new();

#[btf_map(name = "nat_flows")]
pub static NAT_FLOWS: Established = Established::new();

#[btf_map(name = "nat_opening")]
pub static NAT_OPENING: Opening = Opening::new();

#[btf_map(name = "turnover")]
pub static TURNOVER: PerCpuArray<Turnover, { capacity::TURNOVER }> = PerCpuArray::new();

/// A counter from which the next source port for a flow is computed.
#[btf_map(name = "nat_port")]
pub static NAT_PORT: Array<u64, 1> = Array::new();

#[btf_map(name = "vip_clients")]
pub static VIP_CLIENTS: Array<VipClient, { capacity::VIP_CLIENTS }> = Array::new();

#[btf_map(name = "shares")]
pub static SHARES: LruHashMap<ShareKey, Share, { capacity::SHARES }> = LruHashMap::new();

#[btf_map(name = "paths_out")]
pub static PATHS_OUT: PerCpuArray<PathOut, { paths::CAPACITY }> = PerCpuArray::new();

#[btf_map(name = "paths_in")]
pub static PATHS_IN: PerCpuArray<PathIn, { paths::CAPACITY }> = PerCpuArray::new();

#[btf_map(name = "host_flows")]
pub static HOST_FLOWS: LruHashMap<HostFlowKey, HostFlowValue, { capacity::HOST_FLOWS }> =
    LruHashMap::new();

#[btf_map(name = "service_stats")]
pub static SERVICE_STATS: PerCpuHashMap<
    ServiceStatsKey,
    ServiceStats,
    { capacity::SERVICE_STATS },
    SPARSE,
> = PerCpuHashMap::new();

#[btf_map(name = "drops")]
pub static DROPS: PerCpuArray<DropCount, { verdict::DROPS as usize }> = PerCpuArray::new();

#[btf_map(name = "counters")]
pub static COUNTERS: PerCpuArray<Counter, { verdict::COUNTERS as usize }> = PerCpuArray::new();

#[btf_map(name = "events")]
pub static EVENTS: RingBuf<Event, { capacity::EVENTS_BYTES }> = RingBuf::new();

#[btf_map(name = "traced")]
pub static TRACED: Array<Traced, 1> = Array::new();

#[btf_map(name = "steps")]
pub static STEPS: RingBuf<Step, { capacity::STEPS_BYTES }> = RingBuf::new();

#[btf_map(name = "frames")]
pub static FRAMES: RingBuf<Frame, { capacity::FRAMES_BYTES }> = RingBuf::new();

/// The packet that a program works on, as it came and as it went on, while packets are traced.
#[btf_map(name = "ends")]
pub static ENDS: PerCpuArray<FlowKey, 2> = PerCpuArray::new();

/// Whether the task behind an interface has ever sent to a virtual address.
#[inline(always)]
pub fn is_vip_client(ifindex: u32) -> bool {
    VIP_CLIENTS
        .get(vip_client(ifindex))
        .is_some_and(|client| client.used != 0)
}

/// Records that the task behind an interface has sent to a virtual address.
#[inline(always)]
pub fn note_vip_client(ifindex: u32) {
    if let Some(client) = VIP_CLIENTS.get_ptr_mut(vip_client(ifindex)) {
        // SAFETY: inside the map's value; volatile, as other CPUs read and write it meanwhile, all of them the same value.
        let used = unsafe { &raw mut (*client).used };
        // Written only once, because all CPUs read this cache line.
        // SAFETY: as above.
        if unsafe { ptr::read_volatile(used) } == 0 {
            // SAFETY: as above.
            unsafe { ptr::write_volatile(used, 1) };
        }
    }
}

macro_rules! getter {
    ($(#[$meta:meta])* $name:ident, $map:ident, $key:ty, $value:ty) => {
        $(#[$meta])*
        #[inline(always)]
        pub fn $name(key: &$key) -> Option<$value> {
            // SAFETY: plain data; the element lives as long as the map.
            let copy = |entry: *const $value| unsafe { *entry };
            Some(lookup::read(|| $map.get_ptr(key), copy)?.1)
        }
    };
}

getter!(endpoint, ENDPOINTS, EndpointKey, EndpointValue);
getter!(find_interface, INTERFACES, InterfaceKey, InterfaceValue);
getter!(source, SOURCES, SourceKey, SourceValue);
getter!(service, SERVICES, ServiceKey, ServiceValue);
getter!(backend, BACKENDS, BackendKey, BackendValue);
getter!(published, PUBLISHED, PublishedKey, PublishedValue);
getter!(
    local_address,
    LOCAL_ADDRESSES,
    LocalAddressKey,
    LocalAddressValue
);
getter!(site, SITES, SiteKey, SiteValue);
getter!(shortcut, SHORTCUTS, ShortcutKey, ShortcutValue);
getter!(nic, NICS, NicKey, NicValue);
getter!(host_flow, HOST_FLOWS, HostFlowKey, HostFlowValue);

#[btf_map(name = "sender")]
static SENDER: PerCpuArray<InterfaceValue, 1> = PerCpuArray::new();

/// The sender behind an interface. The copy is in a map of its own, because the stack has no room for it.
#[inline(always)]
pub fn interface(key: &InterfaceKey) -> Option<&'static InterfaceValue> {
    let place = SENDER.get_ptr_mut(0)?;
    // SAFETY: plain data in two maps; the element lives as long as its map.
    let copy = |entry| unsafe { ptr::copy_nonoverlapping(entry, place, 1) };
    lookup::read(|| INTERFACES.get_ptr(key), copy)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here, and each looks up one interface.
    Some(unsafe { &*place })
}

/// The node's own attachment to the ingress network, if it has one yet.
#[inline(always)]
pub fn own_interface() -> Option<InterfaceValue> {
    find_interface(&InterfaceKey { ifindex: 0 })
}

/// Whether an IPv4 address belongs to the ingress network, whoever has it. Not inlined: the callers' stacks have no room for the entry.
#[inline(never)]
pub fn is_on_ingress_network(addr_be: u32) -> bool {
    own_interface().is_some_and(|own| (addr_be ^ own.addr.to_be32()) & own.netmask_be == 0)
}

/// Whether an address of the ingress network is a node's. Not inlined, for the same reason.
#[inline(never)]
pub fn is_node(addr_be: u32) -> bool {
    let (vni, addr) = (INGRESS_VNI, Addr::from_be32(addr_be));
    endpoint(&EndpointKey { vni, addr }).is_some_and(|found| found.flags & ENDPOINT_HOST != 0)
}

/// The address by which a task knows a client: its own, or the network's gateway if the client's address also belongs to a network of this node's tasks.
/// Not inlined, for the same reason.
#[inline(never)]
pub fn seen_from(ifindex: u32, client_be: u32) -> u32 {
    if !is_allowed(TASK_SUBNETS, client_be) {
        return client_be;
    }
    find_interface(&InterfaceKey { ifindex }).map_or(client_be, |task| task.gateway.to_be32())
}

/// The backend's number in one slot of a service's table.
#[inline(always)]
pub fn maglev(key: &MaglevKey, slot: usize) -> Option<u32> {
    let copy = |table: *const MaglevTable| {
        // SAFETY: as in `getter`.
        let backends = unsafe { &(*table).backends };
        // SAFETY: the caller's slot is below the table's length; the verifier proves it again.
        unsafe { *backends.get_unchecked(slot) }
    };
    Some(lookup::read(|| MAGLEV.get_ptr(key), copy)?.1)
}

/// Whether an IPv4 client is on a list of `allowed`. Not inlined: the callers' stacks have no room for the key.
#[inline(never)]
pub fn is_allowed(list: u32, client_be: u32) -> bool {
    let client = AllowedClient {
        list,
        addr: Addr::from_be32(client_be),
    };
    ALLOWED.get(&Key::new(CLIENT_BITS, client)).is_some()
}

/// Whether an interface belongs to an encrypted tunnel.
#[inline(never)]
pub fn is_secure(ifindex: u32) -> bool {
    nic(&NicKey { ifindex }).is_some_and(|nic| nic.flags & NIC_SECURE != 0)
}

/// How packets are sent to another node.
#[inline(always)]
pub fn peer(node: Addr) -> PeerValue {
    let peer = PEERS.get_ptr(&PeerKey { node });
    // SAFETY: plain data. An element that is given to another node meanwhile costs one packet.
    peer.map_or_else(PeerValue::default, |peer| unsafe { *peer })
}

/// Whether VXLAN packets from this address are accepted.
#[inline(always)]
pub fn is_peer(node: Addr) -> bool {
    PEERS.get_ptr(&PeerKey { node }).is_some()
}

/// Whether an address is this node's own, outside of the overlay.
#[inline(always)]
pub fn is_local_address(addr: Addr) -> bool {
    LOCAL_ADDRESSES.get_ptr(&LocalAddressKey { addr }).is_some()
}
