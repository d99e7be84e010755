//! The entries of `nodes`: the addresses of all nodes, and their published ports with a policy.
//! This node's own come from the leader too, so that it trusts no sender to have judged more than
//! the others know of.

use alloc::vec::Vec;

use swarm_abi::{
    Addr,
    maps::{NODE_JUDGES, NODE_PROTECTED, NodeKey, NodePort, NodeValue},
};
use swarm_model::{
    assignments::Peer,
    id::ServiceId,
    types::{PortConfig, PublishMode},
};

use crate::datapath::{
    desired::{DesiredMaps, flag, port_key},
    party,
    policy::Scope,
    view::View,
};

/// Adds the entries.
pub(super) fn plan_nodes(view: &View<'_>, maps: &mut DesiredMaps) {
    for service in &view.services {
        let policy = (view.policies).number(Scope::Incoming(Some(&service.id), view.ingress));
        let ports = service.ports.iter();
        for port in ports.filter(|it| policy != 0 && it.publish_mode == PublishMode::Ingress) {
            add_port(Addr::NONE, &service.id, port, policy, maps);
        }
    }
    let has_mesh_policy = !maps.nodes.is_empty();
    if let Some(own) = view.this_node {
        add_node(view, own, false, maps);
    }
    for peer in view.peers.values() {
        let is_protected = has_mesh_policy || !peer.protected_ports.is_empty();
        add_node(view, peer, is_protected, maps);
    }
}

fn add_node(view: &View<'_>, node: &Peer, is_protected: bool, maps: &mut DesiredMaps) {
    let mut addresses: Vec<Addr> = node.addresses.iter().map(|it| (*it).into()).collect();
    addresses.push(node.data_path_addr.into());
    // The sender cannot know whose ports an ingress address leads to, so no node trusts its verdict.
    addresses.retain(|it| {
        !view
            .assignments
            .holders()
            .any(|held| Addr::from(held.address) == *it)
    });
    // A description that a release before 0.4.0 stored has no addresses, until its agent returns.
    let flags = flag(!node.addresses.is_empty(), NODE_JUDGES) | flag(is_protected, NODE_PROTECTED);
    for addr in addresses.into_iter().filter(|it| !it.is_none()) {
        let key = NodeKey {
            prefix_len: NodePort::ADDR_BITS,
            at: NodePort {
                addr,
                ..NodePort::default()
            },
        };
        let value = NodeValue {
            flags,
            party: party::of_node(&node.node),
            ..NodeValue::default()
        };
        maps.nodes.entry(key).or_insert(value);
        for protected in &node.protected_ports {
            let policy = (view.policies).number(Scope::Incoming(Some(&protected.service), None));
            add_port(addr, &protected.service, &protected.port, policy, maps);
        }
    }
}

fn add_port(
    addr: Addr,
    service: &ServiceId,
    port: &PortConfig,
    policy: u32,
    maps: &mut DesiredMaps,
) {
    let Some(published) = port_key(port.protocol, port.published_port).filter(|_| policy != 0)
    else {
        return;
    };
    let key = NodeKey {
        prefix_len: NodePort::BITS,
        at: NodePort {
            addr,
            port_be: published.port_be,
            proto: published.proto,
            pad: 0,
        },
    };
    let value = NodeValue {
        policy,
        party: party::of_service(service),
        target_port_be: port.target_port.to_be(),
        ..NodeValue::default()
    };
    maps.nodes.entry(key).or_insert(value);
}
