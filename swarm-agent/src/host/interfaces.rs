//! The host's network outside the overlay: the interfaces and addresses through which clients and
//! other nodes reach this one, and on which of them VXLAN is trusted.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
};

use swarm_agent_core::datapath::{HostNetwork, Nic};
use swarm_agent_net::{
    NetError, Netlink,
    netlink::{
        addr::{InterfaceAddress, Underlay},
        link::{Framing, Link},
    },
    sandbox::is_overlay_interface,
    vxlan::WIREGUARD_PREFIX,
};
use swarm_model::types::MIN_UNDERLAY_MTU;

use super::route::{default_source, source_towards};

/// Index of the loopback interface in every network namespace (`LOOPBACK_IFINDEX`, net/flow.h).
const LOOPBACK: u32 = 1;

/// Why a host cannot be a node with the addresses that it was given.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnderlayError {
    /// The programs' packets name no interface.
    #[error(
        "traffic between tasks cannot use the link-local address {0}; name another one with --data-path-addr"
    )]
    LinkLocal(IpAddr),
    /// Neither is the address the host's own, nor is there one that a NAT could translate.
    #[error(
        "no interface of this host has the address {0}, and no route leads there; name one of this host's with --data-path-addr"
    )]
    Nowhere(IpAddr),
    /// The programs cannot read what arrives there.
    #[error(
        "interface {0} has neither Ethernet nor bare IP packets; name another one with --data-path-addr"
    )]
    Framing(String),
    /// Too little would be left for tasks.
    #[error(
        "interface {name} has an MTU of {mtu}, and traffic between tasks needs {MIN_UNDERLAY_MTU}"
    )]
    MtuTooSmall {
        /// The interface.
        name: String,
        /// Its MTU.
        mtu: u32,
    },
    /// Another VXLAN user, or any other socket, would get this node's packets or lose its own.
    #[error(
        "the data path's port {0}/udp is in use on this host, as by a Docker swarm or flannel; stop what `ss -uln` shows there, or make the swarm with another --data-path-port"
    )]
    PortInUse(u16),
    /// A netlink request failed.
    #[error(transparent)]
    Network(#[from] NetError),
}

/// Where others reach a node's data path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Announced {
    /// The address that the managers advertise.
    pub(crate) address: IpAddr,
    /// Where the node's manager listens, if it is one.
    pub(crate) listen: SocketAddr,
    /// Whether the address need not be one of the host's own, because a NAT translates it.
    pub(crate) behind_nat: bool,
}

/// The host's own address for packets between nodes, with its interface. Behind a NAT it is the
/// address on which the manager listens, if that is a single one, or else the one that packets to
/// the announced address carry.
pub(crate) async fn underlay(
    netlink: &Netlink,
    announced: Announced,
) -> Result<Underlay, UnderlayError> {
    let Announced {
        address,
        listen,
        behind_nat,
    } = announced;
    if matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()) {
        return Err(UnderlayError::LinkLocal(address));
    }
    if !behind_nat || !is_foreign(netlink, address).await? {
        return usable(netlink.underlay(address).await?);
    }
    let given = Some(listen.ip()).filter(|ip| !ip.is_unspecified());
    let own = given
        .or_else(|| source_towards(&SocketAddr::new(address, listen.port()).to_string()))
        .ok_or(UnderlayError::Nowhere(address))?;
    usable(netlink.underlay(own).await?)
}

/// The underlay of a host outside a swarm: the interface of its default route, or else any one with
/// an IPv4 address, the loopback interface last.
pub(crate) async fn default_underlay(netlink: &Netlink) -> Result<Underlay, NetError> {
    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let addresses = classify(
        &netlink.links().await?,
        &netlink.addresses().await?,
        loopback,
    )
    .addresses;
    let mut ipv4 = addresses.iter().map(|it| it.0).filter(IpAddr::is_ipv4);
    let address = default_source().or_else(|| ipv4.next());
    netlink.underlay(address.unwrap_or(loopback)).await
}

/// Refuses addresses with which this host cannot be a node. Returns whether it is behind a NAT.
pub(crate) async fn check(
    netlink: &Netlink,
    address: IpAddr,
    listen: SocketAddr,
) -> Result<bool, UnderlayError> {
    let behind_nat = is_foreign(netlink, address).await?;
    let announced = Announced {
        address,
        listen,
        behind_nat,
    };
    underlay(netlink, announced).await?;
    Ok(behind_nat)
}

