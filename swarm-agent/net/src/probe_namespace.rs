//! The network namespace from which a network test sends its probes. It has no name, so the kernel
//! removes it with its veths when the agent's process ends.

use std::net::{Ipv4Addr, UdpSocket};

use rtnetlink::{LinkUnspec, RouteMessageBuilder};

use crate::error::NetError;
use crate::ifname::host_ifname;
use crate::netlink::addr::InterfaceAddress;
use crate::netlink::link::{Link, Mac, VethPair};
use crate::netlink::{Netlink, failed};
use crate::netns::Netns;
use crate::{probe_pings, sysctl};

/// One veth of the namespace.
#[derive(Debug, Clone, Copy)]
pub struct ProbeInterface {
    /// No other interface of a test on this host has it.
    pub address: Ipv4Addr,
    /// The subnet that is routed through it, with its prefix length.
    pub reaches: (Ipv4Addr, u8),
    pub mtu: u32,
    /// Whether the host gets a route to the address.
    pub is_routed: bool,
}

/// The namespace.
#[derive(Debug)]
pub struct ProbeNamespace {
    namespace: Netns,
    inside: Netlink,
    host: Netlink,
    /// The indexes of the host's ends.
    veths: Vec<u32>,
}

impl ProbeNamespace {
    /// Creates one without interfaces.
    pub async fn create(host: Netlink) -> Result<Self, NetError> {
        let namespace = Netns::anonymous("probes").await?;
        let configure = || {
            sysctl::disable_ipv6("default")?;
            sysctl::write_task_defaults()
        };
        namespace.run_in_async(configure).await??;
        Ok(Self {
            inside: Netlink::open_in(&namespace).await?,
            namespace,
            host,
            veths: Vec::new(),
        })
    }

    /// Adds a veth, and returns the index of the host's end.
    ///
    /// Both ends have the same MAC address and no ARP, so the host needs no address there, and the
    /// first probe does not wait for a neighbour.
    pub async fn add(&mut self, interface: ProbeInterface) -> Result<u32, NetError> {
        let ProbeInterface { address, mtu, .. } = interface;
        let (name, mac) = (format!("probe{}", self.veths.len()), Mac::of(address));
        let host_name = host_ifname(&address.to_string(), "probe");
        let pair = VethPair {
            host_name: &host_name,
            peer_name: &name,
            peer_mac: mac,
            mtu,
            peer_namespace: Some(&self.namespace),
        };
        let ends = self.host.ensure_veth(pair, &self.inside).await?;
        self.veths.push(ends.host.index);
        (Netns::current()?.run_in_async(move || sysctl::disable_ipv6(&host_name))).await??;
        set_up(&self.host, &ends.host, mac).await?;
        set_up(&self.inside, &ends.peer, mac).await?;
        let own = InterfaceAddress {
            ifindex: ends.peer.index,
            address: address.into(),
            prefix_len: 32,
        };
        self.inside.ensure_address(own).await?;
        add_route(&self.inside, interface.reaches, &ends.peer).await?;
        if interface.is_routed {
            add_route(&self.host, (address, 32), &ends.host).await?;
        }
        Ok(ends.host.index)
    }

    /// A socket at an address of the namespace. It keeps the namespace alive.
    pub async fn bind(
        &self,
        address: Ipv4Addr,
        port: u16,
    ) -> Result<tokio::net::UdpSocket, NetError> {
        let bind = move || UdpSocket::bind((address, port));
        let bound = self.namespace.run_in_async(bind).await?.and_then(|socket| {
            socket.set_nonblocking(true)?;
            tokio::net::UdpSocket::from_std(socket)
        });
        bound.map_err(|source| NetError::System {
            action: "open a socket for probes",
            source,
        })
    }

    /// A socket for [`crate::probe_bursts`] at an address of the namespace.
    pub async fn bind_tcp(
        &self,
        address: Ipv4Addr,
        port: u16,
    ) -> Result<tokio::net::TcpSocket, NetError> {
        let bind = move || crate::probe_bursts::socket((address, port).into());
        self.namespace
            .run_in_async(bind)
            .await?
            .map_err(|source| NetError::System {
                action: "open a socket for bursts",
                source,
            })
    }

    /// Whether an address replies to pings from the namespace.
    pub async fn ping(&self, to: Ipv4Addr) -> Result<bool, NetError> {
        let failed = |source| NetError::System {
            action: "send pings",
            source,
        };
        let socket = self.namespace.run_in_async(probe_pings::socket).await?;
        let replies = probe_pings::replies(socket.map_err(failed)?, to).await;
        replies.map_err(failed)
    }

    /// Removes the veths now. After a drop the kernel does that in the background.
    pub async fn remove(self) -> Result<(), NetError> {
        for ifindex in self.veths {
            self.host.delete_link_index(ifindex).await?;
        }
        Ok(())
    }
}

async fn set_up(netlink: &Netlink, link: &Link, mac: Mac) -> Result<(), NetError> {
    let change = LinkUnspec::new_with_ifindex(link.index).address(mac.0.to_vec());
    let change = change.arp(false).up().build();
    let changed = netlink.handle().link().change(change).execute().await;
    changed.map_err(failed("set up link", &link.name))
}

async fn add_route(
    netlink: &Netlink,
    (to, prefix_len): (Ipv4Addr, u8),
    link: &Link,
) -> Result<(), NetError> {
    let route = RouteMessageBuilder::<Ipv4Addr>::new_static().destination_prefix(to, prefix_len);
    let route = route.output_interface(link.index).build();
    let added = netlink.handle().route().add(route).execute().await;
    added.map_err(failed("add route to", to))
}
