//! Creating and removing networks. Services can use a network as soon as it is stored; the leader
//! allocates its subnet and VNI.

use alloc::{format, string::String};

use swarm_model::{
    error::{Code, ControlError},
    id::{NetworkId, Random},
    network_options,
    store::{Conflict, Object, ObjectId, Store, Transaction, check_unused, overlap_in_ipv6},
    time::Timestamp,
    types::{Annotations, INGRESS_NETWORK, Network, NetworkDriver, NetworkSpec},
};

use super::validate::{self, sizes};
use crate::allocator::{clashing_network, pool_is_exhausted};

/// The specification of the routing mesh's network.
pub(super) fn ingress_spec() -> NetworkSpec {
    NetworkSpec {
        annotations: Annotations {
            name: String::from(INGRESS_NETWORK),
            ..Annotations::default()
        },
        driver: NetworkDriver::Overlay,
        ingress: true,
        ..NetworkSpec::default()
    }
}

/// Creates a network. Several may have the same subnet; only the ingress network's is its own.
/// SwarmKit stores a second network with the same subnet, which then never works.
pub fn create_network(
    store: &Store,
    mut spec: NetworkSpec,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<(NetworkId, Transaction), ControlError> {
    if !spec.ingress && !spec.driver.bypasses_data_path() && is_encrypted_by_default(store) {
        let options = &mut spec.options;
        options
            .entry(String::from(network_options::ENCRYPTED))
            .or_default();
    }
    sizes::object("network", &spec, None)?;
    validate::network_spec(&spec)?;
    let name = &spec.annotations.name;
    if store.network_by_name(name).is_some() {
        return Err(ControlError::new(
            Code::AlreadyExists,
            format!("network with name {name} already exists"),
        ));
    }
    if let Some(present) = store.ingress_network().filter(|_| spec.ingress) {
        return Err(Conflict::SecondIngress(present.id.clone()).into());
    }
    check_subnets(store, &spec)?;
    let network = Network {
        id: NetworkId::random(rng),
        spec,
        ..Network::default()
    };
    let is_ingress = |other: &&Network| other.spec.ingress || network.spec.ingress;
    if let Some(other) = store
        .networks()
        .filter(is_ingress)
        .find(|it| overlap_in_ipv6(&network, it))
    {
        let name = &other.spec.annotations.name;
        let text = format!("the IPv6 subnet overlaps with that of network {name}");
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    let id = network.id.clone();
    Ok((id, Transaction::new(now).create(Object::Network(network))))
}

fn is_encrypted_by_default(store: &Store) -> bool {
    let labels = store
        .cluster()
        .map(|cluster| &cluster.spec.annotations.labels);
    labels.is_some_and(network_options::is_encrypted_by_default)
}

fn check_subnets(store: &Store, spec: &NetworkSpec) -> Result<(), ControlError> {
    for wanted in &spec.ipam {
        if let Some(other) = clashing_network(store, spec, wanted.subnet) {
            let conflict = Conflict::SubnetTaken {
                subnet: wanted.subnet,
                holder: other.id.clone(),
                name: other.spec.annotations.name.clone(),
            };
            return Err(conflict.into());
        }
    }
    let needs_subnet = spec.ipam.is_empty() && !spec.no_ipv4 && !spec.is_configured_by_nodes();
    if needs_subnet && spec.ipam_plugin().is_none() && pool_is_exhausted(store) {
        return Err(ControlError::new(
            Code::FailedPrecondition,
            "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network",
        ));
    }
    Ok(())
}

/// Removes a network that no service or standalone container uses. Tasks that are still stopping do
/// not prevent that. What its plugins hold is [released afterwards](crate::network_plugins).
pub fn remove_network(
    store: &Store,
    id: &NetworkId,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let network = store
        .network(id)
        .ok_or_else(|| ControlError::new(Code::NotFound, format!("network {id} not found")))?;
    check_unused(store, network)?;
    let remove = ObjectId::Network(id.clone());
    let transaction = Transaction::new(now).remove(remove, network.meta.version);
    let Some(before) = (store.cluster()).filter(|_| network.spec.has_leader_plugins()) else {
        return Ok(transaction);
    };
    let mut cluster = before.clone();
    cluster.removed_networks.push(network.clone());
    Ok(transaction.put(Object::Cluster(cluster), before.meta.version))
}
