//! `Status` of a network: how full its subnet is.

use std::collections::BTreeSet;

use serde_json::json;
use swarm_model::types::{Network, Node, Service, Task};

use super::NetworkResource;

impl NetworkResource {
    /// Counts the addresses. As in Docker, the subnet's first and last address are in use.
    pub fn add_status(
        &mut self,
        network: &Network,
        services: &[Service],
        tasks: &[Task],
        nodes: &[Node],
    ) {
        let Some(allocation) = network.allocation else {
            return;
        };
        let (subnet, wanted) = (allocation.subnet, network.spec.ipam.first());
        let endpoints = services
            .iter()
            .filter_map(|service| service.endpoint.as_ref());
        let live = tasks.iter().filter(|task| !task.status.state.is_terminal());
        let attachments = endpoints
            .flat_map(|endpoint| &endpoint.virtual_ips)
            .chain(live.flat_map(|task| &task.attachments))
            .chain(nodes.iter().flat_map(Node::attachments));
        let used: BTreeSet<u32> = attachments
            .filter(|attachment| attachment.network == network.id && attachment.has_address())
            .map(|attachment| attachment.address)
            .chain(
                wanted
                    .iter()
                    .flat_map(|pool| pool.reserved.values().copied()),
            )
            .chain([allocation.gateway])
            .map(|address| address.to_bits() & subnet.last_host())
            .chain([0, subnet.last_host()])
            .collect();
        let (first, last) = subnet.hosts_in(wanted.and_then(|pool| pool.range));
        let taken = used
            .iter()
            .filter(|host| (first..=last).contains(host))
            .count();
        let available = (first..=last).count() - taken;
        let counts = json!({"IPsInUse": used.len(), "DynamicIPsAvailable": available});
        self.status = Some(json!({"IPAM": {"Subnets": {subnet.to_string(): counts}}}));
    }
}
