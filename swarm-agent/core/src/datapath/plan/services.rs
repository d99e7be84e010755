//! What a service's endpoints on one network decide: the backends of its table, their count in its
//! VIPs and ports, and its backend nodes.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use swarm_abi::maps::{
    BackendNodeKey, BackendNodeValue, HAS_FALLBACK, MIXED_TARGETS, PublishedKey, PublishedValue,
    ServiceKey, ServiceValue, WAKES, fallback_table,
};
use swarm_model::{
    assignments::{Assignments, EndpointInfo, Peer},
    id::{NetworkId, NodeId, ServiceId},
    labels::traffic::Rules,
};

use super::{draft::Draft, published::Meshed, tables::Backends};
use crate::datapath::{
    balancing::{Balanced, Tables},
    desired::{DesiredMaps, flag},
    view::View,
};

/// A service on one network.
pub(super) type ServiceOn = (ServiceId, NetworkId);

/// A service's table on one network, and the entries that lead to it.
#[derive(Debug, Default)]
pub(super) struct Frontends {
    pub(super) table: u32,
    prefers_local: bool,
    /// The table of the backends that it does not prefer, unless another table has that number.
    pub(super) fallback: Option<u32>,
    is_meshed: bool,
    /// Whether a port of the mesh has an allow list.
    pub(super) is_restricted: bool,
    vips: Vec<(ServiceKey, ServiceValue)>,
    ports: Vec<(PublishedKey, PublishedValue)>,
}

/// Those of every service. `maps` says who has got a VIP or a port that several services have.
pub(super) fn frontends(
    view: &View<'_>,
    tables: &Tables<'_>,
    meshed: &Meshed,
    maps: &DesiredMaps,
) -> BTreeMap<ServiceOn, Frontends> {
    let mut by_number = BTreeMap::new();
    let numbers: BTreeSet<u32> = tables.values().map(|table| table.number).collect();
    for (balanced, table) in tables {
        if let Balanced::Service(service, network) = *balanced {
            let rules = view.service(service).map(|it| Rules::read(&it.labels));
            let prefers_local = rules.is_some_and(|it| it.is_ok_and(|rules| rules.prefer_local));
            let fallback = fallback_table(table.number);
            let frontends = Frontends {
                table: table.number,
                prefers_local,
                fallback: (prefers_local && !numbers.contains(&fallback)).then_some(fallback),
                is_meshed: meshed.contains_key(&table.number),
                is_restricted: meshed.get(&table.number) == Some(&true),
                ..Frontends::default()
            };
            let on = (service.clone(), network.clone());
            by_number.insert(table.number, (on, frontends));
        }
    }
    for (key, value) in &maps.services {
        if let Some((_, frontends)) = by_number.get_mut(&value.service) {
            frontends.vips.push((*key, *value));
        }
    }
    for (key, value) in &maps.published {
        if let Some((_, frontends)) = by_number.get_mut(&value.service) {
            frontends.ports.push((*key, *value));
        }
    }
    by_number.into_values().collect()
}

impl Frontends {
    /// Divides the endpoints that get new connections among the table and the fallback table. The
    /// first has only those of this node, if it has some and the service prefers them.
    pub(super) fn backends(
        &self,
        vni: u32,
        active: &[&EndpointInfo],
        node: &NodeId,
    ) -> [Backends; 2] {
        let is_local_only = self.prefers_local && active.iter().any(|it| it.node == *node);
        let (mut chosen, mut others) = (Backends::new(), Backends::new());
        for endpoint in active {
            let backend = (vni, endpoint.address);
            if !is_local_only || endpoint.node == *node {
                chosen.insert(backend, endpoint.weight);
            } else if self.fallback.is_some() {
                others.insert(backend, endpoint.weight);
            }
        }
        [chosen, others]
    }

    /// Completes the entries, for tables with these backends.
    pub(super) fn write(
        &self,
        [chosen, others]: &[Backends; 2],
        peers: &[&Peer],
        has_mixed_targets: bool,
        draft: &mut Draft,
    ) {
        let backend_count = u32::try_from(chosen.len() + others.len()).unwrap_or(u32::MAX);
        let fallback = flag(!others.is_empty(), HAS_FALLBACK);
        for &(key, value) in &self.vips {
            let value = ServiceValue {
                backend_count,
                // Tasks do not reach the VIP of a restricted port, so they wake nothing there.
                flags: (value.flags | fallback) & !flag(self.is_restricted, WAKES),
                ..value
            };
            draft.set(|maps| &mut maps.services, key, Some(value));
        }
        if !self.is_meshed {
            return;
        }
        for &(key, value) in &self.ports {
            let is_former = value.backend_count == 0;
            let value = PublishedValue {
                backend_count: if is_former { 0 } else { backend_count },
                flags: value.flags | fallback | flag(has_mixed_targets, MIXED_TARGETS),
                ..value
            };
            draft.set(|maps| &mut maps.published, key, Some(value));
        }
        // The other backend nodes are probed for the service's connections.
        let service = self.table;
        let nodes = peers.iter().map(|peer| BackendNodeValue {
            node: peer.data_path_addr.into(),
        });
        let key = |position| BackendNodeKey { service, position };
        draft.set_list(|maps| &mut maps.sites, key, nodes);
    }
}

/// The other nodes with one of these endpoints.
pub(super) fn peers<'a>(
    assignments: &'a Assignments,
    endpoints: &[&EndpointInfo],
    own: &NodeId,
) -> Vec<&'a Peer> {
    let nodes: BTreeSet<&NodeId> = endpoints.iter().map(|it| &it.node).collect();
    // A probe ends at a lost node, whose tasks count as draining.
    let first: BTreeSet<&NodeId> = endpoints
        .iter()
        .filter(|it| !it.draining)
        .map(|it| &it.node)
        .collect();
    let others = first
        .iter()
        .chain(nodes.difference(&first))
        .filter(|node| **node != own);
    others.filter_map(|node| assignments.peer(node)).collect()
}
