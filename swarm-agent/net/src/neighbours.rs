//! Probes for an address that no interface has, and announces it: by ARP (RFC 5227), or by
//! neighbour discovery (RFC 4861).

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddrV6},
    os::fd::AsRawFd as _,
};

use nix::{
    ifaddrs::{InterfaceAddress, getifaddrs},
    net::if_::InterfaceFlags,
    sys::socket::{LinkAddr, SockaddrStorage, bind},
};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use swarm_abi::hdr::{eth, icmpv6};
use tokio::{net::UdpSocket, task::spawn_blocking};

use crate::{Mac, netlink::Netlink};

/// Solicitations go to all nodes too: a holder without an agent has left the solicited-node group.
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The EtherType, and the fixed fields of a request for IPv4 over Ethernet.
const ARP_REQUEST: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
const ARP_REPLY: u8 = 2;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
/// Type and length of the options with the link-layer address of the source and of the target.
const SOURCE_OPTION: [u8; 2] = [1, 1];
const TARGET_OPTION: [u8; 2] = [2, 1];

/// An Ethernet interface with carrier, in whose subnet an address is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnLink {
    pub ifindex: u32,
    pub mac: Mac,
    name: String,
    link: LinkAddr,
}

impl OnLink {
    /// The first one among the interfaces whose names are `wanted`.
    pub async fn find(address: IpAddr, wanted: fn(&str) -> bool) -> io::Result<Option<Self>> {
        // DHCPv6 assigns a /128, and only a route has the on-link prefix (RFC 5942).
        let netlink = Netlink::open().map_err(io::Error::other)?;
        let route = netlink.link_route_to(address).await;
        let routed = route
            .filter(|it| is_host(address, it.1.into()))
            .map(|it| it.0);
        spawn_blocking(move || Self::among_interfaces(address, wanted, routed)).await?
    }

    /// `routed` is the interface that has a route to the address without a gateway.
    fn among_interfaces(
        address: IpAddr,
        wanted: fn(&str) -> bool,
        routed: Option<u32>,
    ) -> io::Result<Option<Self>> {
        let all: Vec<InterfaceAddress> = getifaddrs()?.collect();
        let needed = InterfaceFlags::IFF_RUNNING | InterfaceFlags::IFF_BROADCAST;
        let usable = |it: &InterfaceAddress| {
            // An alias has the name `eth0:1`.
            let name = it
                .interface_name
                .split(':')
                .next()
                .filter(|name| wanted(name))?;
            let mut own = all.iter().filter(|it| it.interface_name == name);
            let link = *own.find_map(|it| it.address.as_ref()?.as_link_addr())?;
            let has_arp = it.flags & (needed | InterfaceFlags::IFF_NOARP) == needed;
            Some(Self {
                ifindex: u32::try_from(link.ifindex()).ok()?,
                mac: Mac(link.addr().filter(|_| has_arp && link.halen() == 6)?),
                name: name.to_owned(),
                link,
            })
        };
        let by_route = || {
            let ifindex = routed?;
            all.iter()
                .filter_map(usable)
                .find(|it| it.ifindex == ifindex)
        };
        Ok(all
            .iter()
            .filter(|it| is_host_of(it, address) == Some(true))
            .find_map(usable)
            .or_else(by_route))
    }
}

/// Whether an address is that of a host in a subnet.
fn is_host_of(subnet: &InterfaceAddress, address: IpAddr) -> Option<bool> {
    let bits = |it: Option<&SockaddrStorage>| match address {
        IpAddr::V4(_) => Some(it?.as_sockaddr_in()?.ip().to_bits().into()),
        IpAddr::V6(_) => Some(it?.as_sockaddr_in6()?.ip().to_bits()),
    };
    let (own, mask): (u128, u128) = (
        bits(subnet.address.as_ref())?,
        bits(subnet.netmask.as_ref())?,
    );
    Some((own ^ bits_of(address).0) & mask == 0 && is_host(address, mask.count_ones()))
}

/// Whether an address is neither the first nor the last one of its prefix.
fn is_host(address: IpAddr, prefix_len: u32) -> bool {
    let (bits, ones) = bits_of(address);
    let host_mask = ones.unbounded_shr(prefix_len);
    ![0, host_mask].contains(&(bits & host_mask))
}

/// An address as a number, and the highest number of its family.
fn bits_of(address: IpAddr) -> (u128, u128) {
    match address {
        IpAddr::V4(it) => (it.to_bits().into(), u32::MAX.into()),
        IpAddr::V6(it) => (it.to_bits(), u128::MAX),
    }
}

