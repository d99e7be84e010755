//! The maps that the agent writes, with the conversion between the planner's types and the
//! kernel's. Only the types of Maglev tables differ: a list for the planner, an array for the
//! kernel.

use std::collections::BTreeMap;
use std::fmt::Debug;

use aya::Pod;
use swarm_abi::allow_list::{AllowedKey, AllowedValue};
use swarm_abi::maps::{
    BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, EndpointKey, EndpointValue,
    InterfaceKey, InterfaceValue, LocalAddressKey, LocalAddressValue, MAGLEV_SIZE, MaglevKey,
    MaglevTable, MemberKey, MemberValue, NicKey, NicValue, PeerKey, PeerValue, PublishedKey,
    PublishedValue, RangeValue, RuleKey, RuleValue, ServiceKey, ServiceValue, SocketLbKey,
    SocketLbValue, SourceKey, SourceValue, names,
};
use swarm_abi::maps::{IpsecKey, IpsecValue, NodeKey, NodeValue};
use swarm_agent_core::datapath::DesiredMaps;

/// One map written by the agent.
pub trait Table: 'static {
    /// Name of the map and of its pin.
    const NAME: &'static str;
    /// Key in the planner's form.
    type Key: Ord + Clone + Debug;
    /// Value in the planner's form.
    type Value: PartialEq + Clone + Debug;
    /// Key as the kernel stores it.
    type KernelKey: Pod + Send;
    /// Value as the kernel stores it.
    type KernelValue: Pod + Send;

    /// This map in a plan.
    fn of(maps: &DesiredMaps) -> &BTreeMap<Self::Key, Self::Value>;
    /// This map in a plan, for filling it.
    fn of_mut(maps: &mut DesiredMaps) -> &mut BTreeMap<Self::Key, Self::Value>;
    fn kernel_key(key: &Self::Key) -> Self::KernelKey;
    fn kernel_value(value: &Self::Value) -> Self::KernelValue;
    fn key(kernel: Self::KernelKey) -> Self::Key;
    fn value(kernel: Self::KernelValue) -> Self::Value;
}

