//! IP address management (IPAM). Subnets are allocated from the cluster's pools in order. Addresses
//! are allocated in ascending order from a cursor, so a freed address is reused only after the
//! cursor has passed all others.

use alloc::vec::Vec;
use core::net::Ipv4Addr;

use super::{AllocationError, vni};
use crate::{
    feature_level,
    id::NetworkId,
    model::{
        Cluster, DEFAULT_ADDRESS_POOL, DEFAULT_SUBNET_SIZE, INGRESS_SUBNET, Network,
        NetworkAllocation, NetworkSpec, Subnet,
    },
    store::{Draft, Store, may_share, subnets},
};

/// The network whose subnet, allocated or asked for, overlaps `subnet`, which `spec` asks for and
/// may not share with it.
pub fn clashing_network<'a>(
    store: &'a Store,
    spec: &NetworkSpec,
    subnet: Subnet,
) -> Option<&'a Network> {
    let level = feature_level::of(store);
    store.networks().find(|network| {
        !may_share(level, spec, &network.spec)
            && subnets(network).any(|other| other.overlaps(subnet))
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

pub(super) fn first_free(pool: Subnet, size: u8, taken: &[Subnet]) -> Option<Subnet> {
    let step = 1u32.checked_shl(u32::from(32u8.checked_sub(size)?))?;
    let mut address = u32::from(pool.address);
    loop {
        let candidate = Subnet {
            address: Ipv4Addr::from(address),
            prefix_len: size,
        };
        if !pool.contains(candidate.address) {
            return None;
        }
        let Some(other) = taken.iter().find(|other| other.overlaps(candidate)) else {
            return Some(candidate);
        };
        // Continue behind the larger of candidate and taken subnet, so that a large subnet is
        // skipped in one step.
        let behind = u32::from(other.address).checked_add(other.last_host())?;
        let next = behind.checked_add(1)?;
        address = next
            .checked_next_multiple_of(step)?
            .max(address.checked_add(step)?);
    }
}

/// Gives a network its subnet, gateway and VNI.
pub(crate) fn allocate_network(
    draft: &mut Draft<'_>,
    id: &NetworkId,
) -> Result<(), AllocationError> {
    let missing = || AllocationError::NoNetwork {
        network: id.clone(),
    };
    let mut network = draft.network(id).cloned().ok_or_else(missing)?;
    if network.allocation.is_some() || network.spec.is_configured_by_nodes() {
        return Ok(());
    }
    let subnet = choose_subnet(draft, &network)?;
    let wanted_gateway = network.spec.ipam.first().and_then(|wanted| wanted.gateway);
    let (first, _last) = subnet.hosts_in(network.spec.range());
    network.allocation = Some(NetworkAllocation {
        vni: vni::take(draft, &network.spec)?,
        subnet,
        gateway: wanted_gateway.unwrap_or_else(|| subnet.host(first)),
        next_host: 2,
    });
    draft.put_network(network);
    Ok(())
}

fn choose_subnet(draft: &Draft<'_>, network: &Network) -> Result<Subnet, AllocationError> {
    let others = draft.networks().filter(|other| other.id != network.id);
    if let Some(wanted) = network.spec.ipam.first() {
        let level = draft
            .cluster()
            .map_or(feature_level::CURRENT, |found| found.feature_level);
        let allocated = |other: &&Network| {
            let given = other.allocation.as_ref();
            !may_share(level, &network.spec, &other.spec)
                && given.is_some_and(|given| given.subnet.overlaps(wanted.subnet))
        };
        return match others.into_iter().find(allocated) {
            None => Ok(wanted.subnet),
            Some(other) => Err(AllocationError::SubnetTaken {
                subnet: wanted.subnet,
                other: other.id.clone(),
            }),
        };
    }
    let taken: Vec<Subnet> = others.flat_map(subnets).collect();
    let is_default = |cluster: &Cluster| {
        cluster.default_address_pools.is_empty() && cluster.subnet_size == DEFAULT_SUBNET_SIZE
    };
    if network.spec.ingress
        && draft.cluster().is_some_and(is_default)
        && !taken.iter().any(|other| other.overlaps(INGRESS_SUBNET))
    {
        return Ok(INGRESS_SUBNET);
    }
    draft
        .cluster()
        .and_then(|cluster| free_subnet(cluster, &taken))
        .ok_or(AllocationError::NoSubnet)
}

/// The next free address of a network with its prefix length, and the network with its cursor moved
/// behind the address. The caller stores the network when it uses the address.
pub(super) fn free_address(
    draft: &Draft<'_>,
    id: &NetworkId,
) -> Result<(Network, Ipv4Addr, u8), AllocationError> {
    let mut network = draft
        .network(id)
        .cloned()
        .ok_or_else(|| AllocationError::NoNetwork {
            network: id.clone(),
        })?;
    let Some(allocation) = &mut network.allocation else {
        return Err(AllocationError::NetworkPending {
            network: id.clone(),
        });
    };
    let subnet = allocation.subnet;
    let (first, last) = subnet.hosts_in(network.spec.range());
    let span = last.saturating_add(1).saturating_sub(first);
    let start = allocation.next_host.clamp(first, last.max(first)) - first;
    let mut hosts = (0..span).map(|step| first + (start + step) % span);
    let gateway = allocation.gateway;
    let free = |host: &u32| is_free(draft, (id, &network.spec), gateway, subnet.host(*host));
    let exhausted = || AllocationError::NoAddress {
        network: id.clone(),
        subnet,
    };
    let host = hosts.find(free).ok_or_else(exhausted)?;
    allocation.next_host = if host == last { first } else { host + 1 };
    Ok((network, subnet.host(host), subnet.prefix_len))
}

fn is_free(
    draft: &Draft<'_>,
    (id, spec): (&NetworkId, &NetworkSpec),
    gateway: Ipv4Addr,
    address: Ipv4Addr,
) -> bool {
    let mut reserved = spec.ipam.iter().flat_map(|wanted| wanted.reserved.values());
    address != gateway && !reserved.any(|one| *one == address) && !draft.address_taken(id, address)
}

/// Checks that a static address can be taken, and returns its prefix length. As in Docker, it need
/// not be in the network's range.
pub(super) fn check_static(
    draft: &Draft<'_>,
    network: &Network,
    address: Ipv4Addr,
) -> Result<u8, AllocationError> {
    let NetworkAllocation {
        subnet, gateway, ..
    } = network
        .allocation
        .ok_or_else(|| AllocationError::NetworkPending {
            network: network.id.clone(),
        })?;
    let (first, last) = subnet.hosts_in(None);
    if !(subnet.host(first)..=subnet.host(last)).contains(&address) {
        return Err(AllocationError::OutsideSubnet { address, subnet });
    }
    if !is_free(draft, (&network.id, &network.spec), gateway, address) {
        return Err(AllocationError::AddressTaken { address });
    }
    Ok(subnet.prefix_len)
}
