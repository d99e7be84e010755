//! Numbers for host-mode ports whose user gave none: free on the task's node, from the range of all
//! ports that are chosen.
//!
//! The search begins at the end of the range, and the one for ports of the mesh at its beginning,
//! so that the two rarely meet.

use alloc::collections::{BTreeMap, BTreeSet};

use swarm_model::{
    store::Draft,
    types::{DYNAMIC_PORTS, Node, NodeNetwork, PortConfig, Protocol, PublishMode, Task},
};

use super::placements::Usage;

/// Chooses the numbers of the task's ports on `node`. `false`: too few are free.
pub(super) fn number(draft: &Draft<'_>, node: &Node, usage: &Usage, task: &mut Task) -> bool {
    if task.spec.node_network == Some(NodeNetwork::Host) {
        return true; // nothing would lead from the number to the task
    }
    let service = task.service.clone();
    let Some(endpoint) = &mut task.endpoint else {
        return true;
    };
    let description = node.description.as_ref();
    let held = description.map_or(&[][..], |found| found.held_ports.as_slice());
    let is_unnumbered =
        |port: &PortConfig| port.publish_mode == PublishMode::Host && port.published_port == 0;
    if !endpoint.ports.iter().any(is_unnumbered) {
        return true;
    }
    let held = held.iter().map(|held| (held.protocol, held.port));
    let named = endpoint.ports.iter().map(PortConfig::published);
    let avoided: BTreeSet<(Protocol, u16)> = held.chain(named).collect();
    // Each search goes on where the last one for its protocol has ended.
    let mut candidates = BTreeMap::new();
    for port in endpoint.ports.iter_mut().filter(|port| is_unnumbered(port)) {
        let protocol = port.protocol;
        let is_free = |number: &u16| {
            !usage.host_ports.contains_key(&(protocol, *number))
                && !avoided.contains(&(protocol, *number))
                && !draft.port_taken(protocol, *number, &service)
        };
        let numbers = candidates.entry(protocol).or_insert(DYNAMIC_PORTS);
        let Some(free) = numbers.rfind(is_free) else {
            return false;
        };
        port.published_port = free;
    }
    true
}
