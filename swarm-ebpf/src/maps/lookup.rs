//! Lookups in the maps. [`read`] copies an entry of a hash map that the agent or another CPU may
//! change at the same time.
//!
//! The kernel replaces an entry by a new element, and may give the memory of the old one to another
//! key immediately. So a copy is valid only if the key still has the same element afterwards. If
//! the key has another element by then, it has existed all the time and must not count as missing:
//! a packet to a published port would be reset by the node's own stack, and a connection would lose
//! its task.
//!
//! The kernel's own lookup can still miss a key that is replaced while the lookup passes another
//! key of the same bucket. And a copy is another key's if the element goes to that key and back
//! again between the two lookups.

use aya_ebpf::btf_maps::LruHashMap;
use aya_ebpf::btf_maps::lpm_trie::Key;
use core::ptr;
use swarm_common::Addr;
use swarm_common::allow_list::{AllowedClient, CLIENT_BITS};
use swarm_common::maps::{
    BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, EndpointKey, EndpointValue,
    HostFlowKey, HostFlowValue, InterfaceKey, InterfaceValue, MaglevKey, MaglevTable, MemberKey,
    MemberValue, NIC_WIREGUARD, NicKey, NicValue, PeerKey, PeerValue, ServiceKey, ServiceValue,
    SocketLbKey, SocketLbValue, SourceKey, SourceValue, vip_client,
};

use super::{
    ALLOWED, BACKEND_NODES, BACKENDS, ENDPOINTS, HOST_FLOWS, INTERFACES, MAGLEV, MEMBERS, NICS,
    PEERS, SERVICES, SOCKET_LB, SOURCES, VIP_CLIENTS,
};
use crate::global::global;

/// How many elements of one key are tried. The agent writes a key once in a change, so the second
/// is almost always the last.
const ELEMENTS: u32 = 3;

/// Copies from the element that `find` returns. Gives that element and what `copy` has returned.
#[inline(always)]
pub fn read<P: Copy + PartialEq, V>(
    find: impl Fn() -> Option<P>,
    mut copy: impl FnMut(P) -> V,
) -> Option<(P, V)> {
    let mut element = find()?;
    for _ in 0..ELEMENTS {
        let value = copy(element);
        let present = find()?;
        if present == element {
            return Some((element, value));
        }
        element = present;
    }
    None
}

macro_rules! getter {
    ($(#[$meta:meta])* $name:ident, $map:expr, $key:ty, $value:ty) => {
        $(#[$meta])*
        #[inline(always)]
        pub fn $name(key: &$key) -> Option<$value> {
            // SAFETY: plain data; the element lives as long as the map.
            let copy = |entry: *const $value| unsafe { *entry };
            Some(read(|| $map.get_ptr(key), copy)?.1)
        }
    };
}

getter!(copy_endpoint, ENDPOINTS, EndpointKey, EndpointValue);
getter!(copy_interface, INTERFACES, InterfaceKey, InterfaceValue);
getter!(copy_source, SOURCES, SourceKey, SourceValue);
getter!(service, SERVICES, ServiceKey, ServiceValue);
getter!(backend, BACKENDS, BackendKey, BackendValue);
getter!(
    backend_node,
    BACKEND_NODES,
    BackendNodeKey,
    BackendNodeValue
);
getter!(copy_member, MEMBERS, MemberKey, MemberValue);
getter!(socket_lb, SOCKET_LB, SocketLbKey, SocketLbValue);
getter!(nic, NICS, NicKey, NicValue);
getter!(host_flow, HOST_FLOWS, HostFlowKey, HostFlowValue);

/// The network on which the task behind an interface has this further address.
#[global(find_source)]
pub fn source(ifindex: u32, addr: &Addr) -> Option<u32> {
    Some(
        copy_source(&SourceKey {
            ifindex,
            addr: *addr,
        })?
        .vni,
    )
}

/// Copies the service with this VIP. Returns whether there is one.
#[global]
pub fn service_at(vni: u32, addr: &Addr, place: &mut ServiceValue) -> bool {
    let key = ServiceKey {
        vni,
        addr: *addr,
        port_be: 0,
        proto: 0,
        pad: 0,
    };
    service(&key).map(|found| *place = found).is_some()
}

/// Copies an entry of a group's list. Returns whether there is one.
#[global(find_member)]
pub fn member(vni: u32, group: &Addr, position: u32, place: &mut Addr) -> bool {
    let key = MemberKey {
        vni,
        group: *group,
        position,
    };
    copy_member(&key).map(|found| *place = found.addr).is_some()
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
    Some(read(|| MAGLEV.get_ptr(key), copy)?.1)
}

/// Whether a client is on a list of `allowed`.
#[global]
pub fn is_on_list(list: u32, client: &Addr) -> bool {
    let client = AllowedClient {
        list: AllowedClient::list_of(list, *client),
        addr: *client,
    };
    ALLOWED.get(&Key::new(CLIENT_BITS, client)).is_some()
}

/// Whether an interface belongs to an encrypted tunnel.
#[global]
pub fn is_wireguard(ifindex: u32) -> bool {
    nic(&NicKey { ifindex }).is_some_and(|nic| nic.flags & NIC_WIREGUARD != 0)
}

/// How packets are sent to another node.
#[inline(always)]
pub fn peer(node: &Addr) -> PeerValue {
    let peer = PEERS.get_ptr(&PeerKey { node: *node });
    // SAFETY: plain data. An element that is given to another node meanwhile costs one packet.
    peer.map_or_else(PeerValue::default, |peer| unsafe { *peer })
}

/// Whether VXLAN packets from this address are accepted.
#[global]
pub fn is_peer(node: &Addr) -> bool {
    PEERS.get_ptr(&PeerKey { node: *node }).is_some()
}

/// Whether the task behind an interface has ever sent to a VIP.
#[inline(always)]
pub fn is_vip_client(ifindex: u32) -> bool {
    VIP_CLIENTS
        .get(vip_client(ifindex))
        .is_some_and(|client| client.used != 0)
}

/// Records that the task behind an interface has sent to a VIP.
#[inline(always)]
pub fn note_vip_client(ifindex: u32) {
    if let Some(client) = VIP_CLIENTS.get_ptr_mut(vip_client(ifindex)) {
        // SAFETY: inside the map's value; volatile, as other CPUs read and write it meanwhile, all
        // of them the same value.
        let used = unsafe { &raw mut (*client).used };
        // Written only once, because all CPUs read this cache line.
        // SAFETY: as above.
        if unsafe { ptr::read_volatile(used) } == 0 {
            // SAFETY: as above.
            unsafe { ptr::write_volatile(used, 1) };
        }
    }
}

/// Writes an entry of an LRU map and reads it at once. The kernel prefers to evict entries that
/// nothing has read since it last scanned them. While a flood reads all others, the newest entry is
/// the only such one, and it would be gone before the reply that needs it.
#[inline(always)]
pub fn insert_lru<K: Copy + Ord + 'static, V: Copy + 'static, const N: usize>(
    map: &LruHashMap<K, V, N>,
    key: &K,
    value: &V,
    flags: u64,
) -> Result<(), i32> {
    map.insert(key, value, flags)?;
    let _read = map.get_ptr(key);
    Ok(())
}
