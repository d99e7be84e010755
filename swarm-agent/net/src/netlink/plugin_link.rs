//! The interfaces that network plugins make on the host. One is moved into a container, where an
//! alias marks it, and back when the container leaves, because it may be a NIC.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;

use netlink_packet_route::route::RouteScope;
use rtnetlink::{LinkUnspec, RouteMessageBuilder};

use crate::error::NetError;
use crate::netlink::link::{Link, Mac};
use crate::netlink::{Netlink, failed};
use crate::netns::Netns;

/// The beginning of the aliases.
const MARK: &str = "swarm-plugin";

/// What a plugin has for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PluginLink {
    /// The plugin's identifier for it.
    pub endpoint: String,
    /// The interface's name on the host. Empty if there is none to move.
    pub source: String,
    /// `None` keeps the interface's.
    pub mac: Option<Mac>,
    /// Destinations with their prefix lengths, and their gateways.
    pub routes: Vec<((IpAddr, u8), Option<IpAddr>)>,
}

fn alias(endpoint: &str) -> String {
    format!("{MARK} {endpoint}")
}

impl Link {
    /// Whether it belongs to a plugin.
    pub(crate) fn is_lent(&self) -> bool {
        self.alias.starts_with(MARK)
    }
}

impl Netlink {
    /// The interface of a plugin's endpoint in this container.
    pub(crate) async fn lent_link(&self, endpoint: &str) -> Result<Option<Link>, NetError> {
        let alias = alias(endpoint);
        Ok(self.links().await?.into_iter().find(|it| it.alias == alias))
    }

    /// Makes sure that the interface is in `namespace`, to which `container` is connected. One that
    /// is moved there is down.
    pub(crate) async fn lend_link(
        &self,
        wanted: &PluginLink,
        name: &str,
        namespace: &Netns,
        container: &Self,
    ) -> Result<Option<Link>, NetError> {
        let present = container.lent_link(&wanted.endpoint).await?;
        if present.is_some() || wanted.source.is_empty() {
            return Ok(present);
        }
        container.delete_link(name).await?;
        let source = self.existing_link(&wanted.source).await?;
        let mut change = LinkUnspec::new_with_ifindex(source.index)
            .setns_by_fd(namespace.file().as_raw_fd())
            .name(name)
            .alias(alias(&wanted.endpoint));
        if let Some(mac) = wanted.mac.filter(|_| source.mac != wanted.mac) {
            change = change.address(mac.0.to_vec());
        }
        let moved = self.handle().link().change(change.build()).execute().await;
        moved.map_err(failed("move into the container the link", &source.name))?;
        container.existing_link(name).await.map(Some)
    }

    /// Adds or replaces a route. Without `ifindex` the kernel finds the gateway's interface.
    pub(crate) async fn ensure_route(
        &self,
        (to, prefix_len): (IpAddr, u8),
        via: Option<IpAddr>,
        ifindex: Option<u32>,
    ) -> Result<(), NetError> {
        let route = RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(to, prefix_len);
        let mut route = match via {
            Some(via) if ifindex.is_some() => route.onlink().gateway(via),
            Some(via) => route.gateway(via),
            None => route.scope(RouteScope::Link),
        };
        if let Some(ifindex) = ifindex {
            route = route.output_interface(ifindex);
        }
        let added = self.handle().route().replace(route.build()).execute();
        added.await.map_err(failed("add route to", to))
    }

    /// Sets the default routes of a plugin. An unspecified gateway stands for the link itself.
    pub(crate) async fn ensure_plugin_gateways(
        &self,
        gateways: &[IpAddr],
        ifindex: Option<u32>,
    ) -> Result<(), NetError> {
        for gateway in gateways {
            let all = match gateway {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            let via = Some(*gateway).filter(|it| !it.is_unspecified());
            self.ensure_route((all, 0), via, ifindex).await?;
        }
        Ok(())
    }
}

/// Moves the interface of an endpoint from `namespace` back to the host, as `source`. Does nothing
/// if it is not there.
pub async fn give_back(namespace: &Netns, endpoint: &str, source: &str) -> Result<(), NetError> {
    let container = Netlink::open_in(namespace).await?;
    let Some(link) = container.lent_link(endpoint).await? else {
        return Ok(());
    };
    let host = Netns::current()?;
    let change = LinkUnspec::new_with_ifindex(link.index)
        .setns_by_fd(host.file().as_raw_fd())
        .name(source)
        .alias(String::new());
    let moved = container.handle().link().change(change.build()).execute();
    match moved.await.map_err(failed("move to the host", source)) {
        Err(error) if !error.is_missing() => {
            // The container must not stay on the network.
            container.delete_link_index(link.index).await?;
            Err(error)
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
