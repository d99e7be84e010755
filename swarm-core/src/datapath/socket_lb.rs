//! Socket-level load balancing: services whose VIPs are translated when a task's socket connects
//! (`swarm.traffic.translate=connect`). Such a connection has no conntrack entry, so only the agent
//! can abort it when the backend is lost.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::net::Ipv4Addr;

use swarm_common::{
    Addr,
    maps::{ServiceKey, SocketLbKey, SocketLbValue},
};

use super::plan::{DesiredMaps, Owner, View};
use crate::{
    dispatch::{Assignment, AssignmentKey, Assignments, ServiceInfo},
    id::{NetworkId, ServiceId},
    labels::traffic::Rules,
    model::Attachment,
};

fn uses_socket_lb(service: &ServiceInfo) -> bool {
    Rules::read(&service.labels).is_ok_and(|rules| rules.at_connect)
}

/// Plans an entry for each task of this node and each such address on its networks. On the ingress
/// network every packet has to be checked.
pub(super) fn socket_lb_entries(view: &View<'_>, maps: &mut DesiredMaps) {
    let services = view
        .services
        .iter()
        .filter(|service| !service.removed && uses_socket_lb(service));
    let addresses = services.flat_map(|service| &service.virtual_ips);
    for vip in addresses.filter(|vip| Some(&vip.network) != view.ingress) {
        let addr = Addr::from(vip.address);
        let key = view.vni(Some(&vip.network)).map(|vni| ServiceKey {
            vni,
            addr,
            ..ServiceKey::default()
        });
        let Some(&service) = key.and_then(|key| maps.services.get(&key)) else {
            continue;
        };
        for task in view
            .facts
            .interfaces
            .iter()
            .filter(|task| task.network.as_ref() == Some(&vip.network))
        {
            let (netns, client) = (task.netns, Addr::from(task.address));
            maps.shortcuts.insert(
                SocketLbKey { netns, addr },
                SocketLbValue { service, client },
            );
        }
    }
}

/// A task or standalone container of this node, with its networks.
fn client(item: &Assignment) -> Option<(Owner, &[Attachment])> {
    if let Assignment::Task(task) = item {
        Some((Owner::Task(task.id.clone()), &task.attachments))
    } else if let Assignment::Container(own) = item {
        Some((Owner::Container(own.id.clone()), &own.attachments))
    } else {
        None
    }
}

/// The backends to which sockets of this node's tasks may have been connected, also before their
/// service lost its label.
#[derive(Debug, Default)]
pub struct SocketLbBackends(BTreeSet<(NetworkId, Ipv4Addr)>);

impl SocketLbBackends {
    /// Takes the next assignments. Returns for each container of this node the backends that it has
    /// lost since the last ones.
    pub fn follow(&mut self, assignments: &Assignments) -> BTreeMap<Owner, Vec<Ipv4Addr>> {
        let is_gone = |(network, address): &(NetworkId, Ipv4Addr)| {
            !assignments.contains_key(&AssignmentKey::Endpoint(network.clone(), *address))
        };
        let mut lost: BTreeMap<Owner, Vec<Ipv4Addr>> = BTreeMap::new();
        for (network, address) in self.0.extract_if(.., is_gone) {
            for (owner, attachments) in assignments.values().filter_map(client) {
                if attachments.iter().any(|on| on.network == network) {
                    lost.entry(owner).or_default().push(address);
                }
            }
        }
        let is_chosen = |id: &ServiceId| {
            let found = assignments.get(&AssignmentKey::Service(id.clone()));
            matches!(found, Some(Assignment::Service(service)) if uses_socket_lb(service))
        };
        for item in assignments.values() {
            if let Assignment::Endpoint(endpoint) = item
                && endpoint.service.as_ref().is_some_and(is_chosen)
            {
                self.0.insert((endpoint.network.clone(), endpoint.address));
            }
        }
        lost
    }
}
