//! The numbers of the parties of the traffic matrix. Each is a hash of an identifier, so it means
//! the same after a restart of the agent, and is not given to the next holder of an address.

use swarm_abi::maps::{FIRST_PARTY, PARTY_NODE};
use swarm_model::{
    assignments::EndpointInfo,
    hash,
    id::{ID_LEN, NodeId, ServiceId},
};

pub(crate) fn of_service(id: &ServiceId) -> u32 {
    number(id.as_str())
}

/// Other nodes know only the beginning of a container's identifier.
pub(super) fn of_container(id: &str) -> u32 {
    number(id.get(..ID_LEN).unwrap_or(id))
}

pub(super) fn of_node(id: &NodeId) -> u32 {
    PARTY_NODE | number(id.as_str())
}

pub(super) fn of_endpoint(endpoint: &EndpointInfo) -> u32 {
    match (&endpoint.service, &endpoint.task) {
        (Some(service), _) => of_service(service),
        (None, Some(container)) => of_container(container.as_str()),
        (None, None) => of_node(&endpoint.node),
    }
}

/// A number of 31 bits.
fn number(id: &str) -> u32 {
    let bits = hash::mix(hash::of_bytes(&[id.as_bytes()])) >> 33;
    u32::try_from(bits).unwrap_or_default().max(FIRST_PARTY)
}
