//! IP address management (IPAM). Subnets are allocated from the cluster's pools in order. Addresses
//! are allocated in ascending order from a cursor, so a freed address is reused only after the
//! cursor has passed all others.

use alloc::{collections::BTreeSet, vec::Vec};
use core::net::{Ipv4Addr, Ipv6Addr};

use swarm_model::{
    host_routes,
    id::NetworkId,
    local_networks::{first_free, seed},
    store::{Draft, Store, may_share, subnets},
    types::{
        Attachment, Cluster, DEFAULT_ADDRESS_POOL, DEFAULT_SUBNET_SIZE, INGRESS_SUBNET, Ipv6Cidr,
        Network, NetworkAllocation, NetworkSpec, PLACEHOLDERS, Subnet,
    },
};

use super::{AllocationError, plugins, vni};

/// The network whose subnet, allocated or asked for, overlaps `subnet`, which `spec` asks for and
/// may not share with it.
pub fn clashing_network<'a>(
    store: &'a Store,
    spec: &NetworkSpec,
    subnet: Subnet,
) -> Option<&'a Network> {
    store.networks().find(|network| {
        !may_share(spec, &network.spec) && subnets(network).any(|other| other.overlaps(subnet))
    })
}

/// Whether no further subnet can be allocated from the pools.
pub fn pool_is_exhausted(store: &Store) -> bool {
    let taken: Vec<Subnet> = store.networks().flat_map(subnets).collect();
    store
        .cluster()
        .is_some_and(|cluster| free_subnet(cluster, &taken).is_none())
}

/// The first subnet of the pools that overlaps none of `taken`.
fn free_subnet(cluster: &Cluster, taken: &[Subnet]) -> Option<Subnet> {
    let default = [DEFAULT_ADDRESS_POOL];
    let pools = match cluster.default_address_pools.as_slice() {
        [] => &default,
        pools => pools,
    };
    pools
        .iter()
        .find_map(|pool| first_free(*pool, cluster.subnet_size, taken))
}

/// Whether [`allocate_network`] has something to give to a network.
pub(crate) fn is_pending(network: &Network) -> bool {
    match network.allocation {
        // Releases before 0.3.0 stored the ingress network without IPv6.
        Some(found) => found.ipv6.is_none() && network.spec.ingress,
        None => !network.spec.is_configured_by_nodes() && !plugins::awaits_pool(network),
    }
}

/// Gives a network its subnets, gateways and VNI.
pub(crate) fn allocate_network(
    draft: &mut Draft<'_>,
    id: &NetworkId,
) -> Result<(), AllocationError> {
    let missing = || AllocationError::NoNetwork {
        network: id.clone(),
    };
    let mut network = draft.network(id).cloned().ok_or_else(missing)?;
    if !is_pending(&network) {
        return Ok(());
    }
    let ipv6 = (network.spec.ipv6.clone()).or_else(|| network.spec.ingress.then(Default::default));
    let ipv6 = ipv6.map(|config| config.allocate(seed(id.as_str())));
    if let Some(allocation) = &mut network.allocation {
        allocation.ipv6 = ipv6;
        draft.put_network(network);
        return Ok(());
    }
    let subnet = choose_subnet(draft, &network)?;
    let granted = network.plugins.pool.as_ref().and_then(|pool| pool.gateway);
    let wanted_gateway = granted.or_else(|| network.spec.ipam.first()?.gateway);
    let (first, _last) = subnet.hosts_in(network.spec.range());
    network.allocation = Some(NetworkAllocation {
        vni: vni::take(draft, &network.spec)?,
        subnet,
        gateway: wanted_gateway.unwrap_or_else(|| subnet.host(first)),
        next_host: 2,
        ipv6,
    });
    draft.put_network(network);
    Ok(())
}

