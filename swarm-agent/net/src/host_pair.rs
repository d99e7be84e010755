//! The veth pairs inside the host's own namespace. The data path receives the host's packets on the
//! end whose name ends in 1.
//!
//! - `swhost0` has the node's address on the ingress network, so that the host itself is a member
//!   of that network.
//! - `swlocal0` has the gateway addresses of the local networks, while there are standalone
//!   containers. It stays as it is when the host joins or leaves a swarm.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use crate::error::NetError;
use crate::netlink::Netlink;
use crate::netlink::link::{Link, Mac, VethPair};
use crate::sysctl;

/// The end with the node's address.
pub const HOST_NAME: &str = "swhost0";
/// The end that the data path is attached to.
pub const DATAPATH_NAME: &str = "swhost1";
/// The end with the gateway addresses.
pub const GATEWAY_NAME: &str = "swlocal0";
/// Its other end.
pub const GATEWAY_DATAPATH_NAME: &str = "swlocal1";
/// The most that a veth takes. Each local network may have an MTU of its own.
const GATEWAY_MTU: u32 = 65_535;

/// Either pair as it should be.
#[derive(Debug, Clone, Copy)]
struct Pair<'a> {
    host: &'static str,
    datapath: &'static str,
    mtu: u32,
    /// With their prefix lengths. The MAC address follows from the first.
    addresses: &'a [(IpAddr, u8)],
}

/// The requested properties of the pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostPair {
    /// The node's address on the ingress network.
    pub address: Ipv4Addr,
    pub prefix_len: u8,
    /// Its IPv6 addresses with their prefix lengths.
    pub ipv6: Option<[(Ipv6Addr, u8); 2]>,
    pub mtu: u32,
}

impl HostPair {
    fn addresses(self) -> Vec<(IpAddr, u8)> {
        let ipv6 = self
            .ipv6
            .into_iter()
            .flatten()
            .map(|(address, bits)| (address.into(), bits));
        [(self.address.into(), self.prefix_len)]
            .into_iter()
            .chain(ipv6)
            .collect()
    }
}

/// Indexes of the two ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostPairIndexes {
    /// `swhost0`, the end with the address.
    pub host: u32,
    /// `swhost1`, where the program of a task's veth is attached.
    pub datapath: u32,
}

/// Creates or changes the pair so that it matches `wanted`. Another address is removed.
pub async fn ensure(netlink: &Netlink, wanted: HostPair) -> Result<HostPairIndexes, NetError> {
    let addresses = wanted.addresses();
    Pair::ingress(&addresses, wanted.mtu).ensure(netlink).await
}

/// Whether the pair is still as [`ensure`] has left it. Unlike that function, this one causes no
/// netlink notification.
pub async fn is_intact(
    netlink: &Netlink,
    wanted: HostPair,
    indexes: HostPairIndexes,
) -> Result<bool, NetError> {
    let addresses = wanted.addresses();
    let pair = Pair::ingress(&addresses, wanted.mtu);
    pair.is_intact(netlink, indexes).await
}

/// As [`ensure`], for `swlocal0` with these addresses and prefix lengths. The kernel adds a route
/// to each subnet.
pub async fn ensure_gateway(
    netlink: &Netlink,
    addresses: &[(IpAddr, u8)],
) -> Result<HostPairIndexes, NetError> {
    Pair::gateway(addresses).ensure(netlink).await
}

/// As [`is_intact`], for `swlocal0`.
pub async fn is_gateway_intact(
    netlink: &Netlink,
    addresses: &[(IpAddr, u8)],
    indexes: HostPairIndexes,
) -> Result<bool, NetError> {
    Pair::gateway(addresses).is_intact(netlink, indexes).await
}

impl<'a> Pair<'a> {
    fn ingress(addresses: &'a [(IpAddr, u8)], mtu: u32) -> Self {
        Self {
            host: HOST_NAME,
            datapath: DATAPATH_NAME,
            mtu,
            addresses,
        }
    }

    fn gateway(addresses: &'a [(IpAddr, u8)]) -> Self {
        Self {
            host: GATEWAY_NAME,
            datapath: GATEWAY_DATAPATH_NAME,
            mtu: GATEWAY_MTU,
            addresses,
        }
    }

    fn mac(self) -> Mac {
        Mac::of(match self.addresses.first() {
            Some((IpAddr::V4(address), _)) => *address,
            Some(_) | None => Ipv4Addr::UNSPECIFIED,
        })
    }

