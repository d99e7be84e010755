//! Routes that the agent sets: default routes inside tasks, and the host's routes to the ingress
//! network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
    RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::RouteMessageBuilder;

use crate::error::NetError;
use crate::netlink::{Netlink, failed};

/// An IPv4 default route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultRoute {
    pub ifindex: u32,
    pub gateway: Option<Ipv4Addr>,
    /// The route with the smallest metric is used.
    pub metric: u32,
}

/// The destination of an IPv4 route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    pub address: Ipv4Addr,
    pub prefix_len: u8,
    /// `None` with several next hops, or with none.
    pub ifindex: Option<u32>,
    /// Whether the route leads to other machines.
    pub is_unicast: bool,
    /// Whether `ip route add local` has made it in the table `local`. Transparent proxies have such
    /// routes in other tables.
    pub is_added_local: bool,
}

impl Destination {
    fn read(message: &RouteMessage) -> Option<Self> {
        let (mut address, mut ifindex) = (None, None);
        for attribute in &message.attributes {
            if let RouteAttribute::Destination(RouteAddress::Inet(it)) = attribute {
                address = Some(*it);
            } else if let RouteAttribute::Oif(index) = attribute {
                ifindex = Some(*index);
            }
        }
        Some(Self {
            address: address?,
            prefix_len: message.header.destination_prefix_length,
            ifindex,
            is_unicast: message.header.kind == RouteType::Unicast,
            is_added_local: message.header.kind == RouteType::Local
                && message.header.table == nix::libc::RT_TABLE_LOCAL
                && message.header.protocol != RouteProtocol::Kernel,
        })
    }
}

impl Netlink {
    /// Sets the default route to `gateway` over an interface, and replaces an existing one.
    ///
    /// The route is `onlink`, because no interface has the gateway's address: the data path answers
    /// for it.
    pub async fn ensure_default_route(
        &self,
        gateway: IpAddr,
        ifindex: u32,
    ) -> Result<(), NetError> {
        let route = match gateway {
            IpAddr::V4(gateway) => (RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(gateway))
                .output_interface(ifindex)
                .onlink()
                .build(),
            IpAddr::V6(gateway) => (RouteMessageBuilder::<Ipv6Addr>::new_static().gateway(gateway))
                .output_interface(ifindex)
                .onlink()
                .build(),
        };
        self.handle()
            .route()
            .replace(route)
            .execute()
            .await
            .map_err(failed("set default route via", gateway))
    }

    /// Sets the default route of the IP family of `like` to an interface that needs no gateway, and
    /// replaces an existing one.
    pub(crate) async fn ensure_default_interface(
        &self,
        like: IpAddr,
        ifindex: u32,
    ) -> Result<(), NetError> {
        let route = match like {
            IpAddr::V4(_) => RouteMessageBuilder::<Ipv4Addr>::new_static()
                .output_interface(ifindex)
                .scope(RouteScope::Link)
                .build(),
            IpAddr::V6(_) => RouteMessageBuilder::<Ipv6Addr>::new_static()
                .output_interface(ifindex)
                .build(),
        };
        let added = self.handle().route().replace(route).execute().await;
        added.map_err(failed("set default route through interface", ifindex))
    }

