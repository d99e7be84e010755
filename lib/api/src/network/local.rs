//! The networks `bridge`, `host` and `none` of the nodes. They have other identifiers for services
//! than for their node.

use swarm_model::{
    id::ID_LEN,
    time::Timestamp,
    types::{NetworkDriver, NodeNetwork},
};

use crate::{
    json::{enum_names::EnumName as _, rfc3339},
    network::NetworkResource,
};

/// The label by which Docker marks these networks.
const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// The identifier for services. It is the same in every swarm, because every node has the network.
pub fn id(network: NodeNetwork) -> String {
    format!("{:0>ID_LEN$}", network.api_name())
}

/// The network that a service names, by its name or identifier.
pub fn find(reference: &str) -> Option<NodeNetwork> {
    let is_id = reference.len() == ID_LEN;
    let name = if is_id {
        reference.trim_start_matches('0')
    } else {
        reference
    };
    NodeNetwork::from_api_name(name).ok()
}

/// Makes the entry of the network.
pub fn entry(network: NodeNetwork) -> NetworkResource {
    NetworkResource {
        name: String::from(network.api_name()),
        id: id(network),
        created: rfc3339(Timestamp::default()),
        scope: String::from("swarm"),
        driver: String::from(match network {
            NodeNetwork::Bridge => NetworkDriver::Bridge,
            NodeNetwork::Host => NetworkDriver::Host,
            NodeNetwork::None => NetworkDriver::Null,
        }),
        enable_ipv4: true,
        labels: Some([(PREDEFINED_LABEL.to_owned(), String::from("true"))].into()),
        ..NetworkResource::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_of_nodes_are_found_by_name_and_identifier() {
        for network in [NodeNetwork::Bridge, NodeNetwork::Host, NodeNetwork::None] {
            let id = id(network);
            assert_eq!(id.len(), ID_LEN);
            assert_eq!([find(&id), find(network.api_name())], [Some(network); 2]);
        }
        assert_eq!(find("0host"), None);
    }
}