    async fn ensure(self, netlink: &Netlink) -> Result<HostPairIndexes, NetError> {
        let pair = VethPair {
            host_name: self.datapath,
            peer_name: self.host,
            peer_mac: self.mac(),
            mtu: self.mtu,
            peer_namespace: None,
        };
        let mut ends = netlink.ensure_veth(pair, netlink).await?;
        if ends.host.is_port || ends.peer.is_port {
            netlink.delete_link(self.datapath).await?;
            ends = netlink.ensure_veth(pair, netlink).await?;
        }
        for end in [&ends.host, &ends.peer] {
            netlink.set_mtu(end, self.mtu).await?;
        }
        let has_ipv6 = self.addresses.iter().any(|(address, _)| address.is_ipv6());
        write_sysctls(self.host, self.datapath, has_ipv6).await?;
        netlink.configure_link(&ends.host, self.mtu, None).await?;
        let (host, mac) = (ends.peer.index, Some(self.mac()));
        netlink.configure_link(&ends.peer, self.mtu, mac).await?;
        netlink.ensure_only_addresses(host, self.addresses).await?;
        Ok(HostPairIndexes {
            host,
            datapath: ends.host.index,
        })
    }

    async fn is_intact(
        self,
        netlink: &Netlink,
        indexes: HostPairIndexes,
    ) -> Result<bool, NetError> {
        let is_usable = |link: &Link| {
            let has_address = link.name != self.host || link.mac == Some(self.mac());
            link.up && !link.is_port && link.mtu == self.mtu && has_address
        };
        for (name, index) in [(self.host, indexes.host), (self.datapath, indexes.datapath)] {
            let link = netlink.link_by_name(name).await?;
            if !link.is_some_and(|link| link.index == index && is_usable(&link)) {
                return Ok(false);
            }
        }
        let present = netlink.addresses().await?;
        let on_link = present.iter().filter(|found| found.ifindex == indexes.host);
        let mut wanted = self.addresses.iter();
        Ok(wanted.all(|(address, _)| on_link.clone().any(|found| found.address == *address)))
    }
}

/// Adds the routes through the pair that are missing.
///
/// The host sees its tasks come from the `gateway`. A UDP server on 0.0.0.0 replies from the source
/// of the route there, which therefore has to be the address that tasks send to: the `node`'s.
/// `gateway` is that of its family.
pub async fn ensure_routes(
    netlink: &Netlink,
    wanted: HostPair,
    ifindex: u32,
    gateway: Option<IpAddr>,
    node: IpAddr,
) -> Result<(), NetError> {
    let hosts = u32::MAX.unbounded_shr(wanted.prefix_len.into());
    let subnet = (
        (wanted.address & !Ipv4Addr::from(hosts)).into(),
        wanted.prefix_len,
    );
    netlink
        .ensure_link_route(subnet, ifindex, wanted.address.into())
        .await?;
    // Otherwise the route exists, or the host's own network has the same subnet and keeps its
    // router.
    let is_own = |source| wanted.addresses().iter().any(|(own, _)| *own == source);
    if let Some(gateway) = gateway.filter(|it| source_for(*it).is_ok_and(is_own)) {
        let bits = if gateway.is_ipv4() { 32 } else { 128 };
        netlink
            .ensure_link_route((gateway, bits), ifindex, node)
            .await?;
    }
    Ok(())
}

/// The address from which the host would send to another one. Nothing is sent.
pub fn source_for(to: IpAddr) -> std::io::Result<IpAddr> {
    const DISCARD: u16 = 9;
    let any: IpAddr = if to.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((to, DISCARD))?;
    Ok(socket.local_addr()?.ip())
}

/// Removes the pair. Does nothing if it does not exist.
pub async fn remove(netlink: &Netlink) -> Result<(), NetError> {
    netlink.delete_link(DATAPATH_NAME).await
}

async fn write_sysctls(
    name: &'static str,
    datapath: &'static str,
    has_ipv6: bool,
) -> Result<(), NetError> {
    let host = crate::netns::Netns::current()?;
    host.run_in_async(move || {
        if has_ipv6 {
            sysctl::write_all(&sysctl::enable_ipv6(name))?;
        } else {
            sysctl::disable_ipv6(name)?;
        }
        sysctl::disable_ipv6(datapath)?;
        sysctl::write_all(&[
            (format!("net.ipv4.conf.{name}.rp_filter"), "0".to_owned()),
            // A process may connect to a published port from 127.0.0.1.
            (
                format!("net.ipv4.conf.{name}.route_localnet"),
                "1".to_owned(),
            ),
            // ARP requests on the data path's end are answered by the eBPF program. The host's
            // network stack must not answer them.
            (
                format!("net.ipv4.conf.{datapath}.arp_ignore"),
                "8".to_owned(),
            ),
        ])
    })
    .await?
}
