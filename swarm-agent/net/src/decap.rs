//! The network namespace in which the kernel decapsulates coalesced replies of the routing mesh, and
//! bursts of datagrams.
//!
//! A packet reaches a VXLAN socket only through netfilter, so that socket is in a namespace without
//! the host's rules, routes and conntrack. Its device is on the host:
//!
//! ```text
//! program --> swdecap0 ==veth==> UDP socket in the namespace ==> swdecap1 --> program
//! ```

use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd as _;

use netlink_packet_route::route::{RouteScope, RouteType};
use rtnetlink::RouteMessageBuilder;

use crate::error::NetError;
use crate::netlink::link::{Mac, VethEnds, VethPair};
use crate::netlink::{Netlink, failed};
use crate::netns::{Netns, NetnsDir};
use crate::{sysctl, vxlan};

/// The namespace's name. It is among those of the tasks, so an earlier release removes it.
pub const NAMESPACE: &str = "decap";
/// The host's end of the veth.
pub const VETH_NAME: &str = "swdecap0";
/// The VXLAN device.
pub const DEVICE_NAME: &str = "swdecap1";
/// The other end of the veth.
const PEER_NAME: &str = "eth0";
/// The most that a veth takes.
const MTU: u32 = 65_535;

/// The two interfaces on the host.
#[derive(Debug, Clone, Copy, Default)]
pub struct DecapLinks {
    /// The data path's UDP port.
    pub port: u16,
    pub is_underlay_v6: bool,
    /// The indexes. A missing interface is created with its index, or with any for 0.
    pub veth: u32,
    pub device: u32,
}

impl DecapLinks {
    /// Creates what is missing, and notes the indexes. A new VXLAN device is down.
    pub async fn ensure(&mut self, host: &Netlink, namespace: &Netns) -> Result<(), NetError> {
        let inside = Netlink::open_in(namespace).await?;
        let ends = self.ensure_veth(host, &inside, namespace).await?;
        self.veth = ends.host.index;
        self.device = self.ensure_device(host, &inside).await?;
        let silence = || {
            [VETH_NAME, DEVICE_NAME]
                .into_iter()
                .try_for_each(sysctl::disable_ipv6)
        };
        Netns::current()?.run_in_async(silence).await??;
        if !self.is_underlay_v6 {
            namespace
                .run_in_async(|| sysctl::disable_ipv6(PEER_NAME))
                .await??;
        }
        sysctl::write_in(namespace, self.sysctls()).await?;
        inside.set_up("lo").await?;
        inside.set_up(PEER_NAME).await?;
        host.set_up(VETH_NAME).await?;
        self.accept_all(&inside, ends.peer.index).await
    }

    /// Whether both interfaces exist and are up.
    pub async fn is_intact(self, host: &Netlink) -> Result<bool, NetError> {
        for index in [self.veth, self.device] {
            if !host.link_by_index(index).await?.is_some_and(|link| link.up) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn ensure_veth(
        self,
        host: &Netlink,
        inside: &Netlink,
        namespace: &Netns,
    ) -> Result<VethEnds, NetError> {
        let pair = VethPair {
            host_name: VETH_NAME,
            peer_name: PEER_NAME,
            peer_mac: Mac::of(Ipv4Addr::UNSPECIFIED),
            mtu: MTU,
            peer_namespace: Some(namespace),
        };
        if inside.link_by_name(PEER_NAME).await?.is_none() {
            // They may lead to a former namespace.
            remove_links(host).await?;
            let mut message = pair.message();
            message.header.index = self.veth;
            let added = host.handle().link().add(message).execute().await;
            added.map_err(failed("create veth", VETH_NAME))?;
        }
        host.ensure_veth(pair, inside).await
    }

    /// The socket of a VXLAN device stays in the namespace that has requested the device.
    async fn ensure_device(self, host: &Netlink, inside: &Netlink) -> Result<u32, NetError> {
        let found = host.link_by_name(DEVICE_NAME).await?;
        if let Some(link) = found.filter(|link| link.vxlan_port == Some(self.port)) {
            return Ok(link.index);
        }
        host.delete_link(DEVICE_NAME).await?;
        let place = Netns::current()?;
        let device = vxlan::device(DEVICE_NAME, self.port).ifindex(self.device);
        let message = device.setns_by_fd(place.file().as_raw_fd()).build();
        let added = inside.handle().link().add(message).execute().await;
        added.map_err(failed("create vxlan", DEVICE_NAME))?;
        vxlan::index_of(host, DEVICE_NAME).await
    }

    /// A new namespace inherits the reverse-path filter, and here every source is a local address.
    fn sysctls(self) -> Vec<(String, String)> {
        if self.is_underlay_v6 {
            return sysctl::enable_ipv6(PEER_NAME);
        }
        let settings = [
            ("all", "rp_filter", "0"),
            (PEER_NAME, "rp_filter", "0"),
            (PEER_NAME, "accept_local", "1"),
        ];
        settings
            .map(|(link, key, value)| (format!("net.ipv4.conf.{link}.{key}"), value.to_owned()))
            .into()
    }

    /// Makes every address local, so that packets keep their outer headers and none leaves.
    async fn accept_all(self, inside: &Netlink, ifindex: u32) -> Result<(), NetError> {
        let mut route = if self.is_underlay_v6 {
            RouteMessageBuilder::<Ipv6Addr>::new_static()
                .output_interface(ifindex)
                .build()
        } else {
            RouteMessageBuilder::<Ipv4Addr>::new_static()
                .output_interface(ifindex)
                .build()
        };
        (route.header.kind, route.header.scope) = (RouteType::Local, RouteScope::Host);
        let added = inside.handle().route().add(route).execute().await;
        match added.map_err(failed("add the local route of", NAMESPACE)) {
            Err(error) if !error.is_existing() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// Removes the namespace and the interfaces, as far as they exist.
pub async fn remove(host: &Netlink, directory: &NetnsDir) -> Result<(), NetError> {
    directory.delete(NAMESPACE)?;
    remove_links(host).await
}

async fn remove_links(host: &Netlink) -> Result<(), NetError> {
    host.delete_link(DEVICE_NAME).await?;
    host.delete_link(VETH_NAME).await
}
