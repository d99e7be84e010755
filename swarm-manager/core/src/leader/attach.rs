//! Attaches a node's standalone containers to attachable networks, and detaches them. The addresses
//! are stored in the node's object: they are no tasks, so nothing schedules, drains or lists them,
//! and they go with the node.

#[cfg(test)]
mod tests;

use alloc::{format, string::ToString as _, vec::Vec};

use swarm_model::{
    assignments::{AttachRequest, WantedNetwork},
    error::{Code, ControlError},
    id::{NetworkId, NodeId},
    limits::MAX_ATTACHED_BYTES,
    requests::find_network_among,
    store::{Draft, Store, overlap, size_of},
    types::{AttachedContainer, Network, NetworkAttachmentConfig, NodeState},
};

use super::{Leader, session};
use crate::allocator::{AllocationError, allocate_container};

/// Length of a container's identifier.
const CONTAINER_ID: usize = 64;

impl Leader {
    /// Whether every node on these networks has programmed the store at `index`. Nodes that are
    /// down do not count.
    pub fn is_programmed(&self, store: &Store, networks: &[NetworkId], index: u64) -> bool {
        let nodes = networks.iter().flat_map(|network| store.nodes_on(network));
        let mut late = nodes.filter(|id| self.programmed.reached(id) < index);
        late.all(|id| {
            let node = store.node(id);
            node.is_none_or(|node| node.status.state == NodeState::Down)
        })
    }
}

/// Gives a container of the node exactly the requested networks.
pub(super) fn decide(
    draft: &mut Draft<'_>,
    node: &NodeId,
    request: &AttachRequest,
) -> Result<(), ControlError> {
    let mut node = session::find(draft.node(node), node)?.clone();
    let containers = &mut node.containers;
    let (position, before) = match containers.binary_search_by(|it| it.id.cmp(&request.container)) {
        Ok(position) => (position, containers.remove(position).attachments),
        Err(position) => (position, Vec::new()),
    };
    if !request.networks.is_empty() {
        // A late request of a node that has left would block its networks until `node rm`.
        if node.status.state == NodeState::Down {
            return Err(ControlError::new(Code::Unavailable, "this node is down"));
        }
        check(request, size_of(&*containers))?;
        let wanted = find_networks(draft, request)?;
        let attached = AttachedContainer {
            id: request.container.clone(),
            names: request.names.clone(),
            has_net_admin: request.has_net_admin,
            attachments: allocate_container(draft, &wanted, &before).map_err(|it| refusal(&it))?,
        };
        containers.insert(position, attached);
    }
    draft.put_node(node);
    Ok(())
}

/// `others` is the size of the node's other containers.
fn check(request: &AttachRequest, others: usize) -> Result<(), ControlError> {
    let id = &request.container;
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if id.len() != CONTAINER_ID || !id.bytes().all(is_digit) {
        let text = format!("invalid container identifier {id:?}");
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    if others + size_of(request) > MAX_ATTACHED_BYTES {
        let text = format!(
            "the names and addresses of this node's containers on attachable networks would exceed {MAX_ATTACHED_BYTES} bytes"
        );
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    Ok(())
}

/// The requested networks by their identifiers, each with its request.
fn find_networks<'r>(
    draft: &Draft<'_>,
    request: &'r AttachRequest,
) -> Result<Vec<(NetworkAttachmentConfig, &'r WantedNetwork)>, ControlError> {
    let all: Vec<&Network> = draft.networks().collect();
    let (mut seen, mut found) = (Vec::new(), Vec::new());
    for wanted in &request.networks {
        let network = find_network_among(&all, &wanted.network)?;
        if !network.spec.attachable {
            let text = format!("network {} not manually attachable", wanted.network);
            return Err(ControlError::new(Code::PermissionDenied, text));
        }
        check_beside(network, &seen)?;
        seen.push(network);
        let config = NetworkAttachmentConfig {
            network: network.id.clone(),
            aliases: wanted.aliases.clone(),
            ..NetworkAttachmentConfig::default()
        };
        found.push((config, wanted));
    }
    Ok(found)
}

/// Refuses a network that is named twice, and networks on which one address would mean two peers.
fn check_beside(network: &Network, others: &[&Network]) -> Result<(), ControlError> {
    let name = &network.spec.annotations.name;
    for other in others {
        let text = if other.id == network.id {
            format!("network {name} is attached more than once")
        } else if overlap(network, other) {
            let other = &other.spec.annotations.name;
            format!(
                "networks {other} and {name} have overlapping subnets: a container cannot be attached to both"
            )
        } else {
            continue;
        };
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    Ok(())
}

fn refusal(error: &AllocationError) -> ControlError {
    let code = if let AllocationError::OutsideSubnet { .. } | AllocationError::NoIpv6 = error {
        Code::InvalidArgument
    } else {
        Code::FailedPrecondition
    };
    ControlError::new(code, error.to_string())
}