/// Another machine's statement that it has the address.
#[derive(Clone, Copy, Debug)]
pub struct Rival {
    pub mac: Mac,
    /// Whether it replies to a request. Otherwise it is an announcement.
    pub is_reply: bool,
}

/// A socket for one address on one link.
#[derive(Debug)]
pub struct NeighbourSocket {
    pub nic: OnLink,
    address: IpAddr,
    /// A raw socket, from which tokio receives as from any other with datagrams.
    socket: UdpSocket,
}

impl NeighbourSocket {
    /// An IPv6 socket joins the solicited-node group, so that NIC and switches pass solicitations.
    pub fn open(nic: OnLink, address: IpAddr) -> io::Result<Self> {
        let kind = Type::RAW.nonblocking();
        let socket = if let IpAddr::V6(address) = address {
            let socket = Socket::new(Domain::IPV6, kind, Some(Protocol::ICMPV6))?;
            let [.., high, low] = address.segments();
            let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low);
            socket.bind_device(Some(nic.name.as_bytes()))?;
            socket.join_multicast_v6(&group, nic.ifindex)?;
            socket.set_multicast_hops_v6(icmpv6::NEIGHBOUR_HOPS.into())?;
            socket.set_multicast_loop_v6(false)?;
            socket
        } else {
            let socket = Socket::new(Domain::PACKET, kind, Some(i32::from(eth::ARP_BE).into()))?;
            bind(socket.as_raw_fd(), &nic.link)?;
            socket
        };
        let socket = UdpSocket::from_std(socket.into())?;
        Ok(Self {
            nic,
            address,
            socket,
        })
    }

    /// Asks who has the address.
    pub fn probe(&self) -> io::Result<()> {
        self.send(false)
    }

    /// Tells the link that the address is here.
    pub fn announce(&self) -> io::Result<()> {
        self.send(true)
    }

    fn send(&self, is_announcement: bool) -> io::Result<()> {
        let (socket, mac) = (SockRef::from(&self.socket), &self.nic.mac.0[..]);
        match self.address {
            IpAddr::V4(address) => {
                let target = address.octets();
                let sender = if is_announcement { target } else { [0; 4] };
                let frame = [
                    &[0xff; 6],
                    mac,
                    &ARP_REQUEST,
                    mac,
                    &sender,
                    &[0; 6],
                    &target,
                ];
                socket.send(&frame.concat()).map(drop)
            }
            IpAddr::V6(address) => {
                let (kind, flags, option) = if is_announcement {
                    (icmpv6::NEIGHBOUR_ADVERTISEMENT, OVERRIDE, TARGET_OPTION)
                } else {
                    (icmpv6::NEIGHBOUR_SOLICITATION, 0, SOURCE_OPTION)
                };
                let header = [kind, 0, 0, 0, flags, 0, 0, 0];
                let message = [&header[..], &address.octets(), &option, mac].concat();
                let to = SocketAddrV6::new(ALL_NODES, 0, 0, self.nic.ifindex);
                socket.send_to(&message, &to.into()).map(drop)
            }
        }
    }

    /// Waits until another machine says that it has the address. Cancel-safe.
    pub async fn rival(&self) -> io::Result<Rival> {
        let mut buffer = [0; 64];
        loop {
            let length = self.socket.recv(&mut buffer).await?;
            if let Some(mac) =
                owner(&buffer[..length], self.address).filter(|it| *it != self.nic.mac)
            {
                let is_reply = match self.address {
                    IpAddr::V4(_) => buffer[21] == ARP_REPLY,
                    IpAddr::V6(_) => buffer[4] & SOLICITED != 0,
                };
                return Ok(Rival { mac, is_reply });
            }
        }
    }
}

/// The MAC address that an ARP frame or an advertisement names for an address.
fn owner(message: &[u8], address: IpAddr) -> Option<Mac> {
    let (is_about_it, mac) = match address {
        IpAddr::V4(it) => (message.get(28..32)? == it.octets(), message.get(22..28)?),
        IpAddr::V6(it) => {
            let is_about_it = message.get(8..24)? == it.octets()
                && message[0] == icmpv6::NEIGHBOUR_ADVERTISEMENT
                && message.get(24..26)? == TARGET_OPTION;
            (is_about_it, message.get(26..32)?)
        }
    };
    mac.try_into().ok().filter(|_| is_about_it).map(Mac)
}