macro_rules! plain_tables {
    ($($(#[$meta:meta])* $table:ident: $field:ident = $name:ident, $key:ty => $value:ty;)*) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, Copy)]
        pub struct $table;

        impl Table for $table {
            const NAME: &'static str = names::$name;
            type Key = $key;
            type Value = $value;
            type KernelKey = $key;
            type KernelValue = $value;

            fn of(maps: &DesiredMaps) -> &BTreeMap<$key, $value> {
                &maps.$field
            }
            fn of_mut(maps: &mut DesiredMaps) -> &mut BTreeMap<$key, $value> {
                &mut maps.$field
            }
            fn kernel_key(key: &$key) -> $key {
                *key
            }
            fn kernel_value(value: &$value) -> $value {
                *value
            }
            fn key(kernel: $key) -> $key {
                kernel
            }
            fn value(kernel: $value) -> $value {
                kernel
            }
        }
    )*};
}

plain_tables! {
    /// Where every overlay address lives.
    Endpoints: endpoints = ENDPOINTS, EndpointKey => EndpointValue;
    /// Identity of the host side of each veth.
    Interfaces: interfaces = INTERFACES, InterfaceKey => InterfaceValue;
    /// Further addresses a veth may send from.
    Sources: sources = SOURCES, SourceKey => SourceValue;
    /// VIPs.
    Services: services = SERVICES, ServiceKey => ServiceValue;
    /// VIPs with socket-level load balancing.
    SocketLb: shortcuts = SOCKET_LB, SocketLbKey => SocketLbValue;
    /// What the numbers in a Maglev table mean.
    Backends: backends = BACKENDS, BackendKey => BackendValue;
    /// Published ports.
    Published: published = PUBLISHED, PublishedKey => PublishedValue;
    /// Ports that are published at a single address.
    AddressPorts: address_ports = ADDRESS_PORTS, ServiceKey => PublishedValue;
    /// The other backend nodes of each published service.
    BackendNodes: sites = BACKEND_NODES, BackendNodeKey => BackendNodeValue;
    /// The allow-lists of published ports.
    Allowed: allowed = ALLOWED, AllowedKey => AllowedValue;
    /// Nodes whose VXLAN is accepted.
    Peers: peers = PEERS, PeerKey => PeerValue;
    /// The addresses of all nodes, and their ports with a policy.
    Nodes: nodes = NODES, NodeKey => NodeValue;
    /// The host's IPsec policies.
    Ipsec: ipsec = IPSEC, IpsecKey => IpsecValue;
    /// This node's own addresses.
    LocalAddresses: local_addresses = LOCAL_ADDRESSES, LocalAddressKey => LocalAddressValue;
    /// This node's interfaces outside of the overlay.
    Nics: nics = NICS, NicKey => NicValue;
    /// What each policy admits.
    PolicyRules: policy_rules = POLICY_RULES, RuleKey => RuleValue;
    /// The address ranges that each policy names.
    PolicyRanges: policy_ranges = POLICY_RANGES, AllowedKey => RangeValue;
    /// Who gets copies of multicast packets.
    Members: members = MEMBERS, MemberKey => MemberValue;
}

/// Which backend each slot of a service's hash table names.
#[derive(Debug, Clone, Copy)]
pub struct Maglev;

impl Table for Maglev {
    const NAME: &'static str = names::MAGLEV;
    type Key = u32;
    type Value = Vec<u32>;
    type KernelKey = MaglevKey;
    type KernelValue = MaglevTable;

    fn of(maps: &DesiredMaps) -> &BTreeMap<u32, Vec<u32>> {
        &maps.maglev
    }
    fn of_mut(maps: &mut DesiredMaps) -> &mut BTreeMap<u32, Vec<u32>> {
        &mut maps.maglev
    }
    fn kernel_key(key: &u32) -> MaglevKey {
        MaglevKey { service: *key }
    }
    /// A service without backends has an empty list: no slot names a backend.
    fn kernel_value(value: &Vec<u32>) -> MaglevTable {
        let mut table = MaglevTable {
            backends: [0; MAGLEV_SIZE],
        };
        for (slot, backend) in table.backends.iter_mut().zip(value) {
            *slot = *backend;
        }
        table
    }
    fn key(kernel: MaglevKey) -> u32 {
        kernel.service
    }
    fn value(kernel: MaglevTable) -> Vec<u32> {
        if kernel.backends.iter().all(|backend| *backend == 0) {
            Vec::new()
        } else {
            kernel.backends.to_vec()
        }
    }
}

/// An action for each table.
pub(crate) trait ForEachTable {
    type Error;

    fn visit<T: Table>(&mut self) -> Result<(), Self::Error>;

    fn visit_all(&mut self) -> Result<(), Self::Error> {
        self.visit::<Nics>()?;
        self.visit::<Ipsec>()?;
        self.visit::<Peers>()?;
        self.visit::<PolicyRules>()?;
        self.visit::<PolicyRanges>()?;
        self.visit::<Nodes>()?;
        self.visit::<Interfaces>()?;
        self.visit::<Sources>()?;
        self.visit::<Endpoints>()?;
        self.visit::<Members>()?;
        self.visit::<Backends>()?;
        self.visit::<Maglev>()?;
        self.visit::<Services>()?;
        self.visit::<SocketLb>()?;
        self.visit::<BackendNodes>()?;
        self.visit::<Allowed>()?;
        self.visit::<AddressPorts>()?;
        self.visit::<Published>()?;
        self.visit::<LocalAddresses>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maglev_tables_survive_the_kernels_form() {
        for table in [
            Vec::new(),
            (1..=1021).collect::<Vec<u32>>(),
            vec![7; MAGLEV_SIZE],
        ] {
            assert_eq!(Maglev::value(Maglev::kernel_value(&table)), table);
        }
    }

    #[test]
    fn every_table_is_visited() {
        struct Names(Vec<&'static str>);
        impl ForEachTable for Names {
            type Error = ();
            fn visit<T: Table>(&mut self) -> Result<(), ()> {
                self.0.push(T::NAME);
                Ok(())
            }
        }
        let (mut visited, mut all) = (Names(Vec::new()), names::TABLES);
        visited.visit_all().unwrap();
        visited.0.sort_unstable();
        all.sort_unstable();
        assert_eq!(visited.0, all);
    }
}