/// Refuses a port for the data path that something else on this host has.
pub(crate) fn check_port(port: u16) -> Result<(), UnderlayError> {
    match UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            Err(UnderlayError::PortInUse(port))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

fn usable(underlay: Underlay) -> Result<Underlay, UnderlayError> {
    let Underlay { name, mtu, .. } = &underlay;
    if underlay.framing == Framing::Other {
        return Err(UnderlayError::Framing(name.clone()));
    }
    if *mtu < MIN_UNDERLAY_MTU {
        let (name, mtu) = (name.clone(), *mtu);
        return Err(UnderlayError::MtuTooSmall { name, mtu });
    }
    Ok(underlay)
}

/// Whether an address is none of the host's own.
pub(crate) async fn is_foreign(netlink: &Netlink, address: IpAddr) -> Result<bool, NetError> {
    let addresses = netlink.addresses().await?;
    Ok(!addresses.iter().any(|own| own.address == address))
}

/// Whether an interface has the name of a bridge for containers or virtual machines behind a NAT.
/// Many hosts have the same private address on it.
pub(crate) fn is_nat_bridge(name: &str) -> bool {
    const PREFIXES: [&str; 7] = [
        "docker", "virbr", "lxcbr", "lxdbr", "incusbr", "cni", "podman",
    ];
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    PREFIXES.iter().any(|it| name.starts_with(it)) || name.strip_prefix("br-").is_some_and(is_id)
}

/// The addresses and interfaces of a host; `own` is its address for packets between nodes.
pub(super) fn classify(links: &[Link], addresses: &[InterfaceAddress], own: IpAddr) -> HostNetwork {
    let outside = || {
        links
            .iter()
            .filter(|link| !is_overlay_interface(&link.name))
    };
    let on = |link: &Link| {
        let index = link.index;
        let of_link = addresses
            .iter()
            .filter(move |it| it.ifindex == index && !it.is_link_scoped());
        of_link.map(|found| found.address)
    };
    let reachable = |ip: &IpAddr| !ip.is_loopback();
    // Linux replies to ARP through a macvlan and its parent alike, so other nodes may send to
    // either.
    let own_links = links.iter().filter(|link| on(link).any(|ip| ip == own));
    let own_wires: Vec<u32> = own_links.map(|link| link.lower_index).collect();
    let nic = |link: &Link| Nic {
        ifindex: link.index,
        address: on(link).find_map(|ip| match ip {
            IpAddr::V4(ip) => Some(ip),
            IpAddr::V6(_) => None,
        }),
        ipv6: on(link).find_map(|ip| match ip {
            IpAddr::V4(_) => None,
            IpAddr::V6(ip) => Some(ip),
        }),
        mtu: link.mtu,
        has_ethernet: link.framing == Framing::Ethernet,
        is_wireguard: link.name.starts_with(WIREGUARD_PREFIX),
        is_untrusted: !own_wires.contains(&link.lower_index)
            && (link.is_virtual || is_elsewhere(link, addresses, own)),
    };
    let receives =
        |link: &&Link| link.index != LOOPBACK && !link.is_port && link.framing != Framing::Other;
    let is_unique = |ip: &IpAddr| !matches!(ip, IpAddr::V4(ip) if ip.is_link_local());
    let public = outside().filter(|link| !is_nat_bridge(&link.name));
    let mut reported: Vec<IpAddr> = public
        .flat_map(on)
        .filter(reachable)
        .filter(is_unique)
        .collect();
    reported.push(own);
    reported.sort_by_key(|ip| (*ip != own, *ip));
    reported.dedup();
    HostNetwork {
        reported,
        addresses: outside()
            .flat_map(|link| on(link).filter(reachable).map(move |ip| (ip, link.index)))
            .collect(),
        nics: outside().filter(receives).map(nic).collect(),
        ..HostNetwork::default()
    }
}

/// Whether an interface belongs to another network than the node's address `own`.
fn is_elsewhere(link: &Link, addresses: &[InterfaceAddress], own: IpAddr) -> bool {
    let of_link = addresses.iter().filter(|found| found.ifindex == link.index);
    let of_link =
        of_link.filter(|it| it.address.is_ipv4() == own.is_ipv4() && !it.is_link_scoped());
    let mut of_link = of_link.peekable();
    // Packets for an address that belongs to no subnet, such as one on a dummy interface, may come
    // through any interface.
    is_in_subnet(addresses, own)
        && of_link.peek().is_some()
        && !of_link.any(|found| found.shares_subnet_with(own))
}

/// Whether other hosts share a subnet with this address of the host.
fn is_in_subnet(addresses: &[InterfaceAddress], own: IpAddr) -> bool {
    let of_host = addresses.iter().find(|found| found.address == own);
    of_host.is_some_and(|found| found.prefix_len < if own.is_ipv4() { 32 } else { 128 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(index: u32, name: &str) -> Link {
        Link {
            index,
            name: name.to_owned(),
            alias: String::new(),
            mac: None,
            mtu: 1500,
            up: true,
            framing: Framing::Ethernet,
            is_port: false,
            is_virtual: false,
            is_veth: false,
            is_vpn: false,
            vxlan_port: None,
            peer_index: None,
            lower_index: index,
            peer_netns_id: None,
        }
    }

    #[test]
    fn clients_come_through_every_interface_outside_the_overlay() {
        let links = [
            link(LOOPBACK, "lo"),
            link(2, "eth0"),
            Link {
                is_port: true,
                ..link(3, "eth1")
            },
            Link {
                framing: Framing::None,
                ..link(4, "wg0")
            },
            Link {
                framing: Framing::Other,
                ..link(5, "ib0")
            },
            Link {
                is_virtual: true,
                ..link(6, "docker0")
            },
            Link {
                is_virtual: true,
                ..link(7, "br0")
            },
            link(8, "swhost0"),
        ];
        let addresses = [
            (LOOPBACK, "127.0.0.1"),
            (LOOPBACK, "192.0.2.1"),
            (2, "192.168.0.1"),
            (2, "fe80::1"),
            (4, "100.64.0.1"),
            (6, "172.17.0.1"),
            (7, "10.9.0.1"),
            (8, "10.0.0.2"),
        ];
        let addresses = addresses.map(|(ifindex, ip)| InterfaceAddress {
            ifindex,
            address: ip.parse().unwrap(),
            prefix_len: 24,
        });
        let network = classify(&links, &addresses, "10.9.0.1".parse().unwrap());
        let ips: Vec<_> = (network.addresses.iter())
            .map(|(ip, ifindex)| format!("{ip} {ifindex}"))
            .collect();
        let expected = ["192.0.2.1 1", "192.168.0.1 2", "100.64.0.1 4"];
        assert_eq!(ips[..3], expected);
        assert_eq!(ips[3..], ["172.17.0.1 6", "10.9.0.1 7"]);
        let reported: Vec<_> = network.reported.iter().map(IpAddr::to_string).collect();
        assert_eq!(
            reported,
            ["10.9.0.1", "100.64.0.1", "192.0.2.1", "192.168.0.1"]
        );
        let nics: Vec<_> = (network.nics.iter())
            .map(|nic| (nic.ifindex, nic.has_ethernet, nic.is_untrusted))
            .collect();
        let expected = [
            (2, true, true), // another network
            (4, false, true),
            (6, true, true),
            (7, true, false), // has the node's address
        ];
        assert_eq!(nics, expected);
        assert_eq!(network.nics[0].address.unwrap().to_string(), "192.168.0.1");
    }

    /// Whoever can send through another interface, such as one to the internet, could otherwise
    /// spoof a node.
    #[test]
    fn vxlan_is_trusted_only_on_interfaces_of_the_nodes_network() {
        let links = [link(2, "eth0"), link(3, "eth1"), link(4, "eth2")];
        let apart = |addresses: &[(u32, &str, u8)], own: &str| -> Vec<u32> {
            let addresses = addresses
                .iter()
                .map(|(ifindex, ip, prefix_len)| InterfaceAddress {
                    ifindex: *ifindex,
                    address: ip.parse().unwrap(),
                    prefix_len: *prefix_len,
                });
            let addresses: Vec<_> = addresses.collect();
            let network = classify(&links, &addresses, own.parse().unwrap());
            let apart = network.nics.iter().filter(|nic| nic.is_untrusted);
            apart.map(|nic| nic.ifindex).collect()
        };
        let two = [(2, "203.0.113.5", 24), (3, "10.1.0.5", 16)];
        assert_eq!(apart(&two, "10.1.0.5"), [2]);
        // A neighbour's ARP request may get its reply through either interface.
        let same = [(2, "10.1.0.4", 16), (3, "10.1.0.5", 16)];
        assert!(apart(&same, "10.1.0.5").is_empty());
        // Several routes lead to an address that is on none of the interfaces' subnets.
        let routed = [
            (2, "10.1.0.5", 31),
            (3, "10.2.0.5", 31),
            (4, "10.9.9.9", 32),
        ];
        assert!(apart(&routed, "10.9.9.9").is_empty());
    }

    #[test]
    fn an_interface_that_cannot_carry_the_overlay_is_refused_with_the_reason() {
        let underlay = Underlay {
            ifindex: 2,
            name: "eth0".to_owned(),
            mac: None,
            mtu: 1500,
            framing: Framing::None,
            address: "10.0.0.1".parse().unwrap(),
            prefix_len: 24,
            is_vpn: false,
        };
        assert!(usable(underlay.clone()).is_ok());
        let narrow = Underlay {
            mtu: 500,
            ..underlay.clone()
        };
        let framing = Framing::Other;
        for (underlay, reason) in [
            (narrow, "has an MTU of 500"),
            (
                Underlay {
                    framing,
                    ..underlay
                },
                "neither Ethernet nor bare IP",
            ),
        ] {
            let error = usable(underlay).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