fn choose_subnet(draft: &Draft<'_>, network: &Network) -> Result<Subnet, AllocationError> {
    if network.spec.no_ipv4 {
        return Ok(PLACEHOLDERS);
    }
    let others = draft.networks().filter(|other| other.id != network.id);
    if let Some(subnet) = network.named_subnet() {
        let allocated = |other: &&Network| {
            let given = other.allocation.as_ref();
            !may_share(&network.spec, &other.spec)
                && given.is_some_and(|given| given.subnet.overlaps(subnet))
        };
        return match others.into_iter().find(allocated) {
            None => Ok(subnet),
            Some(other) => Err(AllocationError::SubnetTaken {
                subnet,
                other: other.id.clone(),
            }),
        };
    }
    let taken: Vec<Subnet> = others.flat_map(subnets).collect();
    // A pool that the hosts' routes cover is the operator's choice, and is still used.
    let vpcs: BTreeSet<Subnet> = draft.nodes().flat_map(host_routes::surroundings).collect();
    let routes = draft.nodes().flat_map(host_routes::all).collect();
    let addresses = draft.nodes().flat_map(host_routes::addresses).collect();
    let mut attempts = [vpcs, routes, addresses, BTreeSet::new()].into_iter();
    let chosen = attempts.find_map(|avoided| {
        let taken: Vec<Subnet> = taken.iter().copied().chain(avoided).collect();
        from_pools(draft.cluster()?, &network.spec, &taken)
    });
    chosen.ok_or(AllocationError::NoSubnet)
}

fn from_pools(cluster: &Cluster, spec: &NetworkSpec, taken: &[Subnet]) -> Option<Subnet> {
    let is_default =
        cluster.default_address_pools.is_empty() && cluster.subnet_size == DEFAULT_SUBNET_SIZE;
    if spec.ingress && is_default && !taken.iter().any(|other| other.overlaps(INGRESS_SUBNET)) {
        return Some(INGRESS_SUBNET);
    }
    free_subnet(cluster, taken)
}

/// The next free place on a network, and the network with its cursor moved behind it. The caller
/// stores the network when it uses the place.
pub(super) fn free_address(
    draft: &Draft<'_>,
    id: &NetworkId,
) -> Result<(Network, Attachment), AllocationError> {
    let missing = || AllocationError::NoNetwork {
        network: id.clone(),
    };
    let network = draft.network(id).ok_or_else(missing)?;
    let mut allocation = allocation_of(network)?;
    if network.spec.ipam_plugin().is_some() {
        let (taken, address) = plugins::take_spare(network)?;
        return Ok((taken, attachment(id, allocation, address)));
    }
    let subnet = allocation.subnet;
    let (first, last) = subnet.hosts_in(network.spec.range());
    let span = last.saturating_add(1).saturating_sub(first);
    let start = allocation.next_host.clamp(first, last.max(first)) - first;
    let mut hosts = (0..span).map(|step| first + (start + step) % span);
    let fixed = allocation.ipv6.map(|_| ipv6_of_containers(draft, network));
    let is_ipv6_free = |address: Ipv4Addr, fixed: &BTreeSet<Ipv6Addr>| {
        (allocation.ipv6_of(address)).is_some_and(|it| {
            allocation.is_ipv6_assignable(&network.spec, it) && !fixed.contains(&it)
        })
    };
    let free = |host: &u32| {
        let address = subnet.host(*host);
        is_free(draft, network, address)
            && fixed.as_ref().is_none_or(|it| is_ipv6_free(address, it))
    };
    let exhausted = || AllocationError::NoAddress {
        network: id.clone(),
        subnet: match allocation.ipv6 {
            Some(ipv6) if 128 - ipv6.range.prefix_len < 32 - subnet.prefix_len => {
                ipv6.range.net().into()
            }
            Some(_) | None => subnet.into(),
        },
    };
    let host = hosts.find(free).ok_or_else(exhausted)?;
    allocation.next_host = if host == last { first } else { host + 1 };
    let moved = Network {
        allocation: Some(allocation),
        ..network.clone()
    };
    Ok((moved, attachment(id, allocation, subnet.host(host))))
}

