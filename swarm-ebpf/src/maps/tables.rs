//! The tables that the agent writes, each in two copies.
//!
//! The kernel gives the memory of a replaced or removed element to another key at once, also while
//! a program reads it. So the agent never writes a copy that a program may read: it writes the idle
//! one, flips [`Meta::flips`], and waits for an RCU grace period before it touches the other. A
//! program keeps the `Side` with which it has begun. It sees all of one plan, and every value stays
//! as it is until the program returns.
//!
//! So lookups return references into the tables. A global function cannot return one; those that need
//! a stack frame for their key are `#[inline(never)]` instead.

#[cfg(target_arch = "bpf")]
use aya_ebpf::btf_maps::ArrayOfMaps;
use aya_ebpf::btf_maps::lpm_trie::{Key, LpmTrie};
use aya_ebpf::btf_maps::{Array, HashMap};
use aya_ebpf::macros::btf_map;
use swarm_abi::allow_list::{AllowedClient, AllowedValue};
use swarm_abi::maps::{
    BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, EndpointKey, EndpointValue,
    InterfaceKey, InterfaceValue, IpsecEnds, IpsecValue, LocalAddressKey, LocalAddressValue,
    MaglevKey, MaglevTable, MemberKey, MemberValue, Meta, NicKey, NicValue, NodePort, NodeValue,
    PeerKey, PeerValue, PublishedKey, PublishedValue, RangeValue, RuleValue, ServiceKey,
    ServiceValue, SocketLbKey, SocketLbValue, SourceKey, SourceValue, Traffic, capacity,
};

use super::SPARSE;
use crate::global::Argument;
use crate::scratch::Side;
use crate::shared::{Shared, SharedMap, load};

#[btf_map(name = "meta")]
pub static META: Array<Meta, 1> = Array::new();

/// Reads [`Meta::flips`] exactly once. The address of every table depends on the result, which
/// orders the lookups after this load on arm64.
#[inline(always)]
pub(super) fn read_flips(meta: &Shared<Meta>) -> u32 {
    load!(meta.flips)
}

impl Side {
    #[inline(always)]
    pub(super) const fn of(flips: u32) -> Self {
        Self(flips & 1)
    }

    /// For a socket program, which has no context and passes this on instead.
    #[inline(always)]
    pub fn of_socket_call() -> Self {
        Self::of(META.shared(0).map_or(0, read_flips))
    }
}

impl Argument for Side {
    type Raw = u32;

    #[inline(always)]
    fn into_raw(self) -> u32 {
        self.0
    }

    #[inline(always)]
    unsafe fn from_raw(raw: u32) -> Option<Self> {
        Some(Self(raw))
    }
}

/// Declares a table, and a method of [`Side`] that looks a key up in it. The host has one thread and
/// one copy. The prefixes are those of `swarm_abi::maps::names`.
macro_rules! table {
    ($find:ident, $static:ident, $name:literal, $map:ty, $key:ty => $value:ty) => {
        #[btf_map(name = $name)]
        pub static $static: $map = <$map>::new();

        impl Side {
            #[inline(always)]
            pub fn $find(self, key: &$key) -> Option<&'static $value> {
                #[cfg(target_arch = "bpf")]
                let map = {
                    #[unsafe(link_section = ".maps")]
                    #[unsafe(export_name = concat!("alt_", $name))]
                    static ALTERNATE: $map = <$map>::new();
                    #[unsafe(link_section = ".maps")]
                    #[unsafe(export_name = concat!("two_", $name))]
                    static COPIES: ArrayOfMaps<$map, 2> = ArrayOfMaps::new();
                    COPIES.get(self.0)?
                };
                #[cfg(not(target_arch = "bpf"))]
                let map = &$static;
                let value: *const $value = map.get_ptr(key)?;
                // SAFETY: nothing writes this copy until the program has returned.
                Some(unsafe { &*value })
            }
        }
    };
}

/// Gives tries the method that hash maps have.
trait GetPtr<K, V> {
    fn get_ptr(&self, key: &Key<K>) -> Option<*const V>;
}

macro_rules! hash_tables {
    ($($find:ident, $static:ident = $name:literal: $key:ty => $value:ty;)*) => {$(
        table!($find, $static, $name, HashMap<$key, $value, { capacity::$static }, SPARSE>, $key => $value);
    )*};
}

macro_rules! tries {
    ($($find:ident, $static:ident = $name:literal, $capacity:ident: $key:ty => $value:ty;)*) => {$(
        table!($find, $static, $name, LpmTrie<$key, $value, { capacity::$capacity }>, Key<$key> => $value);

        impl GetPtr<$key, $value> for LpmTrie<$key, $value, { capacity::$capacity }> {
            #[inline(always)]
            fn get_ptr(&self, key: &Key<$key>) -> Option<*const $value> {
                self.get(key).map(core::ptr::from_ref)
            }
        }
    )*};
}

hash_tables! {
    endpoint, ENDPOINTS = "endpoints": EndpointKey => EndpointValue;
    interface, INTERFACES = "interfaces": InterfaceKey => InterfaceValue;
    source, SOURCES = "sources": SourceKey => SourceValue;
    service, SERVICES = "services": ServiceKey => ServiceValue;
    socket_lb, SOCKET_LB = "shortcuts": SocketLbKey => SocketLbValue;
    backend, BACKENDS = "backends": BackendKey => BackendValue;
    maglev, MAGLEV = "maglev": MaglevKey => MaglevTable;
    published, PUBLISHED = "published": PublishedKey => PublishedValue;
    address_port, ADDRESS_PORTS = "address_ports": ServiceKey => PublishedValue;
    backend_node, BACKEND_NODES = "sites": BackendNodeKey => BackendNodeValue;
    member, MEMBERS = "members": MemberKey => MemberValue;
    peer, PEERS = "peers": PeerKey => PeerValue;
    local_address, LOCAL_ADDRESSES = "local_addresses": LocalAddressKey => LocalAddressValue;
    nic, NICS = "nics": NicKey => NicValue;
}

tries! {
    allowed, ALLOWED = "allowed", ALLOWED: AllowedClient => AllowedValue;
    policy_rule, POLICY_RULES = "policy_rules", POLICY_RULES: Traffic => RuleValue;
    policy_range, POLICY_RANGES = "policy_ranges", POLICY_RULES: AllowedClient => RangeValue;
    node, NODES = "nodes", NODES: NodePort => NodeValue;
    ipsec, IPSEC = "ipsec", IPSEC: IpsecEnds => IpsecValue;
}