    /// Adds a route to neighbours on an interface, unless the host has any route for exactly these
    /// addresses.
    pub(crate) async fn ensure_link_route(
        &self,
        (to, prefix_len): (IpAddr, u8),
        ifindex: u32,
        source: IpAddr,
    ) -> Result<(), NetError> {
        let route = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(to, prefix_len)
            .pref_source(source)
            .output_interface(ifindex)
            .scope(RouteScope::Link)
            .build();
        let added = self.handle().route().add(route).execute().await;
        match added.map_err(failed("add route to", to)) {
            Err(error) if !error.is_existing() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// The address from which a socket would send to another, as `ip route get` says. `None` without
    /// a route, and unspecified if the route names no source. No packet is sent.
    pub(crate) async fn source_for(&self, address: IpAddr) -> Option<IpAddr> {
        let route = self.route_to(address, RouteFlags::empty()).await?;
        let source = route.attributes.iter().find_map(|attribute| {
            if let RouteAttribute::PrefSource(RouteAddress::Inet(source)) = attribute {
                Some((*source).into())
            } else if let RouteAttribute::PrefSource(RouteAddress::Inet6(source)) = attribute {
                Some((*source).into())
            } else {
                None
            }
        });
        source.or(Some(match address {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        }))
    }

    /// The interface and the prefix length of the route to an address, unless it has a gateway.
    pub(crate) async fn link_route_to(&self, address: IpAddr) -> Option<(u32, u8)> {
        let route = self.route_to(address, RouteFlags::FibMatch).await?;
        let mut ifindex = None;
        for attribute in &route.attributes {
            if let RouteAttribute::Oif(index) = attribute {
                ifindex = Some(*index);
            } else if let RouteAttribute::Gateway(_) | RouteAttribute::Via(_) = attribute {
                return None;
            }
        }
        let prefix_len = route.header.destination_prefix_length;
        (route.header.kind == RouteType::Unicast && prefix_len > 0)
            .then_some((ifindex?, prefix_len))
    }

    async fn route_to(&self, address: IpAddr, flags: RouteFlags) -> Option<RouteMessage> {
        let mut route = match address {
            IpAddr::V4(to) => (RouteMessageBuilder::<Ipv4Addr>::new())
                .destination_prefix(to, 32)
                .build(),
            IpAddr::V6(to) => (RouteMessageBuilder::<Ipv6Addr>::new())
                .destination_prefix(to, 128)
                .build(),
        };
        route.header.flags = flags;
        // One at a time: a burst of replies would overrun the socket's buffer.
        let _alone = self.listing.lock().await;
        let reply = self.get(RouteNetlinkMessage::GetRoute(route)).await;
        let Ok(Some(RouteNetlinkMessage::NewRoute(route))) = reply else {
            return None;
        };
        Some(route)
    }

    async fn routes(&self) -> Result<Vec<RouteMessage>, NetError> {
        let routes = self.list(|handle| {
            let all = handle.route().dump();
            all.match_family(AddressFamily::Inet).execute()
        });
        routes.await.map_err(failed("list", "routes"))
    }

    /// The destinations of the IPv4 routes in all tables. Default routes have none.
    pub async fn destinations(&self) -> Result<Vec<Destination>, NetError> {
        Ok(self
            .routes()
            .await?
            .iter()
            .filter(|it| !it.header.flags.contains(RouteFlags::Cloned)) // a cached path MTU
            .filter_map(Destination::read)
            .collect())
    }

    /// The IPv4 default route with the smallest metric.
    pub async fn default_route(&self) -> Result<Option<DefaultRoute>, NetError> {
        let routes = self.routes().await?;
        Ok(routes
            .iter()
            .filter_map(DefaultRoute::read)
            .min_by_key(|route| route.metric))
    }
}

impl DefaultRoute {
    fn read(message: &RouteMessage) -> Option<Self> {
        let header = &message.header;
        if header.destination_prefix_length != 0 || header.table != RouteHeader::RT_TABLE_MAIN {
            return None;
        }
        let mut ifindex = None;
        let mut gateway = None;
        let mut metric = 0;
        for attribute in &message.attributes {
            if let RouteAttribute::Oif(index) = attribute {
                ifindex = Some(*index);
            } else if let RouteAttribute::Gateway(RouteAddress::Inet(address)) = attribute {
                gateway = Some(*address);
            } else if let RouteAttribute::Priority(priority) = attribute {
                metric = *priority;
            }
        }
        Some(Self {
            ifindex: ifindex?,
            gateway,
            metric,
        })
    }
}
