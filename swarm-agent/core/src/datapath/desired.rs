//! The content that a node's maps should have.

use alloc::{collections::BTreeMap, vec::Vec};

use swarm_abi::maps::{IpsecKey, IpsecValue, NodeKey, NodeValue};
use swarm_abi::{
    allow_list::{AllowedKey, AllowedValue},
    maps::{
        BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, EndpointKey, EndpointValue,
        InterfaceKey, InterfaceValue, LocalAddressKey, LocalAddressValue, MemberKey, MemberValue,
        NicKey, NicValue, PeerKey, PeerValue, PublishedKey, PublishedValue, RangeValue, RuleKey,
        RuleValue, ServiceKey, ServiceValue, SocketLbKey, SocketLbValue, SourceKey, SourceValue,
    },
};
use swarm_model::types::Protocol;

/// The desired content of a node's maps. Names of fields and types are those of
/// `swarm_abi::maps`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredMaps {
    /// `endpoints`
    pub endpoints: BTreeMap<EndpointKey, EndpointValue>,
    /// `interfaces`
    pub interfaces: BTreeMap<InterfaceKey, InterfaceValue>,
    /// `sources`
    pub sources: BTreeMap<SourceKey, SourceValue>,
    /// `services`
    pub services: BTreeMap<ServiceKey, ServiceValue>,
    /// `shortcuts`
    pub shortcuts: BTreeMap<SocketLbKey, SocketLbValue>,
    /// `backends`
    pub backends: BTreeMap<BackendKey, BackendValue>,
    /// `maglev`: service number to one backend number per slot
    pub maglev: BTreeMap<u32, Vec<u32>>,
    /// `published`
    pub published: BTreeMap<PublishedKey, PublishedValue>,
    /// `address_ports`
    pub address_ports: BTreeMap<ServiceKey, PublishedValue>,
    /// `sites`
    pub sites: BTreeMap<BackendNodeKey, BackendNodeValue>,
    /// `allowed`
    pub allowed: BTreeMap<AllowedKey, AllowedValue>,
    /// `peers`
    pub peers: BTreeMap<PeerKey, PeerValue>,
    /// `nodes`
    pub nodes: BTreeMap<NodeKey, NodeValue>,
    /// `ipsec`
    pub ipsec: BTreeMap<IpsecKey, IpsecValue>,
    /// `local_addresses`
    pub local_addresses: BTreeMap<LocalAddressKey, LocalAddressValue>,
    /// `nics`
    pub nics: BTreeMap<NicKey, NicValue>,
    /// `policy_rules`
    pub policy_rules: BTreeMap<RuleKey, RuleValue>,
    /// `policy_ranges`
    pub policy_ranges: BTreeMap<AllowedKey, RangeValue>,
    /// `members`
    pub members: BTreeMap<MemberKey, MemberValue>,
}

/// The flag, if it is set.
pub(super) const fn flag(is_set: bool, flag: u32) -> u32 {
    if is_set { flag } else { 0 }
}

/// `None` for protocols whose ports the data path cannot publish.
pub(super) fn port_key(protocol: Protocol, port: u16) -> Option<PublishedKey> {
    let proto = match protocol {
        Protocol::Tcp => swarm_abi::hdr::ipproto::TCP,
        Protocol::Udp => swarm_abi::hdr::ipproto::UDP,
        Protocol::Sctp => return None,
    };
    Some(PublishedKey {
        port_be: port.to_be(),
        proto,
        pad: 0,
    })
}