fn allocation_of(network: &Network) -> Result<NetworkAllocation, AllocationError> {
    if network.spec.has_leader_plugins() && !network.is_allocated() {
        return Err(plugins::waiting(network));
    }
    network
        .allocation
        .ok_or_else(|| AllocationError::NetworkPending {
            network: network.id.clone(),
        })
}

fn attachment(network: &NetworkId, allocation: NetworkAllocation, address: Ipv4Addr) -> Attachment {
    Attachment {
        network: network.clone(),
        address,
        prefix_len: allocation.subnet.prefix_len,
        aliases: Vec::new(),
        ipv6: allocation.ipv6_link(address, None).map(|it| it.cidr()),
    }
}

/// Only standalone containers can have another IPv6 address than that of their host number.
fn ipv6_of_containers(draft: &Draft<'_>, network: &Network) -> BTreeSet<Ipv6Addr> {
    if !network.spec.attachable {
        return BTreeSet::new();
    }
    let all = draft
        .nodes()
        .flat_map(|node| node.containers_on(&network.id));
    all.filter_map(|(_, it)| Some(it.ipv6?.address)).collect()
}

fn is_free(draft: &Draft<'_>, network: &Network, address: Ipv4Addr) -> bool {
    network.allocation.is_some_and(|it| it.gateway != address)
        && !network.spec.reserved().any(|one| one == address)
        && !draft.address_taken(&network.id, address)
}

/// The place with a static address, if that can be taken. As in Docker, it need not be in the
/// network's range.
pub(super) fn static_address(
    draft: &Draft<'_>,
    network: &Network,
    address: Ipv4Addr,
) -> Result<Attachment, AllocationError> {
    let allocation = allocation_of(network)?;
    let subnet = allocation.subnet;
    let (first, last) = subnet.hosts_in(None);
    if !(subnet.host(first)..=subnet.host(last)).contains(&address) {
        return Err(AllocationError::OutsideSubnet {
            address: address.into(),
            subnet: subnet.into(),
        });
    }
    if !is_free(draft, network, address) || !plugins::is_granted(network, address) {
        let address = address.into();
        return Err(AllocationError::AddressTaken { address });
    }
    Ok(attachment(&network.id, allocation, address))
}

/// Checks that a container can take an IPv6 address.
pub(super) fn static_ipv6(
    draft: &Draft<'_>,
    network: &Network,
    address: Ipv6Addr,
) -> Result<Ipv6Cidr, AllocationError> {
    let allocation = allocation_of(network)?;
    let ipv6 = allocation.ipv6.ok_or(AllocationError::NoIpv6)?;
    if !ipv6.subnet.contains(address) {
        return Err(AllocationError::OutsideSubnet {
            address: address.into(),
            subnet: ipv6.subnet.net().into(),
        });
    }
    // A task or a service may have the address by its host number.
    let host = address.to_bits().wrapping_sub(ipv6.range.address.to_bits());
    let twin = u32::try_from(host).map(|host| allocation.subnet.host(host));
    let is_container = |twin| {
        let mut all = draft
            .nodes()
            .flat_map(|node| node.containers_on(&network.id));
        all.any(|(_, it)| it.address == twin)
    };
    let is_derived = twin.is_ok_and(|twin| {
        allocation.ipv6_of(twin) == Some(address)
            && draft.address_taken(&network.id, twin)
            && !is_container(twin)
    });
    if is_derived
        || !allocation.is_ipv6_assignable(&network.spec, address)
        || ipv6_of_containers(draft, network).contains(&address)
    {
        let address = address.into();
        return Err(AllocationError::AddressTaken { address });
    }
    Ok(Ipv6Cidr {
        address,
        ..ipv6.subnet
    })
}
