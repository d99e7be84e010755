//! Networks that exist on one node only, and the allocation of their addresses. The agent allocates
//! them by itself: no manager is involved, and nothing is replicated.

use alloc::collections::{BTreeMap, BTreeSet};
use core::net::Ipv4Addr;

use swarm_abi::config::HOST_GATEWAY;

use crate::types::{Ipv6Allocation, Subnet};

/// A node-local network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalNetwork {
    /// Its subnet.
    pub subnet: Subnet,
    /// The address at which its containers reach the host.
    pub gateway: Ipv4Addr,
    /// Its IPv6 subnet.
    pub ipv6: Option<Ipv6Allocation>,
}

impl LocalNetwork {
    /// Docker's default `bridge`, for containers that are on no other network.
    pub const DEFAULT: Self = Self {
        subnet: Subnet {
            address: Ipv4Addr::new(HOST_GATEWAY[0], HOST_GATEWAY[1], 0, 0),
            prefix_len: 16,
        },
        gateway: Ipv4Addr::from_octets(HOST_GATEWAY),
        ipv6: None,
    };
}

/// Every address of a node-local network is leased.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no free address on the node-local network {0}")]
pub struct Exhausted(pub Subnet);

/// The leases of one node-local network, by owner.
#[derive(Clone, Debug)]
pub struct LocalAllocator<Owner> {
    network: LocalNetwork,
    leases: BTreeMap<Owner, Ipv4Addr>,
}

impl<Owner: Ord> LocalAllocator<Owner> {
    /// An allocator without leases.
    pub const fn new(network: LocalNetwork) -> Self {
        Self {
            network,
            leases: BTreeMap::new(),
        }
    }

    /// The network whose addresses it allocates.
    pub const fn network(&self) -> LocalNetwork {
        self.network
    }

    /// The owner's address, if it has one.
    pub fn address_of(&self, owner: &Owner) -> Option<Ipv4Addr> {
        self.leases.get(owner).copied()
    }

    /// Returns the owner's address. A new owner gets the lowest free one.
    pub fn allocate(&mut self, owner: Owner) -> Result<Ipv4Addr, Exhausted> {
        if let Some(address) = self.address_of(&owner) {
            return Ok(address);
        }
        let LocalNetwork {
            subnet, gateway, ..
        } = self.network;
        let taken: BTreeSet<Ipv4Addr> = self.leases.values().copied().chain([gateway]).collect();
        let (first, last) = subnet.hosts_in(None);
        let mut addresses = (first..=last).map(|host| subnet.host(host));
        let free = addresses.find(|address| !taken.contains(address));
        let address = free.ok_or(Exhausted(subnet))?;
        self.leases.insert(owner, address);
        Ok(address)
    }

    /// Records a lease from before a restart.
    pub fn restore(&mut self, owner: Owner, address: Ipv4Addr) {
        self.leases.insert(owner, address);
    }

    /// Ends the leases of the owners that `keep` rejects.
    pub fn retain(&mut self, keep: impl Fn(&Owner) -> bool) {
        self.leases.retain(|owner, _| keep(owner));
    }

    /// Ends the owner's lease, if it has one.
    pub fn release(&mut self, owner: &Owner) {
        self.leases.remove(owner);
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn an_address_is_leased_to_one_owner_until_it_is_released() {
        let address = |host| Ok(Ipv4Addr::new(172, 17, 0, host));
        let mut allocator = LocalAllocator::new(LocalNetwork::DEFAULT);
        allocator.restore('r', Ipv4Addr::new(172, 17, 0, 3));
        assert_eq!(allocator.allocate('a'), address(2));
        assert_eq!(allocator.allocate('b'), address(4));
        assert_eq!(allocator.allocate('a'), address(2));
        assert_eq!(allocator.allocate('r'), address(3));
        allocator.release(&'a');
        assert_eq!(allocator.allocate('c'), address(2));
        allocator.retain(|owner| *owner == 'c');
        assert_eq!(allocator.allocate('d'), address(3));
    }

    #[test]
    fn network_gateway_and_broadcast_addresses_are_never_leased() {
        let mut allocator = LocalAllocator::new(LocalNetwork {
            subnet: "10.9.0.4/30".parse().unwrap(),
            gateway: Ipv4Addr::new(10, 9, 0, 6),
            ipv6: None,
        });
        assert_eq!(allocator.allocate('a'), Ok(Ipv4Addr::new(10, 9, 0, 5)));
        assert_eq!(
            allocator.allocate('b').unwrap_err().to_string(),
            "no free address on the node-local network 10.9.0.4/30"
        );
    }
}
