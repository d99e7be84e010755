//! Addresses of a namespace, and the interface that has a given address (the underlay).

use std::net::IpAddr;

use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};

use crate::error::NetError;
use crate::netlink::link::{Framing, Mac};
use crate::netlink::{Netlink, failed};

/// An address on an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct InterfaceAddress {
    pub ifindex: u32,
    pub address: IpAddr,
    pub prefix_len: u8,
}

impl InterfaceAddress {
    /// Whether both addresses are in the same subnet.
    pub fn shares_subnet_with(&self, other: IpAddr) -> bool {
        let difference = match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                u128::from(own.to_bits() ^ other.to_bits()) << 96
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => own.to_bits() ^ other.to_bits(),
            (IpAddr::V4(_) | IpAddr::V6(_), _) => return false,
        };
        difference.leading_zeros() >= self.prefix_len.into()
    }

    /// Whether it is an IPv6 address that means something on its own link only.
    pub fn is_link_scoped(&self) -> bool {
        matches!(self.address, IpAddr::V6(address) if address.is_unicast_link_local())
    }
}

/// The interface that connects this node to the other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Underlay {
    pub ifindex: u32,
    pub name: String,
    pub mac: Option<Mac>,
    pub mtu: u32,
    pub framing: Framing,
    pub address: IpAddr,
    pub prefix_len: u8,
    /// See [`super::link::Link::is_vpn`].
    pub is_vpn: bool,
}

impl Underlay {
    /// The subnet of the address, if that is in a VPN.
    pub fn vpn_subnet(&self) -> Option<ipnet::IpNet> {
        let subnet = ipnet::IpNet::new(self.address, self.prefix_len).ok()?;
        self.is_vpn.then(|| subnet.trunc())
    }
}

impl Netlink {
    /// All addresses of the namespace, loopback included, in a stable order.
    pub async fn addresses(&self) -> Result<Vec<InterfaceAddress>, NetError> {
        let messages = self.list(|handle| handle.address().dump().execute()).await;
        let messages = messages.map_err(failed("list", "addresses"))?;
        let mut addresses: Vec<_> = messages.iter().filter_map(InterfaceAddress::read).collect();
        addresses.sort();
        Ok(addresses)
    }

    /// Adds an address to an interface. Does nothing if the interface already has it.
    pub async fn ensure_address(&self, wanted: InterfaceAddress) -> Result<(), NetError> {
        let InterfaceAddress {
            ifindex,
            address,
            prefix_len,
        } = wanted;
        let mut request = self.handle().address().add_ip(ifindex, address, prefix_len);
        if address.is_ipv6() {
            // It is allocated, and has to be usable at once.
            request.message_mut().header.flags |= AddressHeaderFlags::NoDad;
        }
        let added = request.execute().await;
        match added.map_err(failed("add address", format!("{address}/{prefix_len}"))) {
            Err(error) if !error.is_existing() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Makes `wanted`, each with its prefix length, the only addresses of an interface.
    ///
    /// Link-local IPv6 addresses stay.
    ///
    /// The other addresses are removed first: with the default `promote_secondaries = 0` the kernel
    /// removes a second address of the same subnet together with the first one.
    pub async fn ensure_only_addresses(
        &self,
        ifindex: u32,
        wanted: &[(IpAddr, u8)],
    ) -> Result<(), NetError> {
        let on_link = |&(address, prefix_len): &(IpAddr, u8)| InterfaceAddress {
            ifindex,
            address,
            prefix_len,
        };
        let wanted: Vec<InterfaceAddress> = wanted.iter().map(on_link).collect();
        for other in self.addresses().await? {
            if other.ifindex == ifindex && !other.is_link_scoped() && !wanted.contains(&other) {
                self.remove_address(other).await?;
            }
        }
        for address in wanted {
            self.ensure_address(address).await?;
        }
        Ok(())
    }

    /// Removes an address from an interface. Does nothing if the interface does not have it.
    pub async fn remove_address(&self, unwanted: InterfaceAddress) -> Result<(), NetError> {
        let of_link = |handle: &rtnetlink::Handle| {
            let addresses = handle.address().dump();
            addresses.match_ifindex(unwanted.ifindex).execute()
        };
        let messages = self.list(of_link).await;
        let messages = messages.map_err(failed("list", "addresses"))?;
        for message in messages {
            if InterfaceAddress::read(&message) == Some(unwanted) {
                let removed = self.handle().address().del(message).execute().await;
                match removed.map_err(failed("remove address", unwanted.address)) {
                    Err(error) if !error.is_missing() => return Err(error),
                    Ok(()) | Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// The interface that has `address`.
    pub async fn underlay(&self, address: IpAddr) -> Result<Underlay, NetError> {
        let not_local = || NetError::AddressNotLocal { address };
        let addresses = self.addresses().await?;
        let found = addresses
            .iter()
            .find(|a| a.address == address)
            .ok_or_else(not_local)?;
        let link = self
            .link_by_index(found.ifindex)
            .await?
            .ok_or_else(not_local)?;
        Ok(Underlay {
            ifindex: link.index,
            name: link.name,
            mac: link.mac,
            mtu: link.mtu,
            framing: link.framing,
            address,
            prefix_len: found.prefix_len,
            is_vpn: link.is_vpn,
        })
    }
}

impl InterfaceAddress {
    /// `IFA_LOCAL` is the address itself; `IFA_ADDRESS` is the far end on point-to-point links
    /// and the address itself everywhere else (linux/if_addr.h).
    fn read(message: &AddressMessage) -> Option<Self> {
        let mut far = None;
        let mut local = None;
        for attribute in &message.attributes {
            if let AddressAttribute::Local(address) = attribute {
                local = Some(*address);
            } else if let AddressAttribute::Address(address) = attribute {
                far = Some(*address);
            }
        }
        Some(Self {
            ifindex: message.header.index,
            address: local.or(far)?,
            prefix_len: message.header.prefix_len,
        })
    }
}
