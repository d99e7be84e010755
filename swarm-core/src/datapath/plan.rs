//! Plans the data path of one node: computes the content of every map from the node's assignments
//! and its interfaces.
//!
//! Endpoints of this node are taken from its interfaces instead of its assignments. So they are
//! reachable before the managers have advertised them to other nodes, and never point at a removed
//! interface.

use swarm_common::{
    Addr,
    maps::{
        LocalAddressKey, LocalAddressValue, NIC_UNTRUSTED, NIC_WIREGUARD, NicKey, NicValue,
        PEER_FAILOVER, PEER_GRO, PEER_POLICY, PeerKey, PeerValue,
    },
};

use super::{
    announced,
    balancing::balancing,
    desired::{DesiredMaps, flag},
    endpoint_plan::{local_endpoints, remote_endpoints},
    facts::{HostNetwork, LocalFacts},
    ipsec::plan_ipsec,
    ipv6,
    nodes::plan_nodes,
    policy::plan_policies,
    published::published,
    socket_lb::socket_lb_entries,
    standalone_plan,
    view::View,
};
use crate::{dispatch::Assignments, feature_level};

/// Computes the desired content of the node's maps.
pub fn plan(assignments: &Assignments, facts: &LocalFacts) -> DesiredMaps {
    let view = View::new(assignments, facts);
    let mut maps = DesiredMaps::default();
    local_endpoints(&view, &mut maps);
    standalone_plan::plan_interfaces(&view, &mut maps);
    remote_endpoints(&view, &mut maps);
    let tables = balancing(&view, &mut maps);
    published(&view, &tables, &mut maps);
    socket_lb_entries(&view, &mut maps);
    plan_policies(&view.policies, &mut maps);
    announced::members(&view, &mut maps);
    ipv6::add_entries(&view, &mut maps);
    announced::floating_addresses(&view, &mut maps);
    for peer in view.peers.values() {
        let node = Addr::from(peer.data_path_addr);
        let merges = peer.feature_level >= feature_level::MERGING;
        let secure = view.facts.secure.get(&peer.node);
        let value = PeerValue {
            flags: flag(merges, PEER_GRO)
                | flag(peer.feature_level >= feature_level::POLICY, PEER_POLICY)
                | flag(peer.feature_level >= feature_level::FAILOVER, PEER_FAILOVER),
            secure_ifindex: secure.copied().unwrap_or_default(),
        };
        maps.peers.insert(PeerKey { node }, value);
    }
    plan_nodes(&view, &mut maps);
    host_network(&facts.network, &mut maps);
    plan_ipsec(&facts.network.ipsec, &mut maps);
    maps
}

fn host_network(network: &HostNetwork, maps: &mut DesiredMaps) {
    for (address, ifindex) in &network.addresses {
        maps.local_addresses.insert(
            LocalAddressKey {
                addr: Addr::from(*address),
            },
            LocalAddressValue { ifindex: *ifindex },
        );
    }
    for nic in &network.nics {
        let key = NicKey {
            ifindex: nic.ifindex,
        };
        let value = NicValue {
            addr: nic.address.map_or(Addr::NONE, Addr::from),
            addr6: nic.ipv6.map_or(Addr::NONE, Addr::from),
            mtu: nic.mtu,
            flags: flag(nic.is_untrusted, NIC_UNTRUSTED) | flag(nic.is_wireguard, NIC_WIREGUARD),
        };
        maps.nics.insert(key, value);
    }
}

#[cfg(test)]
mod tests;
