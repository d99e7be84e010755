//! The veth pair `swhost0`-`swhost1` inside the host's own namespace.
//!
//! `swhost0` has the node's address on the ingress network, so that the host itself is a member of
//! that network. The data path receives its packets on `swhost1`.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use crate::error::NetError;
use crate::netlink::Netlink;
use crate::netlink::addr::InterfaceAddress;
use crate::netlink::link::{Link, Mac, VethPair};
use crate::sysctl;

/// The end with the node's address.
pub const HOST_NAME: &str = "swhost0";
/// The end that the data path is attached to.
pub const DATAPATH_NAME: &str = "swhost1";

/// The requested properties of the pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostPair {
    /// The node's address on the ingress network.
    pub address: Ipv4Addr,
    pub prefix_len: u8,
    pub mtu: u32,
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
    let mac = Mac::of(wanted.address);
    let pair = VethPair {
        host_name: DATAPATH_NAME,
        peer_name: HOST_NAME,
        peer_mac: mac,
        mtu: wanted.mtu,
        peer_namespace: None,
    };
    let mut ends = netlink.ensure_veth(pair, netlink).await?;
    if ends.host.is_port || ends.peer.is_port {
        remove(netlink).await?;
        ends = netlink.ensure_veth(pair, netlink).await?;
    }
    write_sysctls().await?;
    netlink.configure_link(&ends.host, wanted.mtu, None).await?;
    netlink
        .configure_link(&ends.peer, wanted.mtu, Some(mac))
        .await?;

    let address = InterfaceAddress {
        ifindex: ends.peer.index,
        address: IpAddr::V4(wanted.address),
        prefix_len: wanted.prefix_len,
    };
    netlink.ensure_only_address(address).await?;
    Ok(HostPairIndexes {
        host: ends.peer.index,
        datapath: ends.host.index,
    })
}

/// Whether the pair is still as [`ensure`] has left it. Unlike that function, this one causes no
/// netlink notification.
pub async fn is_intact(
    netlink: &Netlink,
    wanted: HostPair,
    indexes: HostPairIndexes,
) -> Result<bool, NetError> {
    let is_usable = |link: &Link| {
        let has_address = link.name != HOST_NAME || link.mac == Some(Mac::of(wanted.address));
        link.up && !link.is_port && link.mtu == wanted.mtu && has_address
    };
    for (name, index) in [(HOST_NAME, indexes.host), (DATAPATH_NAME, indexes.datapath)] {
        let link = netlink.link_by_name(name).await?;
        if !link.is_some_and(|link| link.index == index && is_usable(&link)) {
            return Ok(false);
        }
    }
    let mut addresses = netlink.addresses().await?.into_iter();
    Ok(addresses.any(|found| found.ifindex == indexes.host && found.address == wanted.address))
}

/// Adds the routes through the pair that are missing.
///
/// The host sees its tasks come from the `gateway`. A UDP server on 0.0.0.0 replies from the source
/// of the route there, which therefore has to be the address that tasks send to: the `node`'s.
pub async fn ensure_routes(
    netlink: &Netlink,
    wanted: HostPair,
    ifindex: u32,
    gateway: Ipv4Addr,
    node: IpAddr,
) -> Result<(), NetError> {
    let hosts = u32::MAX.unbounded_shr(wanted.prefix_len.into());
    let subnet = (wanted.address & !Ipv4Addr::from(hosts), wanted.prefix_len);
    netlink
        .ensure_link_route(subnet, ifindex, wanted.address)
        .await?;
    // Otherwise the route exists, or the host's own network has the same subnet and keeps its
    // router.
    if let IpAddr::V4(node) = node
        && source_for(gateway).is_ok_and(|source| source == wanted.address)
    {
        netlink
            .ensure_link_route((gateway, 32), ifindex, node)
            .await?;
    }
    Ok(())
}

/// The address from which the host would send to another one. Nothing is sent.
fn source_for(to: Ipv4Addr) -> std::io::Result<IpAddr> {
    const DISCARD: u16 = 9;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((to, DISCARD))?;
    Ok(socket.local_addr()?.ip())
}

/// Removes the pair. Does nothing if it does not exist.
pub async fn remove(netlink: &Netlink) -> Result<(), NetError> {
    netlink.delete_link(DATAPATH_NAME).await
}

async fn write_sysctls() -> Result<(), NetError> {
    let host = crate::netns::Netns::current()?;
    host.run_in_async(|| {
        sysctl::disable_ipv6(HOST_NAME)?;
        sysctl::disable_ipv6(DATAPATH_NAME)?;
        sysctl::write_all(&[
            (
                format!("net.ipv4.conf.{HOST_NAME}.rp_filter"),
                "0".to_owned(),
            ),
            // A process may connect to a published port from 127.0.0.1.
            (
                format!("net.ipv4.conf.{HOST_NAME}.route_localnet"),
                "1".to_owned(),
            ),
            // ARP requests on the data path's end are answered by the eBPF program. The host's
            // network stack must not answer them.
            (
                format!("net.ipv4.conf.{DATAPATH_NAME}.arp_ignore"),
                "8".to_owned(),
            ),
        ])
    })
    .await?
}
